// What is parked in our lanes goes to Kafka again: one message of a refusing topic when an attempt is due, and all of them, in order,
// once the topic works. Owner: Worker. C++ code.
#pragma once

#include <chrono>
#include <cstdint>
#include <span>
#include <string>

#include "send/deliver/in_flight.hpp"
#include "send/deliver/kafka_servers.hpp"
#include "send/deliver/lane_share.hpp"
#include "send/deliver/log_view.hpp"

namespace outbox::deliver {

class ParkedSender {
 public:
  using Clock = std::chrono::steady_clock;
  // `dead`: keys that wait for an operator, of all lanes.
  ParkedSender(DeadKeys& dead, LaneShare& lanes, InFlight& in_flight, KafkaServers& servers)
      : dead_(dead), lanes_(lanes), in_flight_(in_flight), servers_(servers) {}

  // In a transaction with SQL, after lanes were shared out: takes over what is parked in them, or for them in lanes of an earlier
  // layout, and sees which keys an operator has freed. Returns when it wants to look again.
  Clock::time_point reload(const LogView& log);
  // `messages_wait`: new ones can be read; they do not wait for the attempts of thousands of topics. True: a lane that stood still reads
  // again, and nobody tells of what was committed meanwhile.
  bool send(bool messages_wait);
  [[nodiscard]] Clock::time_point next(Clock::time_point now) const;

 private:
  [[nodiscard]] bool take_over(std::int32_t layout);
  void load(Lane& lane, std::span<const std::string> topics);
  void read_schedules();
  void schedule(Lane& lane, bool written);
  [[nodiscard]] Clock::time_point reload_dead_keys();
  void make_dead_letters();
  [[nodiscard]] bool send_some(Lane& lane, const Parking::Quiet& quiet);
  [[nodiscard]] std::ptrdiff_t count_reading() const;

  DeadKeys& dead_;
  LaneShare& lanes_;
  InFlight& in_flight_;
  KafkaServers& servers_;
  bool elsewhere_ = false;  // parked under an earlier layout, and still with another worker
  Clock::time_point next_schedule_{};
  Clock::time_point next_dead_keys_{};
};

}  // namespace outbox::deliver
