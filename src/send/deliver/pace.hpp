// When the next snapshot is taken. A commit is read at once, unless a snapshot and a request to Kafka for each commit would take much
// of the processor from those who commit: then commits gather for a few milliseconds. What such a turn costs is measured, since it
// differs several times over between machines, and with TLS or compression. No server header.
#pragma once

#include <algorithm>
#include <chrono>
#include <cstddef>
#include <functional>
#include <utility>

namespace outbox::deliver {

class Pace {
 public:
  using Clock = std::chrono::steady_clock;
  using Seconds = std::chrono::duration<double>;
  // The parts of a core that a turn for each message would take: from the first on commits gather, from the second on as long as they may.
  static constexpr double busy = 0.25;
  static constexpr double very_busy = 0.5;
  static constexpr double enough = 500;  // So many messages are worth a request of their own.
  static constexpr Seconds longest_wait{0.010};
  static constexpr Seconds period{0.05};
  // While commits gather, no turn shows what one for a single message costs. So after this time they do not gather for one period.
  static constexpr Seconds measure_again{5};
  static constexpr std::chrono::milliseconds slow_wait{20};

  // `cpu_time` tells how much processor time the process has used, with the threads of librdkafka. It is called once a period.
  explicit Pace(std::function<Seconds()> cpu_time) : cpu_time_(std::move(cpu_time)) {}

  // At `now` a snapshot was read in which there were so many new messages.
  void read(std::size_t messages, Clock::time_point now) {
    last_ = now;
    messages_ += static_cast<double>(messages);
    reads_++;
    if (now - began_ >= period) end_period(now);
  }

  // Reads are to be rare whatever they cost: they only count messages, or a lane has many windows open behind an unacknowledged one.
  void slow_down(bool slow) { slow_ = slow; }

  [[nodiscard]] bool gathers() const { return wait_ > Seconds::zero(); }
  // The time may be in the past.
  [[nodiscard]] Clock::time_point next() const {
    return last_ + (slow_ ? slow_wait : std::chrono::duration_cast<Clock::duration>(wait_));
  }

 private:
  void end_period(Clock::time_point now) {
    const Seconds used = cpu_time_();
    if (!gathers()) {
      measure_turn(used - used_before_);
      measured_at_ = now;
    }
    wait_ = now - measured_at_ < measure_again ? wait_for(messages_ / Seconds(now - began_).count()) : Seconds::zero();
    used_before_ = used;
    began_ = now;
    messages_ = reads_ = 0;
  }

  // Only many small turns tell what one costs. The process may also have done something else, so one period moves the figure little.
  void measure_turn(Seconds used) {
    constexpr double fewest_reads = 20;
    constexpr double most_messages_a_read = 10;
    if (reads_ < fewest_reads || messages_ > reads_ * most_messages_a_read) return;
    turn_ += (std::min(used / reads_, 2 * turn_) - turn_) / 4;
  }

  [[nodiscard]] Seconds wait_for(double messages_a_second) const {
    const double load = messages_a_second * turn_.count();
    if (load <= busy) return Seconds::zero();
    return std::min(longest_wait * std::min((load - busy) / (very_busy - busy), 1.0),
                    Seconds(enough / messages_a_second));
  }

  std::function<Seconds()> cpu_time_;
  Seconds turn_{0.000'15};  // This guess serves until the first measurement.
  Seconds wait_{};
  Clock::time_point last_{};
  Clock::time_point measured_at_{};
  bool slow_ = false;

  // The period that is under way.
  Clock::time_point began_{};
  Seconds used_before_{};
  double messages_ = 0;
  double reads_ = 0;
};

}  // namespace outbox::deliver
