// The client through which one or more fetchers get their records. It holds no more than one answer of each broker.
//
// librdkafka unpacks a whole answer at once, and its limits count only what is in its queue already. So all partitions have one queue,
// whose limit is a single record: the next fetch is sent when receive() has taken all of the last one.
#pragma once

#include <deque>
#include <map>

#include "base/kafka/consumer.hpp"

namespace outbox::kafka {

// Owner: its fetchers. No call waits for Kafka.
class FetchClient {
 public:
  using Inbox = std::deque<MessageHandle>;

  // `fetch_bytes`: what a broker sends at once, compressed; its first batch may be larger. A byte is written to `wake_fd` when there is
  // something to receive. `fixed`: replaces options that are made for subscriptions.
  FetchClient(const std::vector<Property>& properties, std::size_t fetch_bytes, int wake_fd,
              const std::vector<Property>& fixed = {});

  // The messages of the topic go to `inbox` until close(). Null if the configuration is bad.
  rd_kafka_topic_t* open(const std::string& topic, Inbox* inbox);
  void close(rd_kafka_topic_t* topic) { topics_.at(rd_kafka_topic_name(topic)).inbox = nullptr; }
  // librdkafka has one position for a partition, so a topic can be open only once.
  [[nodiscard]] bool is_open(const std::string& topic) const;

  rd_kafka_resp_err_t start(rd_kafka_topic_t* topic, std::int32_t partition, std::int64_t offset);
  void stop(rd_kafka_topic_t* topic, std::int32_t partition);
  // Sorts all that has come into the inboxes.
  void receive();

  [[nodiscard]] Consumer& consumer() { return consumer_; }

 private:
  struct Topic {
    TopicHandle handle;
    Inbox* inbox = nullptr;
  };
  void drop_late_records();
  void wake_brokers();

  Consumer consumer_;
  std::map<std::string, Topic, std::less<>> topics_;
  QueueHandle queue_;
  std::string username_;
  std::string password_;
  std::map<std::pair<rd_kafka_topic_t*, std::int32_t>, Clock::time_point> stopped_at_;
};

}  // namespace outbox::kafka
