// The way of a record into librdkafka and back: which of a topic's records go, by which producer, and what their reports mean.
#pragma once

#include <cstdint>
#include <functional>
#include <optional>
#include <string>
#include <string_view>

#include "kafka/health.hpp"
#include "kafka/wake.hpp"
#include "publish/limits_reader.hpp"
#include "publish/producers.hpp"
#include "publish/records.hpp"
#include "publish/refusing.hpp"
#include "publish/silence.hpp"

namespace outbox::publish {

// Has no state of its own: that of a record stands in its slot, that of a topic with the topic. Owner: the publisher, as long
// as it lives.
class Flow {
 public:
  Flow(Producers& producers, Records& records, LimitsReader& limits, SilenceWatch& silence, RefusingTopics& refusing,
       kafka::HealthWatch& health, const kafka::WakePipe& pipe, std::int64_t max_message_bytes)
      : producers_(producers),
        records_(records),
        limits_(limits),
        silence_(silence),
        refusing_(refusing),
        health_(health),
        pipe_(pipe),
        max_message_bytes_(max_message_bytes) {}

  // To a topic that is open and for which nothing waits. False: librdkafka's queue is full.
  bool submit(Topic& topic, const Record& record);
  // What waits of an open topic, in ticket order, as much as its state allows.
  void pump(Topic& topic);

  void acknowledged(SlotId id, std::int32_t partition, std::int64_t offset, Clock::time_point now);
  // `alone`: the error is about this very record. It was the whole batch, librdkafka did not even take it, or the broker named it.
  void not_acknowledged(SlotId id, rd_kafka_resp_err_t error, std::string_view detail, bool alone);

 private:
  enum class Step : std::uint8_t {
    done,   // with librdkafka, or has its outcome, or stands in the line of its key or partition
    later,  // the topic takes none now
    full    // librdkafka does not
  };
  bool send_next(Topic& topic);
  bool send_group(Topic& topic);
  bool gather(Topic& topic, const std::function<bool(const Slot&)>& belongs);
  [[nodiscard]] bool has_searched_all(const Line& line) const;
  Step step(Topic& topic, SlotId id);
  rd_kafka_resp_err_t give(Topic& topic, SlotId id, Route route);
  [[nodiscard]] std::optional<Refusal> refusal(const Slot& slot) const;
  static bool retime(Slot& slot, int error_code);
  bool must_read_limits(Topic& topic);
  bool must_judge_anew(Slot& slot) const;
  [[nodiscard]] std::string reason_of(const Slot& slot, rd_kafka_resp_err_t error, std::string_view detail) const;

  Producers& producers_;
  Records& records_;
  LimitsReader& limits_;
  SilenceWatch& silence_;
  RefusingTopics& refusing_;
  kafka::HealthWatch& health_;
  const kafka::WakePipe& pipe_;
  std::int64_t max_message_bytes_;
};

}  // namespace outbox::publish
