// How long a question to Kafka may take, and when the next may be asked: everything else a worker does, for other Kafka
// servers too, waits meanwhile. Plain values.
#pragma once

#include <algorithm>
#include <chrono>
#include <cstddef>
#include <utility>

namespace outbox::publish {

class Patience {
 public:
  using Clock = std::chrono::steady_clock;
  using milliseconds = std::chrono::milliseconds;

  static constexpr milliseconds usual{100};
  static constexpr milliseconds most{1000};  // for brokers that are far away
  // While no broker is connected librdkafka connects by itself; to ask only shows whether it has.
  static constexpr milliseconds to_see{5};
  static constexpr milliseconds pause{300};
  static constexpr int share = 10;  // of the time, at most one part is waited for a broker that is connected and silent
  static constexpr int draws = 4;   // so many questions are repeated without a pause, see silent()

  void answered(Clock::duration took) {
    connected_ = true;
    silent_ = false;
    drawn_again_ = 0;
    timeout_ = std::clamp(2 * std::chrono::ceil<milliseconds>(took), usual, most);
    next_ = {};
  }
  void nobody_connected(Clock::time_point now) {
    connected_ = false;
    timeout_ = to_see;
    next_ = now + pause;
  }
  // librdkafka draws a broker for each question. Where there are several, the next one may not be the slow one.
  void silent(Clock::duration waited, Clock::time_point now, std::size_t brokers = 1) {
    connected_ = true;
    if (brokers > 1 && timeout_ == usual && drawn_again_ < draws) {
      ++drawn_again_;
      return;
    }
    timeout_ = std::clamp(2 * timeout_, usual, most);
    const bool once = !std::exchange(silent_, true);
    next_ = now + (once ? pause : std::max<Clock::duration>(pause, (share - 1) * waited));
  }

  [[nodiscard]] milliseconds timeout() const { return timeout_; }
  // For a question on behalf of many.
  [[nodiscard]] milliseconds timeout(milliseconds budget) const {
    return connected_ ? std::max(timeout_, budget) : timeout_;
  }
  [[nodiscard]] bool is_silent() const { return connected_ && silent_; }
  [[nodiscard]] Clock::time_point next() const { return next_; }

 private:
  bool connected_ = true;  // or not yet known
  bool silent_ = false;    // more than once may be a broker that is not there, once is a broker that is slow to begin
  int drawn_again_ = 0;
  milliseconds timeout_ = usual;
  Clock::time_point next_{};
};

}  // namespace outbox::publish
