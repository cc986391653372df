// Asks Kafka which partitions a topic has, where they begin and end, and how far a consumer group is.
#pragma once

#include <chrono>
#include <list>
#include <map>
#include <memory>
#include <optional>
#include <set>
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

// The leaders and the wait that a reader remembers from its last question, so that a request for metadata can get past a slow broker.
struct MetadataHints {
  std::map<std::int32_t, std::int32_t> partition_of_leader;  // one for each leader of the topic
  std::chrono::milliseconds patience{};                      // an answer that takes longer is overdue
};

// Waits for Kafka. `at_time` is that of `time_ms` in every partition.
Offsets read_offsets_at(rd_kafka_t* client, rd_kafka_topic_t* topic, std::int64_t time_ms);

// Sends the questions of many offset readers together, in *rounds*. It fetches nothing: a broker answers in order, so a
// question would wait behind a fetch on a slow link or under a quota. Owner: its offset readers.
class AskingClient {
 public:
  struct Round;
  // The questions that may share a round: those for topics with just these leaders. An empty set is the company of all
  // that have not failed, and std::nullopt is no company.
  using Company = std::optional<std::set<std::int32_t>>;
  // Each round has a thread. Those of the empty company have a limit of their own, so they wait for no slow broker.
  static constexpr int most_rounds = 4;

  // `group`: whose committed offsets are asked for; empty: none. A byte is written to `wake_fd` when there is an answer.
  AskingClient(const std::vector<Property>& properties, const std::string& group, int wake_fd);

  // The question waits for send(). Only one without company can have `times`.
  std::shared_ptr<Round> ask(const std::string& topic, Times times, const Company& company, const MetadataHints& hints);
  // Starts the rounds for which there is a thread.
  void send();
  [[nodiscard]] Consumer& consumer() { return consumer_; }
  [[nodiscard]] bool is_of_group() const { return of_group_; }

 private:
  friend class OffsetReader;
  void start(Round& round);

  Consumer consumer_;
  bool of_group_;
  int wake_fd_;
  std::size_t readers_ = 0;
  std::list<std::weak_ptr<Round>> waiting_;
  std::list<std::weak_ptr<Round>> running_;
};

// librdkafka fails a whole request for one broker that is slow or down, and for one partition's error. So after a
// failure a reader asks together with the topics that have the same leaders, or alone, until it succeeds. Only that
// result is reported.
//
// Owner: a subscription or a watched group. No call waits for Kafka but the destructor, for a question that is under way.
class OffsetReader {
 public:
  OffsetReader(std::shared_ptr<AskingClient> client, const std::string& topic)
      : client_(std::move(client)), topic_(topic), handle_(client_->consumer().open(topic)) {
    client_->readers_++;
  }
  ~OffsetReader() { client_->readers_--; }
  OffsetReader(const OffsetReader&) = delete;
  OffsetReader& operator=(const OffsetReader&) = delete;

  // One question at a time. The answer has all partitions, or none where Kafka could not be asked.
  void ask(Times times);
  [[nodiscard]] bool has_answer() const;
  std::optional<std::vector<PartitionOffsets>> answer();

  [[nodiscard]] const std::shared_ptr<AskingClient>& client() const { return client_; }
  [[nodiscard]] Health health() const;

 private:
  void choose_company(rd_kafka_resp_err_t failure);

  std::shared_ptr<AskingClient> client_;
  std::string topic_;
  TopicHandle handle_;  // keeps the topic in the client's requests for metadata
  rd_kafka_resp_err_t error_{};
  int failures_ = 0;  // in a row
  AskingClient::Company company_{std::in_place};
  MetadataHints hints_;
  std::shared_ptr<AskingClient::Round> round_;
};

}  // namespace outbox::kafka
