// Gets librdkafka's events, hands on outcomes and what else they say to those who keep it.
#include <algorithm>
#include <array>
#include <optional>
#include <vector>

#include "kafka/failure.hpp"
#include "publish/impl.hpp"

namespace outbox::publish {

namespace {

std::string_view report_detail([[maybe_unused]] const rd_kafka_message_t& message) {
#if RD_KAFKA_VERSION >= 0x020400ff
  const char* text = rd_kafka_message_produce_errstr(&message);  // the broker's own words, where it has any
  if (text != nullptr) return text;
#endif
  return {};
}

SlotId id_of(const rd_kafka_message_t& message) {
  return static_cast<SlotId>(reinterpret_cast<std::uintptr_t>(message._private));
}

// librdkafka concludes from the success of a later batch that an earlier one without an answer is stored, too, and then it
// has no offset. But a broker that knows nothing of the producer takes any sequence number: when a producer's first batch to a
// partition fails and the next one does not, the conclusion is wrong.
bool is_confirmed(const rd_kafka_message_t& message) {
  return message.err == RD_KAFKA_RESP_ERR_NO_ERROR && message.offset != RD_KAFKA_OFFSET_INVALID;
}

}  // namespace

// True: there may be more.
bool Publisher::Impl::serve_events() {
  constexpr int most = 10'000;
  for (const Route route : all_routes) {
    Producer* by = producers.find(route);
    for (int i = 0; by != nullptr; ++i) {
      if (i == most) return true;
      const kafka::EventHandle event = by->next_event();
      if (!event) break;
      on_event(event, route);
    }
  }
  return false;
}

void Publisher::Impl::on_event(const kafka::EventHandle& event, Route route) {
  switch (rd_kafka_event_type(event.get())) {
    case RD_KAFKA_EVENT_DR:
      return on_reports(event, route);
    case RD_KAFKA_EVENT_ERROR:
      return producers.on_error(event, route);
    case RD_KAFKA_EVENT_LOG:
      return producers.on_log(event);
    case RD_KAFKA_EVENT_DESCRIBECONFIGS_RESULT:
      return limits.answered(event, producers.sizes());
    default:
      return;
  }
}

void Publisher::Impl::on_too_large(const Messages& batch) {
  constexpr int warning = 4;
  Topic& topic = *records[id_of(*batch.front())].topic;
  if (topic.limits.known.max_message_bytes) return;
  std::int64_t bytes = 0;
  for (const auto* message : batch) bytes += record_bytes(records[id_of(*message)].record);
  topic.limits.guess.refused(bytes);
  topic.limits.verdicts.too_large(static_cast<std::size_t>(bytes));
  log.add(warning,
          "topic \"" + topic.name +
              "\" has refused a batch as too large, which can change the order of a key; "
              "let outbox read its limits (DescribeConfigs, outbox.check_topic_limits), or set batch.size to its "
              "max.message.bytes",
          Clock::now());
}

// Of one batch.
void Publisher::Impl::on_failures(const Messages& failed, bool others_are_valid, Route route) {
  if (failed.empty()) return;
  const auto* likeliest = std::ranges::max(
      failed, {}, [this](const auto* message) { return suspicion(records[id_of(*message)].record, message->err); });
  if (is_about_size(likeliest->err) && failed.size() > 1) on_too_large(failed);
  for (const rd_kafka_message_t* message : failed) {
    const SlotId id = id_of(*message);
    if (kafka::classify(message->err) == kafka::Failure::record && (others_are_valid || message == likeliest))
      records[id].suspect = true;
    const auto error = message->err == RD_KAFKA_RESP_ERR_NO_ERROR ? RD_KAFKA_RESP_ERR__TIMED_OUT : message->err;
    // Of several librdkafka says INVALID_RECORD, whatever is wrong with each. One that has a key may only be too old: it is
    // sent alone to learn it.
    const bool named = others_are_valid && (error != RD_KAFKA_RESP_ERR_INVALID_RECORD || !records[id].record.key);
    flow.not_acknowledged(id, error, report_detail(*message), named || sends_alone(route));
  }
}

void Publisher::Impl::on_reports(const kafka::EventHandle& event, Route route) {
  Topic* taken_by = nullptr;
  std::int64_t taken_bytes = 0;
  bool others_are_valid = false;  // the broker has named the invalid records: since librdkafka 2.4 the others tell
  Messages failed;
  std::optional<bool> offsets_told;
  const auto now = Clock::now();
  std::array<const rd_kafka_message_t*, 256> messages{};
  while (const auto count = rd_kafka_event_message_array(event.get(), messages.data(), messages.size())) {
    // The slots of one partition's records lie scattered, and have left the processor's cache since they were sent.
    for (std::size_t i = 0; i < count; ++i) {
      const Slot& slot = records[id_of(*messages[i])];
      __builtin_prefetch(&slot.record);
      __builtin_prefetch(&slot.topic);
      __builtin_prefetch(&slot.sends);
    }
    for (std::size_t i = 0; i < count; ++i) {
      const auto& message = *messages[i];
      // One event is one batch, whose offsets librdkafka counts up from that of the first, also where Kafka told none: -1, 0, 1 …
      if (!offsets_told) offsets_told = message.offset >= 0;
      const SlotId id = id_of(message);
      records.reported(id);
      records[id].partition = message.partition;
      if (is_confirmed(message)) {
        if (taken_by == nullptr) {
          taken_by = records[id].topic;
          taken_by->sent.partitions.leader_is(message.partition, rd_kafka_message_broker_id(&message));
        }
        if (taken_by->line.search) taken_bytes += record_bytes(records[id].record);
        flow.acknowledged(id, message.partition, *offsets_told ? message.offset : -1, now);
      } else if (kafka::classify(message.err) == kafka::Failure::neighbour) {
        others_are_valid = true;
        flow.not_acknowledged(id, message.err, {}, false);
      } else {
        failed.push_back(&message);
      }
    }
  }
  on_failures(failed, others_are_valid, route);
  if (taken_by == nullptr) return;
  taken_by->limits.guess.taken(taken_bytes);
  health.acknowledged(now);
  lookups.acknowledged();
}

}  // namespace outbox::publish
