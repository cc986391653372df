// The process that reads a topic for verify(), the comparisons of tables, read_topic() and get_payload(), as the
// session sees it; base/process/helper.hpp says how the two talk. C++ code.
//
//   session                       reader
//   request (topic, times, options) ──►
//                                 ◄── offsets
//   ranges, any number of times   ──►
//                                 ◄── records …, offsets again
#pragma once

#include <cstdint>
#include <cstring>
#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <vector>

#include "base/kafka/range_reader.hpp"
#include "base/process/helper.hpp"
#include "operate/readback/item.hpp"
#include "write/config/foreign_server.hpp"

namespace outbox::readback {

// The first byte of each of the reader's answers.
enum class Answer : char {
  working,
  offsets,
  compacted,
  compacted_and_deleted,
  not_compacted,
  tombstone_retention,
  records,
  topic_missing,
  forbidden,
  failed
};

template <class T>
std::string_view bytes_of(const std::vector<T>& values) {
  return {reinterpret_cast<const char*>(values.data()), values.size() * sizeof(T)};
}
template <class T>
std::vector<T> values_in(std::string_view bytes) {
  std::vector<T> values(bytes.size() / sizeof(T));
  if (!values.empty()) std::memcpy(static_cast<void*>(values.data()), bytes.data(), values.size() * sizeof(T));
  return values;
}

// An error on a standby, and if the topic's foreign server cannot be used.
config::KafkaServer server_for(const std::string& topic);
inline std::vector<kafka::Property> properties_for(const std::string& topic) {
  return server_for(topic).settings->properties;
}

class Reader {
 public:
  // For next_whole(). A read() without ranges then reads the whole topic as it is at that call.
  Reader(std::string topic, kafka::Isolation isolation, const std::vector<kafka::Property>& properties,
         std::int64_t since_ms = 0);
  // Records with a timestamp from `since_ms` to before `until_ms` are in the period.
  Reader(std::string topic, std::int64_t since_ms, std::int64_t until_ms,
         const std::vector<kafka::Property>& properties);

  // `at_time` is that of `since_ms`.
  std::vector<kafka::PartitionOffsets> offsets();
  // After offsets(). nullopt: this client may not know.
  [[nodiscard]] std::optional<bool> is_compacted() const { return compacted_; }

  // After offsets(). Whether Kafka is known to keep the last record of each key for ever.
  [[nodiscard]] bool is_only_compacted() const { return is_only_compacted_; }
  // After offsets(). See kafka::tombstone_retention_ms().
  [[nodiscard]] std::optional<std::int64_t> tombstone_retention_ms() const { return tombstone_retention_ms_; }

  void read(const std::vector<kafka::Range>& ranges);
  // May be empty. nullopt: all are read, and offsets() has the offsets of that moment.
  std::optional<std::vector<Item>> next();
  // The same for whole records. Their bytes are valid until the next call.
  std::optional<std::vector<kafka::Record>> next_whole();
  void close() { helper_.close(); }

 private:
  std::pair<Answer, std::string_view> receive();

  std::string topic_;
  process::Helper helper_{"outbox_verify_main", "outbox verify", "reads the topic"};
  std::optional<std::vector<kafka::PartitionOffsets>> offsets_;
  std::optional<bool> compacted_;
  bool is_only_compacted_ = false;
  std::optional<std::int64_t> tombstone_retention_ms_;
};

}  // namespace outbox::readback
