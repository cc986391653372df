// What an operator reads of a topic or a record that Kafka does not take: the topic, the size or time, the limit, and what to
// change, ours or the broker's. Which message it is stands beside it wherever it is shown.
#pragma once

#include <librdkafka/rdkafka.h>

#include <cstdint>
#include <string>
#include <string_view>

#include "send/publish/limits.hpp"
#include "send/publish/publisher.hpp"

namespace outbox::publish {

// topic "orders"
std::string quoted(std::string_view topic);

// "unknown", "forbidden", …: for a topic that cannot be published to.
std::string topic_reason(std::string_view topic, rd_kafka_resp_err_t error);
// For a missing topic that Kafka has refused to create. `words`: its own, where it has any.
std::string creation_reason(std::string_view topic, rd_kafka_resp_err_t error, const std::string& words);
// For a topic that may have to be created, while the brokers are in trouble.
std::string delayed_creation_reason(std::string_view topic, rd_kafka_resp_err_t error);
// Why librdkafka cannot start, with what to do.
std::string configuration_reason(std::string error);
// For a client that Kafka gives no producer id. `error`: librdkafka's words.
std::string no_write_reason(std::string_view error);
std::string unread_limit_warning(std::string_view topic);
// For a stuck partition. `partition`: -1 where the topic has no other.
std::string stuck_reason(std::string_view topic, std::int32_t partition, std::int64_t seconds);
// For a record that names a partition which its topic does not have.
std::string partition_reason(std::string_view topic, std::int32_t partition, std::int32_t partitions);
// For a record behind one of its key that was refused.
std::string behind_reason(std::string_view topic);

// A record that is refused, or was, and how it would go.
struct Judged {
  const Record& record;
  const Limits& limits;  // as far as they are known
  std::int64_t now_ms = 0;
  bool retimed = false;
  bool compressed = false;
};

// It is too large, has a time that is excluded, or has no key. Without the topic's name.
std::string size_reason(const Judged& judged);
std::string request_reason(const Judged& judged);
std::string time_reason(const Judged& judged);
std::string key_reason(const Judged& judged);

// Kafka has refused it alone. `detail`: the broker's own words, where it has any.
std::string record_reason(const Judged& judged, rd_kafka_resp_err_t error, std::string_view detail);
// librdkafka itself does not take it: outbox.max_message_bytes was more when it was enqueued.
std::string own_limit_reason(const Judged& judged, std::int64_t max_message_bytes);

}  // namespace outbox::publish
