// What a consumer process knows of an inbox in its own database: how much room it has, and when its function has records to try.
// Owner: the subscription. C++ code.
#pragma once

#include <map>
#include <optional>

#include "receive/inbox/room.hpp"

namespace outbox::consume {

class Inbox {
 public:
  explicit Inbox(const Definition& subscription) : subscription_(subscription) {}

  // Outside of transactions.
  void look_if_due();
  [[nodiscard]] Clock::time_point look_at() const { return std::min(room_.count_at(), poll_at_); }

  [[nodiscard]] const Room& room() const { return room_; }
  [[nodiscard]] bool has_retries() const { return has_retries_; }

  // How many records each partition has. Empty if the last count is too recent to pay for another. Outside of transactions.
  std::optional<std::map<std::int32_t, std::int64_t>> count_shares_if_due();

  void note_stored(std::size_t records, std::size_t bytes);
  void note_retried(std::size_t records);

 private:
  void count();
  void poll();

  const Definition& subscription_;
  Room room_;
  bool has_retries_ = false;
  Clock::time_point count_shares_at_{};
  Clock::time_point poll_at_ = Clock::time_point::max();
};

}  // namespace outbox::consume
