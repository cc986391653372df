// When is everything in a rolled segment published? Judged in this order:
//  1. quiet: nobody holds a lock to write to it, prepared transactions included; nobody can get one, since the roll has ended.
//     Then a snapshot S is taken: every writer of the segment is finished in it.
//  2. drained: the stored cursor of every lane is at or past S.
#pragma once

#include <vector>

#include "send/message/progress.hpp"
#include "write/log/log.hpp"

namespace outbox::maintain {

// Whether another transaction has a lock that conflicts with `mode`. These need no transaction. Server code.
bool is_held_against(Oid table, LOCKMODE mode);
inline bool has_writers(Oid table) { return is_held_against(table, ShareLock); }
// The caller has lock_log(). C++ code.
void note_quiet(const log::Entry& entry);

// The newest progress of each lane of the segment's layout, of all Kafka servers: the same for all segments of a group. C++ code.
struct LaneCursor {
  std::int32_t lane;
  message::Cursor cursor;  // `seq` 0: none
};
std::vector<LaneCursor> cursors_of(const log::Entry& entry, const log::Log& log, Snapshot snapshot);
bool is_published(const log::Entry& entry, const std::vector<LaneCursor>& cursors);

}  // namespace outbox::maintain
