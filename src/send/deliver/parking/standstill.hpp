// New messages of a key that has parked ones are parked behind them. So that this ends although a key is busy, a lane stops reading
// for a moment when all that was parked is with Kafka: what was parked meanwhile goes out, and then new messages go straight on
// again. Topics that come to this point meanwhile wait for the next such moment, and before that the lane reads for as long as it
// has stood still. Owner: Parking. No server header.
#pragma once

#include <chrono>
#include <cstddef>
#include <optional>

namespace outbox::deliver {

class Standstill {
 public:
  using Clock = std::chrono::steady_clock;
  static constexpr std::chrono::seconds longest{1};

  // A topic waits for such a moment; it does so no more. `awaited`: the moment that is under way was for it, too.
  void join() { ++waiting_; }
  void leave(bool awaited) {
    --waiting_;
    if (awaited) --awaited_;
  }

  // Ends the moment when it is over or has lasted too long. True: one begins now, for all topics that wait.
  bool begins(Clock::time_point now) {
    if (since_ && (awaited_ == 0 || now - *since_ >= longest)) {
      not_before_ = now + (now - *since_);
      since_.reset();
    }
    if (since_ || waiting_ == 0 || now < not_before_) return false;
    since_ = now;
    awaited_ = waiting_;
    return true;
  }

  // The lane is to read nothing.
  [[nodiscard]] bool under_way() const { return since_.has_value(); }
  // When begins() is to be called, if it is.
  [[nodiscard]] std::optional<Clock::time_point> next(Clock::time_point now) const {
    if (since_) return awaited_ == 0 ? now : *since_ + longest;
    if (waiting_ > 0) return not_before_;
    return std::nullopt;
  }

 private:
  std::size_t waiting_ = 0;  // topics
  std::size_t awaited_ = 0;  // of these, by the moment that is under way
  std::optional<Clock::time_point> since_;
  Clock::time_point not_before_{};
};

}  // namespace outbox::deliver
