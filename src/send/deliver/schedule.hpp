// When the next scheduled message is due, and its release into the log (write/enqueue/scheduled.sql). Until then the
// table is not read, however many wait there. Owner: Worker. C++ code, outside of transactions.
#pragma once

#include <chrono>
#include <cstdint>
#include <optional>
#include <utility>

#include "base/shared/shared.hpp"

namespace outbox::deliver {

class Schedule {
 public:
  using Clock = std::chrono::steady_clock;
  explicit Schedule(shared::Database* database) : database_(database) {}

  // After a look at the catalogs. Rows may have come unannounced, with a restore or before a start.
  void begin_anew(bool releases) {
    releases_ = releases;
    first_ = {DT_NOBEGIN, 0};
  }
  void release_if_due();
  [[nodiscard]] std::optional<Clock::time_point> next() const;

 private:
  [[nodiscard]] TimestampTz due_at() const;
  bool release();

  shared::Database* database_;
  bool releases_ = false;
  // publish_at and id of the first message that waits, not counting those announced since. The index is read from here on: before it
  // stand the entries of released messages, as long as any snapshot needs them.
  std::pair<TimestampTz, std::int64_t> first_{DT_NOBEGIN, 0};
  Clock::time_point not_before_{};
};

}  // namespace outbox::deliver
