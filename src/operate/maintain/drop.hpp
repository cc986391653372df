// The end of a segment: its tables are dropped, or moved to the schema outbox_archive where they belong to the operators.
// C++ code, in a transaction with the rights of the extension's owner.
//
// The newest progress of a lane is its cursor. What of it stands in the segment's progress log is first copied to the newest
// one of its group that stays: so a lane that has published nothing since still knows how far it is. Messages that are parked
// are copied to outbox._parked_message.
#pragma once

#include <cstdint>

#include "write/log/log.hpp"

namespace outbox::maintain {

enum class Dropped : uint8 {
  yes,
  parents_locked,  // somebody uses the log
  locked,          // somebody uses the segment's tables
  busy,            // a lane's progress is being written just now, or parked messages are being published
  behind           // the stored progress of a lane does not reach the segment's end: it is not drained after all
};

// Copies some of the segment's parked messages behind the id `after`, before its tables are locked: that may take a while, and
// the worker that has them is not to wait for it. In a transaction of its own. False: there are no more.
bool save_some_parked(std::int32_t segment, std::int64_t* after);

// Copies the rest of them. False: the worker has some in hand just now. Server code.
bool save_parked(std::int32_t segment);

// Takes its locks if they are free, and waits for none. Anything but `yes`: the transaction is to be aborted.
Dropped drop(std::int32_t segment, bool detach);

constexpr const char* archive_schema = "outbox_archive";

}  // namespace outbox::maintain
