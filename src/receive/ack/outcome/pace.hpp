// When the next round of upkeep.sql is due. Nothing announces an outcome, so rounds come often while there are some. No server calls.
#pragma once

#include <algorithm>
#include <chrono>
#include <cstdint>

namespace outbox::consume {

class OutcomePace {
 public:
  using Clock = std::chrono::steady_clock;

  // Beside an old snapshot even an empty round is slow, so such rounds get only a share of the time.
  void note_round(std::int64_t rows, Clock::duration took) {
    using namespace std::chrono_literals;
    constexpr std::int64_t backlog = 500;
    const auto now = Clock::now();
    if (rows > 0) busy_at_ = now;
    const auto pause = std::clamp<Clock::duration>((now - busy_at_) / 4, 20ms, 200ms);
    next_ = rows >= backlog ? now : now + std::clamp<Clock::duration>((rows > 0 ? 4 : 10) * took, pause, 5s);
  }
  void rest(Clock::duration time) { next_ = Clock::now() + time; }
  [[nodiscard]] Clock::time_point next() const { return next_; }

 private:
  Clock::time_point busy_at_{};
  Clock::time_point next_{};
};

}  // namespace outbox::consume
