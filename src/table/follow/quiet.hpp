// Tells when a deploy is over, so that ten migrations cost one backfill. No server header.
#pragma once

#include <chrono>

namespace outbox::follow {

class Quiet {
 public:
  using Clock = std::chrono::steady_clock;

  void note_change(Clock::time_point now, Clock::duration delay) {
    if (now - last_ >= delay) first_ = now;
    last_ = now;
  }

  // An application that creates tables all the time is never quiet, so the wait has a limit.
  [[nodiscard]] bool has_come(Clock::time_point now, Clock::duration delay) const {
    constexpr int most_delays = 12;
    return now - last_ >= delay || now - first_ >= most_delays * delay;
  }

 private:
  Clock::time_point first_{};
  Clock::time_point last_{};
};

}  // namespace outbox::follow
