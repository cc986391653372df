// What a consumer process knows of the inbox of a subscription: how much room it has, and when its function has records to try.
// Owner: the subscription. C++ code.
//
// Programs finish records without telling anybody, since a common counter would make them wait for each other. So the process counts the
// records now and then, and in between subtracts what it has stored. It may underestimate the room, and never overestimates it.
#pragma once

#include <map>
#include <optional>
#include <utility>

#include "receive/fetch/reader.hpp"

namespace outbox::consume {

class Inbox {
 public:
  explicit Inbox(const Definition& subscription) : subscription_(subscription) {}

  // Outside of transactions.
  void look_if_due();
  [[nodiscard]] Clock::time_point look_at() const { return std::min(count_at(), poll_at_); }

  // How many records a batch may store.
  [[nodiscard]] std::size_t room() const { return room_bytes_ > 0 ? std::max<std::int64_t>(room_, 0) : 0; }
  [[nodiscard]] bool has_room_for(std::size_t records, std::size_t bytes) const {
    return std::cmp_less_equal(records, room_) && std::cmp_less_equal(bytes, room_bytes_);
  }
  [[nodiscard]] bool is_empty() const { return is_empty_; }
  [[nodiscard]] bool has_retries() const { return has_retries_; }

  // How many records each partition has. Empty if the last count is too recent to pay for another. Outside of transactions.
  std::optional<std::map<std::int32_t, std::int64_t>> count_shares_if_due();

  void note_stored(std::size_t records, std::size_t bytes);
  void note_retried(std::size_t records);

 private:
  [[nodiscard]] Clock::time_point count_at() const;
  void count();
  void poll();

  const Definition& subscription_;
  std::int64_t room_ = 0;
  std::int64_t room_bytes_ = 0;
  bool is_empty_ = false;
  bool has_retries_ = false;
  Clock::time_point counted_at_{};
  Clock::duration count_took_{};
  Clock::duration count_cpu_{};  // Unlike the time, it does not grow with the load of the machine.
  Clock::time_point count_shares_at_{};
  Clock::time_point stored_at_{};
  Clock::time_point poll_at_ = Clock::time_point::max();
};

}  // namespace outbox::consume
