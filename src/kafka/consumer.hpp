// A client that reads one topic. It joins no group and commits nothing: its caller says where each partition starts. Plain values:
// no librdkafka header.
#pragma once

#include <cstdint>
#include <map>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "kafka/client.hpp"

namespace outbox::kafka {

// An offset is negative where Kafka has not told it.
struct PartitionOffsets {
  std::int32_t partition = 0;
  std::int64_t first = -1;
  std::int64_t end = -1;
  std::int64_t at_time = -1;  // of the first record with the timestamp that was asked for or a later one; else `end`
  std::int64_t committed = -1;
};

// Milliseconds since 1970, by partition.
using Times = std::map<std::int32_t, std::int64_t>;

// A record, or the end of its partition for now. It must be destroyed before its consumer.
struct Fetched {
  struct Header {
    std::string_view name;
    std::optional<std::string_view> value;
  };
  std::int32_t partition = 0;
  std::int64_t offset = 0;
  bool is_end = false;  // no record; there may be markers of transactions between the last one and `offset`
  std::int64_t timestamp_ms = -1;
  std::optional<std::string_view> key;
  std::optional<std::string_view> payload;
  std::vector<Header> headers;  // by name; those of one name in their order
  std::shared_ptr<void> memory;

  [[nodiscard]] std::int64_t next() const { return is_end ? offset : offset + 1; }
};

// Owner: a subscription or a watched group. No call waits for Kafka but the destructor, for a question that is under way.
class Consumer {
 public:
  // `group`: whose committed offsets are asked for; empty: none. A byte is written to `wake_fd` when there is something to take.
  // Nothing is thrown for a bad configuration: health() says so, and answers are empty.
  Consumer(const std::vector<Property>& properties, const std::string& topic, const std::string& group, int wake_fd);
  ~Consumer();
  Consumer(const Consumer&) = delete;
  Consumer& operator=(const Consumer&) = delete;

  // Does nothing where the partition is being fetched. An error stops the partition, and shows in health().
  void start(std::int32_t partition, std::int64_t offset);
  void stop(std::int32_t partition);
  std::optional<Fetched> take();

  // One question at a time. The answer has all partitions, or none where Kafka could not be asked.
  void ask(Times times);
  std::optional<std::vector<PartitionOffsets>> answer();

  // To be called after each wake-up.
  std::vector<LogLine> poll();
  [[nodiscard]] Health health() const;

 private:
  struct Impl;
  std::unique_ptr<Impl> impl_;
};

}  // namespace outbox::kafka
