// The partitions of one topic: which are silent or stuck, and which records wait for the first one that a producer sends to theirs.
//
// A broker that knows nothing of a producer takes any batch of it, also one behind a first one that has failed for the moment,
// as while leaders change. So the first record with a key goes alone, and others with a key wait for its report. A broker knows
// nothing, too, when the topic was deleted and created again, or the producer was silent for producer.id.expiration.ms: after a
// pause of the topic each of its partitions begins anew.
#pragma once

#include <librdkafka/rdkafka.h>

#include <algorithm>
#include <array>
#include <chrono>
#include <cstdint>
#include <optional>
#include <string_view>
#include <vector>

#include "publish/config.hpp"
#include "publish/slots.hpp"

namespace outbox::publish {

// Where librdkafka has put a record with a key, and how many partitions the topic had then.
struct Placed {
  std::int32_t partition = -1;  // none: it has no key, or the topic's partitions are not known
  std::int32_t count = 0;
};

class Partitions {
 public:
  static constexpr std::chrono::milliseconds pause{100};

  // True: it stands in line until the first one of its partition is reported. Without a key it only does where there is one
  // partition, whose order people see.
  bool waits(const std::optional<std::string_view>& key, Route route, SlotId id);
  // `busy_since`: when the topic last had nothing on its way. Returns the partition if the record is the first one there, else
  // -1.
  std::int32_t sent(const Placed& placed, Route route, Clock::time_point busy_since);
  // Returns those that have waited for it.
  std::vector<SlotId> first_reported(std::int32_t partition, Route route, bool acknowledged);
  void acknowledged(std::int32_t partition, Route route, std::uint64_t given_as, Clock::time_point now);
  // How many there are, as far as that is known.
  [[nodiscard]] std::int32_t count() const { return std::max(count_, static_cast<std::int32_t>(partitions_.size())); }
  void count_is(std::int32_t count);
  // -1: not known.
  [[nodiscard]] std::int32_t of_key(std::string_view key) const;
  // The broker that has acknowledged the partition's last batch; -1: none has.
  [[nodiscard]] std::int32_t leader(std::int32_t partition) const;
  void leader_is(std::int32_t partition, std::int32_t broker);

  // Its records go another way until it works again, see Topics::of().
  void set_stuck(std::int32_t partition, bool stuck);
  [[nodiscard]] bool any_stuck() const { return stuck_ > 0; }
  // For a record without a key, while some are stuck: one that is not, the same for a while, so that there are batches. -1: none.
  [[nodiscard]] std::int32_t not_stuck(std::uint64_t ticket) const;

  // Brokers know nothing of the next producer.
  void forget(Route route);
  // Some partition has got nothing newer than this record and has not been silent since then.
  [[nodiscard]] bool may_be_slow(std::uint64_t given_as, Clock::time_point since) const;
  [[nodiscard]] bool has_acknowledged(std::int32_t partition, Clock::time_point since) const;

 private:
  enum class First : std::uint8_t { wanted, sent, acknowledged };
  struct Partition {
    std::uint64_t given_as = 0;  // what was acknowledged last
    Clock::time_point at{};
    std::array<First, route_count> first{};  // by Route
    std::vector<SlotId> line;
    std::int32_t leader = -1;
    bool stuck = false;
    First& first_by(Route route) { return first[static_cast<std::size_t>(route)]; }
  };
  Partition& at(std::int32_t partition);
  Partition& of(const std::optional<std::string_view>& key, std::int32_t count);

  std::vector<Partition> partitions_;
  std::int32_t count_ = 0;  // as librdkafka knows it; there may have been more
  std::int32_t count_before_ = 0;
  std::int32_t stuck_ = 0;   // of them
  std::int32_t firsts_ = 0;  // first records on their way; mostly none is, which saves a second hash of each key
};

// Records with a key go where Java clients send them, others anywhere.
void choose_partitions(rd_kafka_conf_t* conf);
// Of what this thread has given to librdkafka since the last call.
Placed take_placed();

}  // namespace outbox::publish
