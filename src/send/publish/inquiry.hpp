// The blocking requests of a lookup: does a topic exist, which partitions has it, what does it accept.
#pragma once

#include <atomic>
#include <chrono>
#include <cstddef>
#include <memory>
#include <optional>
#include <span>
#include <string>
#include <unordered_map>
#include <utility>
#include <vector>

#include "base/kafka/configs.hpp"
#include "base/kafka/consumer.hpp"
#include "send/publish/limits.hpp"

namespace outbox::publish {

struct TopicMetadata {
  rd_kafka_resp_err_t error = RD_KAFKA_RESP_ERR_NO_ERROR;
  std::vector<bool> has_leader{};  // by partition
};

struct Metadata {
  rd_kafka_resp_err_t error = RD_KAFKA_RESP_ERR_NO_ERROR;  // of the request
  std::unordered_map<std::string, TopicMetadata> topics{};
};

using ConnectionError = std::pair<rd_kafka_resp_err_t, std::string>;

// Owner and thread: the thread of Lookups. A request ends early when `stopped` is set; see metadata() for how soon.
class Inquiry {
 public:
  Inquiry(std::vector<kafka::Property> properties, std::vector<kafka::Property> fixed, const std::atomic<bool>& stopped)
      : properties_(std::move(properties)), fixed_(std::move(fixed)), stopped_(stopped) {}

  // A broker that creates topics by itself creates these, if the client allows it. Without names it only tells whether a broker is there.
  Metadata by_name(std::span<const std::string> names);
  // All topics that this client may see. Creates none.
  Metadata list_all();
  // After one of the two. A topic is left out where Kafka did not answer, and has no limits where this client may not read them.
  std::unordered_map<std::string, Limits> read_limits(std::span<const std::string> names);
  // After by_name(). See kafka::create_topics().
  std::map<std::string, kafka::Creation> create(const std::map<std::string, kafka::Configuration>& topics);

  // The errors of the client's connections since the last call.
  std::vector<ConnectionError> take_errors();
  // librdkafka never forgets a topic, and asks every second for each missing one. So the client is closed when it is old or
  // knows many names, and when it is idle, as its threads never rest. The next request makes a new one.
  void close_if_worn(bool is_idle);
  [[nodiscard]] bool is_open() const { return client_ != nullptr; }

 private:
  bool connect();
  Metadata metadata(bool all, rd_kafka_topic_t* only);

  const std::vector<kafka::Property> properties_;
  const std::vector<kafka::Property> fixed_;
  const std::atomic<bool>& stopped_;

  std::unique_ptr<kafka::Consumer> client_;
  std::unordered_map<std::string, kafka::TopicHandle> handles_;  // they end before their client
  Clock::time_point close_at_{};
  std::chrono::milliseconds timeout_{0};  // twice what the last answer took
  bool is_slow_ = false;                  // a broker was given up, and none has answered quickly since
  bool has_controller_ = false;           // DescribeConfigs goes through it, and would wait for it
  bool expects_controller_ = false;       // there was one, or Kafka has listed no broker at all
  bool describes_configs_ = true;
  bool describes_brokers_ = true;
};

}  // namespace outbox::publish
