// These functions ask Citus's catalogs and SQL functions, so outbox neither needs nor links Citus. Without Citus in the database they
// return at once, except local_shards() and table_of_shard(), which need it. Server code.
#pragma once

#include "base/pg/postgres.hpp"

namespace outbox::citus {

// ---- catalog.cpp

bool is_loaded();
bool is_present();
bool is_coordinator();
// Whether another node has opened this session.
bool is_internal_session();
// True for every table whose rows are stored in shards, so also for reference tables and local tables that Citus manages.
bool is_distributed(Oid table);
// Whether several nodes store the same rows.
bool is_replicated(Oid table);
// The shards of a distributed table that this node stores.
List* local_shards(Oid table);
// Citus appends the number of a shard to its name and to those of its triggers. 0 for any other name.
int64 shard_number(const char* name);
// InvalidOid if this node does not know the shard yet.
Oid table_of_shard(int64 number);
// `what` cannot be done with a distributed table.
void refuse_distributed(Oid table, const char* what, const char* hint);
// Warns once in a transaction that the workers lack a change until outbox.sync_nodes() is called.
void warn_that_sync_is_due();

// ---- commit.cpp

void define_hooks();
// Makes the caller's next write to our tables commit together with the transaction's writes on other nodes. Raises an error where Citus
// cannot do that.
void commit_with_other_nodes(const char* function);
// The same for a background process, before it calls a function of the user. Outside a transaction block, Citus would let a worker
// commit each statement of that function. The block must end before the commit; an abort ends it by itself.
void begin_on_all_nodes();
void end_on_all_nodes();

}  // namespace outbox::citus
