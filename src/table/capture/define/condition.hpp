// The condition of a captured table. PostgreSQL keeps it as the clause WHEN (CASE WHEN false THEN condition ELSE false END) of a
// trigger: so it is parsed once, follows renames, is dumped and holds on to what it names, and yet no writer ever evaluates it, because
// the planner drops that arm unseen. Server code.
//
// Parsing can run code: a literal of an array of a domain is put through the domain's CHECK. So a condition is parsed as the table's
// owner. That also holds for one that the caller has passed, since it may come from the advice in outbox.captures.
#pragma once

#include "table/capture/define/definition.hpp"

namespace outbox::capture {

// Parses what the user has typed, with the user's search_path. nullptr if that is blank or the constant true.
Node* parse_condition(Relation table, const char* typed);
// Makes the trigger that keeps a condition. `present` is the one to replace, or null. The table is locked, and not open.
void store_condition(Oid table, const char* present, Node* condition);
// Until the GUC nest level ends, expressions are written and read as in any other session.
void use_portable_settings();
// With those settings.
const char* condition_text(Relation table, Node* condition);

// nullptr if the definition has none, or if its trigger is lost.
Node* find_condition(Relation table, const Definition& definition, Oid function);
// Whether the table has the columns of its key, and its condition. Without them no message can be made.
bool is_complete(Relation table, const Definition& definition, Oid function);
void require_complete(Relation table, const Definition& definition, Oid function);

}  // namespace outbox::capture
