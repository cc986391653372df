// The client through which the check asks Kafka. It is a consumer, since a producer's question for a topic may create the topic.
#pragma once

#include <cstdint>
#include <map>
#include <optional>
#include <string>
#include <vector>

#include "base/kafka/consumer.hpp"
#include "operate/check/report.hpp"

namespace outbox::check {

// The last error of a connection.
struct Complaint {
  std::string address;
  std::string text;
  rd_kafka_resp_err_t code = RD_KAFKA_RESP_ERR_NO_ERROR;
  // It says nothing against a name that has further IP addresses, as localhost often has.
  bool is_of_one_ip = false;
};

// Owner: the check. Thread: the main thread of its process.
class Client {
 public:
  static constexpr std::int32_t bootstrap = -1;

  Client(const std::vector<kafka::Property>& properties, const Report& report);

  [[nodiscard]] rd_kafka_t* handle() const { return consumer_.handle(); }
  kafka::TopicHandle open(const std::string& topic) { return consumer_.open(topic); }
  [[nodiscard]] kafka::Health health() const { return consumer_.health().get(kafka::Clock::now()); }
  // By the id of the broker, or `bootstrap`.
  [[nodiscard]] const std::map<std::int32_t, Complaint>& complaints() const { return complaints_; }

  // To be called in each turn of a wait. Throws when the check is cancelled.
  void poll();
  // One attempt; null if it has failed. Without a topic the answer is for its list of brokers.
  kafka::MetadataHandle metadata(rd_kafka_topic_t* topic);
  // Sends DescribeConfigs to one broker. The answer, or a timeout, comes as an event of the queue that is returned.
  [[nodiscard]] kafka::QueueHandle describe(std::int32_t broker, rd_kafka_ResourceType_t type,
                                            const std::string& name) const;

 private:
  void note(rd_kafka_resp_err_t code, const std::string& text);

  const Report& report_;
  kafka::Consumer consumer_;
  std::map<std::int32_t, Complaint> complaints_;
  int metadata_turn_ms_ = 250;
};

// The error of an answer to describe(), whether of the request or of its resource.
struct Described {
  rd_kafka_resp_err_t error;
  std::string text;  // as Kafka has sent it, so it is not for a report
};
std::optional<Described> take_described(rd_kafka_queue_t* queue, int wait_ms);

}  // namespace outbox::check
