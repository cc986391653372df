// The way from C++ to the SQL of problem/. Server code.
#pragma once

#include "base/pg/role.hpp"
#include "base/pg/sql.hpp"
#include "base/pg/sql_version.hpp"
#include "table/capture/define/definition.hpp"

namespace outbox::capture {

// False in a database that only enqueues: no table has a capture trigger, and nothing is remembered of an earlier one.
// The hook for DDL runs no SQL there. The answer is not cached, so every session sees the first capture at once.
bool is_in_use();

// As the extension's owner, but with the caller's search_path: the statement only calls functions of ours.
// With SQL that is too old it fails, and so does the DDL that would otherwise change a capture unnoticed.
template <class... Values>
pg::Result call_state(const char* sql, const Values&... values) {
  pg::refuse_too_old_sql();
  return pg::as_owner([&] { return pg::sql(sql, values...); });
}

struct Cause {
  const char* name;               // in outbox._causes
  const char* subject = nullptr;  // for its description
  Oid partition = InvalidOid;
};

// These store a difference: for a topic without a warning, or for a captured table.
void note_difference(const char* topic, const char* table_name, Cause cause);
void note_difference(Oid table, Cause cause, bool warns);
// Stores one for each lasting cause of a table, unless its description is among the `known` ones.
void note_causes(Oid table, List* known = NIL, bool warns = false);

// False if the table has no problem.
inline bool warn_of_problem(Oid table) {
  return call_state("SELECT outbox._warn_of_capture($1)", pg::oid_value(table))[0].boolean(1);
}

}  // namespace outbox::capture
