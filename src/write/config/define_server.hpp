// Makes and changes foreign servers and their user mappings, for functions whose arguments contain secrets. Server code.
//
// The statements are built as parse trees. As text they would carry the secrets into the CONTEXT of errors and into
// pg_stat_statements. They still pass ProcessUtility(), so rights, event triggers and read-only transactions work as for typed ones.
#pragma once

#include "write/config/server_options.hpp"

namespace outbox::config {

// For pg::with_context(): the call has the secrets in its text, and the server logs the statement with every error.
void hide_statement(void* nothing);
// nullptr if there is none; an error if it has another wrapper.
ForeignServer* server_of_wrapper(const char* name, const char* wrapper);
// `value` is UTF-8, or nullptr to drop the option.
List* append_change(List* changes, const char* name, const char* value);
void write_server(char* name, const char* wrapper, bool exists, List* changes);
void write_mapping(char* server, const Mapping& mapping, List* changes);

}  // namespace outbox::config
