// Asks Kafka which partitions a topic has, where they begin and end, and how far a consumer group is.
#pragma once

#include <map>
#include <memory>
#include <optional>
#include <vector>

#include "base/kafka/consumer.hpp"

namespace outbox::kafka {

// An offset is negative where Kafka has not told it.
struct PartitionOffsets {
  std::int32_t partition = 0;
  std::int64_t first = -1;
  std::int64_t end = -1;      // the high watermark: records of open transactions count
  std::int64_t at_time = -1;  // of the first record with the timestamp that was asked for or a later one; else `end`
  std::int64_t committed = -1;
  int replicas = 0;
  int in_sync = 0;
  bool operator==(const PartitionOffsets&) const = default;
};

// Milliseconds since 1970, by partition.
using Times = std::map<std::int32_t, std::int64_t>;

// With an error there are either no partitions, or all of them, and some have no leader.
struct Offsets {
  rd_kafka_resp_err_t error = RD_KAFKA_RESP_ERR_NO_ERROR;
  std::vector<PartitionOffsets> partitions;
};

// Waits for Kafka. `at_time` is that of `time_ms` in every partition.
Offsets read_offsets_at(rd_kafka_t* client, rd_kafka_topic_t* topic, std::int64_t time_ms);

// Sends the questions of many offset readers together. It fetches nothing: a broker answers in order, so a question would wait behind a
// fetch on a slow link or under a quota. Owner: its offset readers.
class AskingClient {
 public:
  struct Round;

  // `group`: whose committed offsets are asked for; empty: none. A byte is written to `wake_fd` when there is an answer.
  AskingClient(const std::vector<Property>& properties, const std::string& group, int wake_fd);

  // A question that is `alone` is sent at once. The others wait for send(), and have no `times`.
  std::shared_ptr<Round> ask(const std::string& topic, Times times, bool alone);
  void send();
  [[nodiscard]] Consumer& consumer() { return consumer_; }
  [[nodiscard]] bool is_of_group() const { return of_group_; }

 private:
  void start(Round& round) const;

  Consumer consumer_;
  bool of_group_;
  int wake_fd_;
  std::shared_ptr<Round> next_;
};

// librdkafka fails a whole request for one partition's error, or for one broker that is down. So after a failure a reader asks alone
// until it succeeds, and only that result is reported.
//
// Owner: a subscription or a watched group. No call waits for Kafka but the destructor, for a question that is under way.
class OffsetReader {
 public:
  OffsetReader(std::shared_ptr<AskingClient> client, const std::string& topic)
      : client_(std::move(client)), topic_(topic), handle_(client_->consumer().open(topic)) {}

  // One question at a time. The answer has all partitions, or none where Kafka could not be asked.
  void ask(Times times);
  [[nodiscard]] bool has_answer() const;
  std::optional<std::vector<PartitionOffsets>> answer();

  [[nodiscard]] const std::shared_ptr<AskingClient>& client() const { return client_; }
  [[nodiscard]] Health health() const;

 private:
  std::shared_ptr<AskingClient> client_;
  std::string topic_;
  TopicHandle handle_;  // keeps the topic in the client's requests for metadata
  rd_kafka_resp_err_t error_{};
  bool has_failed_ = false;
  std::shared_ptr<AskingClient::Round> round_;
};

}  // namespace outbox::kafka
