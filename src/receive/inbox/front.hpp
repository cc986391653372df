// Finds the front of an inbox: its first due record, and its first note. All other scans of these two indexes begin there. Server code.
//
// While an old snapshot is open, as during a dump, the index entries of finished records cannot be removed. A scan from the beginning
// would step over all of them in each call. So when that has become expensive, a process begins where it found the front last time.
// That is only a hint, since a late commit or a rollback can put a row before it. Such a row waits for the next whole scan, and those get
// a hundredth of the time.
#pragma once

#include <chrono>

#include "base/pg/sql.hpp"

namespace outbox::consume {

struct Front {
  pg::Value due_at;  // These two are NULL if there is no such row.
  pg::Value noted_at;
  TimestampTz found_at;

  [[nodiscard]] bool is_empty() const { return due_at.null && noted_at.null; }
};

// As the owner of the extension.
Front find_front(const char* subscription);

// Whoever waits for records looks again after this time. Nobody tells of COMMIT PREPARED, for example.
inline constexpr std::chrono::milliseconds longest_sleep{1000};
// How long it is until a further record becomes due, and at most longest_sleep.
std::chrono::milliseconds until_next_due(const char* subscription, const Front& front);
// The same for all inboxes of a consumer, whose fronts were found `after` this time.
std::chrono::milliseconds until_next_due_for(const char* consumer, TimestampTz after);

}  // namespace outbox::consume
