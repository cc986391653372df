// What a topic accepts, as its broker says, and whether one record fits: everything that can be known before producing.
#pragma once

#include <librdkafka/rdkafka.h>

#include <cstddef>
#include <cstdint>
#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <utility>

#include "send/publish/publisher.hpp"

namespace outbox::publish {

// A broker's limit for a request, and so for a message.
inline constexpr char request_limit[] = "socket.request.max.bytes";

// Nothing set: nothing is known, and nothing is refused beforehand.
struct Limits {
  std::optional<std::int64_t> max_message_bytes;
  std::optional<std::int64_t> segment_bytes;  // of the topic's log on the broker
  std::optional<std::int64_t> before_max_ms;  // only when the topic keeps the producer's timestamps
  std::optional<std::int64_t> after_max_ms;
  const char* before_name = "message.timestamp.before.max.ms";  // as this broker names them
  const char* after_name = "message.timestamp.after.max.ms";
  bool compacted = false;
  std::optional<std::int64_t> request_bytes;  // of the brokers: they close a connection on which a larger request comes
  const char* retention = "";                 // the setting by which Kafka deletes old records, if there is one
};

// The header that says when a record was made that is sent with the present time.
inline constexpr char original_timestamp[] = "outbox-original-timestamp";

// Bytes of a record batch (format 2) that holds this record alone and uncompressed: what Kafka compares with the limit.
// `retimed`: with that header.
std::size_t batch_bytes(const Record& record, bool retimed = false);
// The least that it adds to a batch.
std::int64_t record_bytes(const Record& record, bool retimed = false);

// A few milliseconds coarse, for a fifth of the price: it is read for every record of a topic with time limits.
std::int64_t wall_clock_ms();

struct Refusal {
  int error_code;
  std::string reason;
};

// `now_ms`: wall clock. `retimed`: it goes with the present time. `compressed`: the size on the wire is not known, so it is not judged.
std::optional<Refusal> refuse_beforehand(const Record& record, const Limits& limits, std::int64_t now_ms,
                                         bool compressed, bool retimed = false);

using ConfigEntry = std::pair<std::string_view, std::string_view>;  // name and value
Limits limits_of(std::span<const ConfigEntry> configuration);

}  // namespace outbox::publish
