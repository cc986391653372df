// The progress log: what each lane has published. Its newest row is the lane's cursor. C++ code, in a transaction.
#pragma once

#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "base/pg/postgres.hpp"
#include "send/claim/snapshot.hpp"
#include "send/retry/changes.hpp"
#include "write/log/segment.hpp"

namespace outbox::message {

// Attribute numbers of outbox._progress.
enum ProgressColumn : AttrNumber {
  segment_column = 1,
  lane_column,
  seq_column,
  first_id_column,
  last_id_column,
  messages_column,
  sent_id_column,
  appended_at_column,
  completed_column,
  window_end_column
};

struct Cursor {
  std::int64_t seq = 0;                                  // of the row it was read from; 0: none yet
  claim::TransactionSnapshot completed;                  // everything finished in it is published
  std::optional<claim::TransactionSnapshot> window_end;  // a window is under way …
  std::int64_t sent_id = 0;                              // … and published up to this id

  [[nodiscard]] bool covers(std::uint64_t xid, std::int64_t id) const {
    return completed.finished(xid) || (window_end && id <= sent_id && window_end->finished(xid));
  }
};

// The newest cursor of a lane in the segments of a group; the empty snapshot if it has none.
Cursor read_cursor(const log::Segments& segments, log::Group group, int32 lane, Snapshot snapshot);

struct Receipts {
  std::size_t messages = 0;
  std::int64_t first_id = 0;
  std::int64_t last_id = 0;
  std::string_view bytes;
};

struct Advance {
  int32 lane = 0;
  Cursor to;           // `seq` is the row the lane is known to stand at
  bool moved = false;  // the cursor has
  Receipts receipts;
  Receipts again;  // of parked messages, whose ids are old
  const retry::Changes* changes = nullptr;
};

// Appends to the newest segment of the group, and writes what became of all other messages in the same transaction. Where the
// segments of the group are gone there is nothing to append to, but parked messages may still have been on their way. False, and
// nothing is written, if the lane no longer stands where this process believes: then somebody else has it. The
// new seq is in `advance.to.seq`.
bool append(Advance& advance, log::Group group, retry::Written& written);

}  // namespace outbox::message
