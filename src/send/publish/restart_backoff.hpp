// When a producer that ended in a fatal error is followed by the next. Plain values.
#pragma once

#include <algorithm>
#include <chrono>
#include <cstdint>

namespace outbox::publish {

// What counts is progress, not age: a producer that had something acknowledged has paid for itself, and a pause would only keep
// waiting what the next one can send. One after the other that sends nothing makes the brokers work for nothing.
class RestartBackoff {
 public:
  using Clock = std::chrono::steady_clock;
  using milliseconds = std::chrono::milliseconds;

  static constexpr milliseconds least{200};  // from one start to the next, also where each has progress
  static constexpr std::uint32_t doublings = 7;

  void started(Clock::time_point now) {
    started_at_ = now;
    progress_ = false;
  }
  void acknowledged() {
    progress_ = true;
    in_vain_ = 0;
  }

  // When the next producer may start.
  [[nodiscard]] Clock::time_point failed(Clock::time_point now) {
    if (progress_) return std::max(now, started_at_ + least);
    return now + least * (1U << std::min(in_vain_++, doublings));
  }

 private:
  Clock::time_point started_at_{};
  bool progress_ = false;
  std::uint32_t in_vain_ = 0;  // producers that failed since something was acknowledged
};

}  // namespace outbox::publish
