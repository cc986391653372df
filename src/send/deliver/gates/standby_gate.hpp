// Keeps messages back until the standbys have their commits, so that a failover loses no row of a message that is in Kafka. Those
// are the standbys that a setting names, or else the most advanced one that streams. Owner: Worker. C++ code.
//
// That a commit is visible proves nothing: a commit that waits for its synchronous standby becomes visible without it when the wait is
// cancelled, the session is terminated or the server restarts. Nobody sets our latch when a standby answers, so the gate is polled.
#pragma once

#include <chrono>
#include <cstdint>
#include <optional>
#include <string>

#include "send/deliver/gates/streaming_standbys.hpp"

namespace outbox::deliver {

class StandbyGate {
 public:
  using Clock = std::chrono::steady_clock;

  // Each turn of the worker begins with this. A worker that may not publish does not ask passes(), and is not warned.
  void begin_turn(bool may_publish);
  // Whether those standbys have flushed the WAL up to this position. For one that a setting names, there is no timeout.
  bool passes(std::uint64_t wal_position, Clock::time_point noted_at);

  // When the gate is to be asked again; nullopt: nothing waits.
  [[nodiscard]] std::optional<Clock::time_point> next() const;
  // For operators, once the same messages have waited for a second.
  [[nodiscard]] std::optional<std::string> reason() const;
  // For operators, while the server goes on without the standby that it had; else nullptr.
  [[nodiscard]] const char* warning() const;

 private:
  void take(const StreamingStandbys& found);
  void await_briefly(std::uint64_t wal_position);

  StreamingStandbys streaming_;  // none where a setting decides
  bool is_nearby_ = true;        // by the last wait that took more than one turn
  bool closed_ = false;
  Clock::time_point closed_since_{};  // in each turn, for a standby that no setting names
  std::uint64_t awaited_ = 0;
  Clock::time_point since_{};
  std::string reason_;
};

}  // namespace outbox::deliver
