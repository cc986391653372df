// The options of a Kafka server between the catalogs and src/base/kafka: what its validator, its readers and
// outbox.configure_kafka() share.
#pragma once

#include <vector>

#include "base/kafka/client.hpp"
#include "base/kafka/options.hpp"
#include "base/pg/postgres.hpp"

namespace outbox::config {

// The option of a server that names the database that publishes to it. Every dump with the server has it, also one without data: where
// that is restored it names another database, and nothing is published before outbox.adopt(). A server without it was made by hand.
constexpr const char* database_option = "outbox.database";

// C++ code. A list of DefElem as it was typed, with the values in UTF-8, and without database_option.
std::vector<kafka::Property> typed_options(List* options, kafka::OptionOf place);

// C++ code. Reports at ERROR or WARNING, and keeps the statement out of the server's log, since it may contain a secret.
void report_verdict(int level, const kafka::Verdict& verdict);
void report_remark(int level, const std::string& remark);

// Server code. Text of src/base/kafka, which is UTF-8, for a message of this database.
const char* shown_text(const char* utf8);

// Server code.
bool uses_wrapper(const ForeignServer* server, const char* name);

struct Mapping {
  bool exists = false;
  bool is_public = false;
  List* options = NIL;
};

// Server code. The user mapping that counts: that of the server's owner, or else that for PUBLIC.
Mapping mapping_of(const ForeignServer* server);

}  // namespace outbox::config
