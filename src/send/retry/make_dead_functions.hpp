// Finds the functions of make_dead.sql, also in a database whose extension is too old to have them. Server code.
//
// The library must make dead letters with the SQL of each released version. So it carries the text of make_dead.sql,
// and a worker that misses the functions creates them in its own temporary schema. They are no members of the extension
// and depend on none, so they are not in the way of ALTER EXTENSION or DROP EXTENSION. They end with the process.
#pragma once

namespace outbox::retry {

// Returns "SELECT * FROM <schema>.<call>", palloc'd, for a `call` like "_sort_out_parked($1)". The caller is a worker
// in a transaction that may write.
const char* select_from_make_dead(const char* call);

}  // namespace outbox::retry
