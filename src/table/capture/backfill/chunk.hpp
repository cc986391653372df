// One transaction of a backfill: sends the next rows in the order of the key, and notes how far it has come. Server code.
//
// A row is locked FOR SHARE before it is sent, so its message stands behind those of earlier changes and before those of later ones.
// A row cannot slip behind the position unseen: a change of its key is sent by the trigger. A chunk waits for a row only while it has
// locked none, and ends before any other row that is locked, so it closes no circle of waiting transactions.
#pragma once

#include "base/pg/postgres.hpp"

namespace outbox::capture {

struct Progress {
  int64 rows = 0;  // that this backfill has sent, also in earlier calls
  bool finished = false;
  bool resumed = false;  // an earlier chunk has sent rows
  uint32 shards = 0;     // at the coordinator of Citus: a digest of the table's shards there
};

// `may_begin`: a backfill that has finished is begun anew. `shards`: those of the chunk before, if this call has sent one.
// The search_path is pg_catalog's.
Progress send_chunk(Oid table, bool may_begin, uint32 shards = 0);

}  // namespace outbox::capture
