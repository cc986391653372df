// Kafka's requests DescribeConfigs and CreateTopics. The functions are for a thread or a process that may wait.
#pragma once

#include <librdkafka/rdkafka.h>

#include <atomic>
#include <map>
#include <optional>
#include <span>
#include <string>

#include "base/kafka/handles.hpp"

namespace outbox::kafka {

// By name. Empty where this client may not read it.
using Configuration = std::map<std::string, std::string>;

struct Configs {
  rd_kafka_resp_err_t error = RD_KAFKA_RESP_ERR_NO_ERROR;  // of the request
  std::map<std::string, Configuration> topics{};
  Configuration broker{};
};

// `broker_entry`: the one entry of the controller's own configuration that is asked for, or null. Waits five seconds at most, and
// ends at once when `stopped` is set.
Configs describe_configs(rd_kafka_t* client, std::span<const std::string> topics, const char* broker_entry,
                         const std::atomic<bool>& stopped);

// Asks for the configuration of one topic, and does not wait. It must be destroyed before its client.
class ConfigQuestion {
 public:
  ConfigQuestion(rd_kafka_t* client, std::string topic);
  // It comes within five seconds, and only once.
  std::optional<Configuration> answer();

 private:
  std::string topic_;
  QueueHandle queue_;
};

// After this time compaction may remove a tombstone; nullopt if it never does. A topic whose configuration cannot be read
// is taken for a compacted one with Kafka's default.
std::optional<std::int64_t> tombstone_retention_ms(const Configuration& topic);

struct Creation {
  rd_kafka_resp_err_t error = RD_KAFKA_RESP_ERR_NO_ERROR;
  std::string words{};  // Kafka's, for an error

  [[nodiscard]] bool topic_exists() const { return !error || error == RD_KAFKA_RESP_ERR_TOPIC_ALREADY_EXISTS; }
};

// Has a result for each topic. The entries "partitions" and "replicas" give these numbers; the brokers' defaults stand for whatever is
// left out. Waits as describe_configs() does, but ten seconds at most.
std::map<std::string, Creation> create_topics(rd_kafka_t* client, const std::map<std::string, Configuration>& topics,
                                              const std::atomic<bool>& stopped);

}  // namespace outbox::kafka
