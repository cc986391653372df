// What the workers of a server remember of its standbys (send/deliver/gates/standby_rule.hpp). Zero bytes are a valid
// beginning. No server header.
#pragma once

#include <array>
#include <chrono>
#include <cstdint>

namespace outbox::shared {

struct StandbyMemory {
  using Clock = std::chrono::steady_clock;
  enum class State : std::uint8_t {
    not_looked_for,
    none,
    present,
    awaited,  // the last one has gone, and the grace period is running
    gone,     // messages are published without one
  };

  State state = State::not_looked_for;
  Clock::time_point since{};  // awaited, gone: when a standby was last connected
  // While gone: the end of the WAL at a recent time, which a standby has to reach.
  std::uint64_t target = 0;
  Clock::time_point target_set_at{};
  std::array<std::int32_t, 32> known{};  // the pids of the first WAL senders that were found to serve standbys

  bool operator==(const StandbyMemory&) const = default;
};

}  // namespace outbox::shared
