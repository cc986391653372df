// Whether the library can work with the SQL of this database. Server code, in a transaction.
//
// After a restart with a new library, a database keeps its SQL until ALTER EXTENSION outbox UPDATE. The library works
// with its own SQL and with that of the last release. Anything older it can only update.
#pragma once

namespace outbox::pg {

// True while CREATE EXTENSION or ALTER EXTENSION runs a script of ours. Some of our objects are missing then.
bool is_in_own_script();

// Whether that is the version of an earlier release, from which there is an update.
bool is_released_version(const char* version);

// False without the extension, and in our own script, whose statements call our functions. The usual answer is cached.
bool is_sql_too_old();
void refuse_too_old_sql();

// Whether the update has run, so that what is new in this version exists. False in our own script.
bool is_sql_current();

// From _PG_init.
void define_sql_version_callback();

}  // namespace outbox::pg
