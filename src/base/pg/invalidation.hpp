// Tells our caches when a table has changed. Server code.
//
// A process has only ten slots for relcache callbacks, for PostgreSQL and all extensions, and Citus takes five. So outbox takes one.
#pragma once

#include "base/pg/postgres.hpp"

namespace outbox::pg {

// `listener` gets the relation that has changed, or InvalidOid for all of them. It must not read catalogs.
void on_relation_change(void (*listener)(Oid relation));

}  // namespace outbox::pg
