// A lane stands still when its messages get no answer. What comes next in the log may be for a broker that has nothing to do; only
// reading on can tell. Owner: Lane. Plain values.
#pragma once

#include <algorithm>
#include <chrono>

#include "publish/publisher.hpp"

namespace outbox::deliver {

class Standstill {
 public:
  using Clock = std::chrono::steady_clock;
  // Longer than a busy broker is silent, as reading on costs memory.
  static constexpr std::chrono::milliseconds after{100};

  // The lane has another oldest message that waits for its outcome.
  void wait_anew(Clock::time_point now) {
    idle_broker_ = publish::IdleBroker::none;
    answered(now);
  }
  // The outcome of a later message puts a standstill off, but ends none.
  void answered(Clock::time_point now) {
    silent_since_ = now;
    next_check_ = now + after;
  }
  // Checks get rare in an outage, as each one looks at all messages.
  void checked(publish::IdleBroker idle, Clock::time_point now) {
    idle_broker_ = idle;
    next_check_ = now + std::clamp<Clock::duration>((now - silent_since_) / 4, after, 10 * after);
  }

  [[nodiscard]] Clock::time_point next_check() const { return next_check_; }
  // `none` while the lane moves.
  [[nodiscard]] publish::IdleBroker idle_broker() const { return idle_broker_; }

 private:
  Clock::time_point silent_since_{};
  Clock::time_point next_check_{};
  publish::IdleBroker idle_broker_ = publish::IdleBroker::none;
};

}  // namespace outbox::deliver
