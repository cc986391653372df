// Some of a topic's newest records, and what they say about replacing their producer. Plain values: judging them needs neither a server
// nor Kafka. No finding has a key, a payload or the value of a header.
#pragma once

#include <cstdint>
#include <map>
#include <optional>
#include <string>
#include <vector>

#include "base/kafka/partitioner.hpp"
#include "operate/check/report.hpp"

namespace outbox::check {

// Who has written a record, as far as its headers show.
enum class Writer : std::uint8_t {
  outbox,   // it has "outbox-id", or a UUIDv7 in "id"
  unknown,  // another UUID in "id": an INSERT has given it to outbox, or another producer has such a header, too
  other
};

struct SampledRecord {
  std::int32_t partition = 0;
  std::int64_t timestamp_ms = 0;
  std::string key{};  // empty: none
  Writer writer = Writer::other;
  std::map<std::string, std::size_t> headers{};  // by name, a hash of the value
};

struct Sample {
  std::string topic;
  std::int32_t partitions = 0;
  std::vector<SampledRecord> records{};
};

// placement.cpp: whether outbox, with the partitioner `rule`, would leave the keys in their partitions.
Finding judge_placement(const Sample& sample, kafka::Partitioner rule);
// shape.cpp: these two look only at the records of other producers, and return nothing if there is nothing to report.
std::optional<Finding> judge_keys(const Sample& sample);
std::optional<Finding> judge_headers(const Sample& sample);

inline std::string count_of(std::size_t count, const std::string& noun) {
  return std::to_string(count) + ' ' + noun + (count == 1 ? "" : "s");
}

}  // namespace outbox::check
