// Whether a lane is stalled: its messages get no answer, and what comes next in the log may be for a broker that would answer. Only
// reading on can tell. Owner: Lane. Plain values.
#pragma once

#include <chrono>
#include <optional>

namespace outbox::deliver {

class Stall {
 public:
  using Clock = std::chrono::steady_clock;
  // Longer than a busy broker is silent, as reading on costs memory.
  static constexpr std::chrono::milliseconds after{500};

  // The lane has another oldest message that waits for its outcome.
  void wait_anew(Clock::time_point now) {
    stalled_ = false;
    next_check_ = now + after;
  }
  // The outcome of a later message puts a stall off, but ends none.
  void answered(Clock::time_point now) {
    if (next_check_) next_check_ = now + after;
  }
  void nothing_waits() { *this = {}; }

  [[nodiscard]] std::optional<Clock::time_point> next_check() const { return next_check_; }
  [[nodiscard]] bool is_due(Clock::time_point now) const { return next_check_ && now >= *next_check_; }
  void check(bool others_may_answer, Clock::time_point now) {
    stalled_ = others_may_answer;
    next_check_ = now + after;
  }
  [[nodiscard]] bool is_stalled() const { return stalled_; }

 private:
  std::optional<Clock::time_point> next_check_;
  bool stalled_ = false;
};

}  // namespace outbox::deliver
