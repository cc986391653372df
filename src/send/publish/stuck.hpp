// Finds stuck partitions: those that Kafka has not answered for outbox.topic_stall_timeout while it answered others. librdkafka
// itself says nothing about a partition without a leader.
//
// When the whole cluster is away no partition is stuck. The time begins anew with the acknowledgement that ends such an outage, so it
// does not count against the partition that is served last. The time under a broker's quota, or without a token, does not count either.
//
// The other partitions may have nothing left to be acknowledged, since a lane stops reading at last. Then brokers must have answered
// lookups for the whole time, and Kafka must have acknowledged a record that was sent later than the awaited ones.
//
// librdkafka sends a request for each partition, and five at a time to a broker. So on a slow broker partitions wait their turn. As long
// as Kafka acknowledges some that have waited long, that queue moves, and only a partition without a leader counts as stuck.
#pragma once

#include <algorithm>
#include <cstdint>
#include <optional>
#include <vector>

#include "send/publish/lookups.hpp"
#include "send/publish/topic.hpp"

namespace outbox::publish {

// Owner: the publisher, as long as it lives.
class StuckWatch {
 public:
  // The time is counted in checks, so a worker that is late with them makes no partition look older than it is.
  static constexpr std::uint32_t checks = 8;

  explicit StuckWatch(std::chrono::milliseconds timeout) : timeout_(timeout) {}

  void first_in_flight(Clock::time_point now) { next_check_ = std::max(next_check_, now + timeout_ / checks); }
  void acknowledged(const Partition& partition, std::uint64_t send_number, Clock::time_point now);
  void looked_up(bool answered, Clock::time_point now);

  // To be called at next_check() while records are in flight.
  std::vector<Partition*> check(Topics& topics, Lookups& lookups, bool excused, Clock::time_point now);
  [[nodiscard]] Clock::time_point next_check() const { return next_check_; }

 private:
  std::chrono::milliseconds timeout_;
  Clock::time_point next_check_{};
  Clock::time_point last_acknowledged_{};
  Clock::time_point queue_moves_until_{};
  Clock::time_point acknowledging_since_{};           // without a longer pause
  std::optional<Clock::time_point> answering_since_;  // of lookups after the last acknowledgement
  std::uint64_t newest_acknowledged_ = 0;             // the greatest Slot::send_number
};

}  // namespace outbox::publish
