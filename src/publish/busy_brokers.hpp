// Counts the brokers that records are on their way to, which librdkafka tells only in its statistics.
#pragma once

#include <algorithm>
#include <chrono>
#include <cstdint>
#include <set>
#include <utility>

#include "publish/topic.hpp"

namespace outbox::publish {

class BusyBrokers {
 public:
  static constexpr std::chrono::milliseconds to_connect{500};

  BusyBrokers(std::size_t brokers, Clock::time_point now) : brokers_(brokers), now_(now) {}

  void add(const Sent& topic, const Record& record) {
    if (record.key) {
      if (count() < brokers_) add(topic, topic.partitions.of_key(*record.key));
    } else if (keyless_.insert(&topic).second) {
      for (std::int32_t partition = 0; partition < std::max(topic.partitions.count(), 1); ++partition)
        add(topic, partition);
    }
  }
  [[nodiscard]] IdleBroker idle() const {
    if (connecting_ || count() == 0) return IdleBroker::none;
    if (count() < brokers_) return IdleBroker::some;
    return keyless_.empty() ? IdleBroker::none : IdleBroker::perhaps;
  }

 private:
  void add(const Sent& topic, std::int32_t partition) {
    if (const std::int32_t leader = topic.partitions.leader(partition); leader >= 0) {
      leaders_.insert(leader);
    } else {
      unheard_.insert({&topic, partition});
      connecting_ |= now_ - topic.busy_since < to_connect;
    }
  }
  [[nodiscard]] std::size_t count() const { return leaders_.size() + unheard_.size(); }

  std::size_t brokers_;
  Clock::time_point now_;
  std::set<std::int32_t> leaders_;
  std::set<std::pair<const Sent*, std::int32_t>> unheard_;  // partitions, each of which may have a broker of its own
  std::set<const Sent*> keyless_;                           // topics with records that may be in any partition
  bool connecting_ = false;                                 // a first answer takes longer without a broker being slow
};

}  // namespace outbox::publish
