// Gets a record and its topic's limits, hands on a refusal if Kafka could only refuse it.
#include "send/publish/limits.hpp"

#include <charconv>
#include <ctime>
#include <limits>

#include "send/publish/reason.hpp"

namespace outbox::publish {

namespace {

constexpr std::size_t batch_overhead =
    61;  // base offset to record count, in org.apache.kafka.common.record.DefaultRecordBatch

constexpr std::size_t varint_bytes(std::int64_t value) {
  auto zigzag = (static_cast<std::uint64_t>(value) << 1) ^ static_cast<std::uint64_t>(value >> 63);
  std::size_t bytes = 1;
  while (zigzag >= 0x80) {
    zigzag >>= 7;
    ++bytes;
  }
  return bytes;
}

std::size_t field_bytes(const std::optional<std::string_view>& field) {
  if (!field) return 1;  // length -1
  return varint_bytes(static_cast<std::int64_t>(field->size())) + field->size();
}

// A produce request is larger than its one batch: it has a header, with the client's name, and the topic's name.
constexpr std::int64_t request_overhead = 1000;

std::optional<Refusal> refuse_size(const Judged& judged) {
  const Limits& limits = judged.limits;
  if (!limits.max_message_bytes && !limits.request_bytes) return std::nullopt;
  const auto bytes = static_cast<std::int64_t>(batch_bytes(judged.record, judged.retimed));
  const auto refuse = [&judged](const std::string& reason) {
    return Refusal{RD_KAFKA_RESP_ERR_MSG_SIZE_TOO_LARGE, quoted(judged.record.topic) + ": " + reason};
  };
  if (limits.max_message_bytes && bytes > *limits.max_message_bytes) return refuse(size_reason(judged));
  if (limits.request_bytes && bytes + request_overhead > *limits.request_bytes) return refuse(request_reason(judged));
  return std::nullopt;
}

std::optional<Refusal> refuse_time(const Judged& judged) {
  const Limits& limits = judged.limits;
  const auto age = judged.now_ms - judged.record.timestamp_ms;
  const bool too_old = limits.before_max_ms && age > *limits.before_max_ms;
  const bool too_new = limits.after_max_ms && -age > *limits.after_max_ms;
  if (!too_old && !too_new) return std::nullopt;
  return Refusal{RD_KAFKA_RESP_ERR_INVALID_TIMESTAMP, quoted(judged.record.topic) + ": " + time_reason(judged)};
}

std::optional<std::int64_t> number(std::string_view text) {
  std::int64_t value = 0;
  const auto [end, error] = std::from_chars(text.data(), text.data() + text.size(), value);
  if (error != std::errc() || end != text.data() + text.size()) return std::nullopt;
  return value;
}

struct RawLimits {
  Limits limits;
  std::optional<std::int64_t> difference;  // one limit for both directions: before Kafka 4
  bool log_append_time = false;
  bool deletes = false;

  void take(std::string_view name, std::string_view value) {
    if (name == "max.message.bytes") limits.max_message_bytes = number(value);
    if (name == request_limit) limits.request_bytes = number(value);
    if (name == "segment.bytes") limits.segment_bytes = number(value);
    if (name == "message.timestamp.before.max.ms") limits.before_max_ms = number(value);
    if (name == "message.timestamp.after.max.ms") limits.after_max_ms = number(value);
    if (name == "message.timestamp.difference.max.ms") difference = number(value);
    if (name == "message.timestamp.type") log_append_time = value == "LogAppendTime";
    if (name == "cleanup.policy") limits.compacted = value.find("compact") != std::string_view::npos;
    if (name == "cleanup.policy") deletes = value.find("delete") != std::string_view::npos;
    if (name == "retention.ms" && number(value) >= 0) limits.retention = "retention.ms";
    if (name == "retention.bytes" && number(value) >= 0 && !*limits.retention) limits.retention = "retention.bytes";
  }

  // From Kafka 3.6 to 3.9 a topic has all three, and the one for both directions counts where the other is at its default.
  void use_difference(std::optional<std::int64_t>& limit, const char*& name) const {
    constexpr auto by_default = std::numeric_limits<std::int64_t>::max();
    if (!difference || limit.value_or(by_default) != by_default) return;
    limit = difference;
    name = "message.timestamp.difference.max.ms";
  }

  Limits result() {
    use_difference(limits.before_max_ms, limits.before_name);
    use_difference(limits.after_max_ms, limits.after_name);
    if (log_append_time) limits.before_max_ms = limits.after_max_ms = std::nullopt;
    if (!deletes) limits.retention = "";
    return limits;
  }
};

}  // namespace

std::size_t batch_bytes(const Record& record, bool retimed) {
  std::size_t body = 3;  // attributes, timestamp delta 0, offset delta 0
  body += field_bytes(record.key) + field_bytes(record.payload);
  body += varint_bytes(static_cast<std::int64_t>(record.headers.size() + (retimed ? 1 : 0)));
  for (const auto& header : record.headers) body += field_bytes(header.name) + field_bytes(header.value);
  if (retimed) body += field_bytes(original_timestamp) + field_bytes(std::to_string(record.timestamp_ms));
  return batch_overhead + varint_bytes(static_cast<std::int64_t>(body)) + body;
}

std::int64_t record_bytes(const Record& record, bool retimed) {
  return static_cast<std::int64_t>(batch_bytes(record, retimed) - batch_overhead);
}

std::int64_t wall_clock_ms() {
  timespec time{};
  clock_gettime(CLOCK_REALTIME_COARSE, &time);
  return static_cast<std::int64_t>(time.tv_sec) * 1000 + time.tv_nsec / 1'000'000;
}

std::optional<Refusal> refuse_beforehand(const Record& record, const Limits& limits, std::int64_t now_ms,
                                         bool compressed, bool retimed) {
  const Judged judged{record, limits, now_ms, retimed, compressed};
  if (limits.compacted && !record.key)
    return Refusal{RD_KAFKA_RESP_ERR_INVALID_RECORD, quoted(record.topic) + ": " + key_reason(judged)};
  if (!compressed) {
    if (auto refusal = refuse_size(judged)) return refusal;
  }
  if (!retimed && (limits.before_max_ms || limits.after_max_ms)) return refuse_time(judged);
  return std::nullopt;
}

Limits limits_of(std::span<const ConfigEntry> configuration) {
  RawLimits raw;
  for (const auto& [name, value] : configuration) raw.take(name, value);
  return raw.result();
}

}  // namespace outbox::publish
