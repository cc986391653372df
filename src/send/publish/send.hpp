// The way of a record from the queue of its partition into librdkafka, and what its report means.
//
// The simple way is to hand librdkafka all records and let it batch them. That fails when Kafka refuses something: Kafka refuses
// whole batches, and librdkafka sends the following ones all the same. So each partition has a send window:
//
//  1. The window is one record until that is acknowledged. A broker that does not know a producer takes any batch of it, also one
//     behind a first batch that has failed. A broker forgets producers, so the window closes again when the topic pauses.
//  2. The window is capped at a small max.message.bytes: no batch is larger than what its partition has in flight.
//  3. After a refusal the partition drains, and searches the culprit. The likeliest record goes alone. The others go in rounds, which
//     are halved at each refusal. Only a record that Kafka refuses alone is refused. If no culprit turns up, the size that Kafka
//     has taken becomes the cap.
//
// A round is one batch, and nothing follows it before its report, so no record can pass a refused one. Where there was one bad
// record there will be more, so the whole topic sends in rounds until Kafka has refused nothing for ten minutes.
#pragma once

#include <cstdint>
#include <optional>
#include <span>
#include <string>
#include <string_view>

#include "base/kafka/health.hpp"
#include "send/publish/producers.hpp"
#include "send/publish/records.hpp"
#include "send/publish/stuck.hpp"

namespace outbox::publish {

// Has no state of its own: that of a record is in its slot, that of a window in its partition. Owner: the publisher.
class Sender {
 public:
  Sender(const Settings& settings, Producers& producers, Topics& topics, Records& records, StuckWatch& stuck,
         kafka::HealthWatch& health)
      : settings_(settings),
        producers_(producers),
        topics_(topics),
        records_(records),
        stuck_(stuck),
        health_(health) {}

  // send.cpp
  // Adds a record of an open topic to the queue of its partition. Null: it has an outcome, or waits behind its key or for a lookup.
  Partition* enqueue(SlotId id);
  // Sends as much of the queue as the window allows.
  void pump(Partition& partition);
  void pump_ready(Clock::time_point now);

  // report.cpp
  // The event has the reports of one batch.
  void on_reports(const kafka::EventHandle& event);

 private:
  struct Window {
    std::size_t records = SIZE_MAX;
    std::int64_t bytes = no_limit;
  };
  using Reports = std::span<const rd_kafka_message_t* const>;

  // send.cpp
  [[nodiscard]] static Route route_of(const Partition& partition);
  [[nodiscard]] Window window_of(const Partition& partition) const;
  [[nodiscard]] bool waits_for_search(Partition& partition);
  bool begin_sending(Partition& partition, Route route);
  void fill(Partition& partition, Producer& producer, Window window);
  Slot* next_to_send(Partition& partition);
  bool give(Partition& partition, Producer& producer);
  [[nodiscard]] std::optional<Refusal> refusal_of(const Slot& slot) const;
  bool must_read_limits(Topic& topic);
  static bool retime(Slot& slot, int error_code);

  // report.cpp
  void on_acknowledged(Partition& partition, std::uint64_t last_send, std::int64_t bytes);
  void on_failed(Partition& partition, Reports failed);
  void on_refused(Partition& partition, Reports refused, bool others_are_valid);
  void refuse(SlotId id, rd_kafka_resp_err_t error, std::string_view detail);
  void send_again(SlotId id, rd_kafka_resp_err_t error);

  const Settings& settings_;
  Producers& producers_;
  Topics& topics_;
  Records& records_;
  StuckWatch& stuck_;
  kafka::HealthWatch& health_;
};

}  // namespace outbox::publish
