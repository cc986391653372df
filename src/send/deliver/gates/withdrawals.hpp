// Keeps the messages that an operator has withdrawn (send/withdraw/withdraw.sql) from Kafka. Owner: Worker. C++ code.
//
// A message is withdrawn only under a pause that holds, so librdkafka does not have it. But it may be in a batch that
// waits, or still unread in the log. So while there are pauses or withdrawn messages, each batch is checked against the
// tables before it is handed over, and again after each reload. A pause cannot end before its withdrawals have
// committed, so the check that follows a resume sees them all.
#pragma once

#include <chrono>
#include <cstdint>
#include <optional>

#include "send/deliver/in_flight.hpp"
#include "send/deliver/lane_share.hpp"

namespace outbox::deliver {

class Withdrawals {
 public:
  using Clock = std::chrono::steady_clock;
  Withdrawals(const LaneShare& lanes, const InFlight& in_flight, bool is_first_worker)
      : lanes_(lanes), in_flight_(in_flight), is_first_worker_(is_first_worker) {}

  // In the transaction that has read the pauses. `has_lanes` is false if the worker may not touch the log.
  void reload(bool has_lanes, bool any_pause);
  // Whether a lane's cursor may still have to pass a withdrawn message.
  [[nodiscard]] bool any() const { return any_; }

  // Sets `any_left_out` if it leaves a message out, even if it then fails.
  void check_batches(bool& any_left_out);
  [[nodiscard]] bool lets_pass(const claim::Batch& batch) const { return !checks_ || batch.is_checked; }

  // Deletes some of the ids that the cursors have passed.
  void forget_if_due();
  [[nodiscard]] std::optional<Clock::time_point> next() const;

 private:
  static constexpr std::chrono::milliseconds shortest_rest{250};
  bool check(claim::Batch& batch);

  const LaneShare& lanes_;
  const InFlight& in_flight_;
  bool is_first_worker_;
  bool any_ = false;
  bool may_get_more_ = false;  // there is a pause
  bool checks_ = false;
  std::int64_t forgotten_up_to_ = 0;
  Clock::time_point forget_at_{};
  Clock::duration between_passes_ = shortest_rest;
};

}  // namespace outbox::deliver
