// What outbox.verify() compares of a message or a record. Plain values.
#pragma once

#include <cstdint>
#include <cstring>
#include <tuple>

#include "send/message/fingerprint.hpp"

namespace outbox::readback {

// A message of the log, or a record of the topic.
struct Item {
  enum class Kind : std::uint8_t { published, unpublished, record };

  message::Fingerprint print;  // the id is all zero for a record without one
  std::uint64_t key = 0;       // the hash of key and partition; 0: there is no key
  std::uint64_t rank = 0;      // of a published message: the order of publishing
  std::int64_t offset = -1;    // of a message: as its receipt says; -1 where Kafka has told none
  std::int32_t partition = -1;
  Kind kind = Kind::record;
  bool is_tombstone = false;
  bool is_in_period = false;  // of a record: it counts as foreign if it is no message of ours

  bool operator<(const Item& other) const {
    const int order = std::memcmp(print.id.data(), other.print.id.data(), print.id.size());
    return order != 0 ? order < 0 : std::tie(kind, offset) < std::tie(other.kind, other.offset);
  }
};

// Item::key, from the hash of the key alone. A key has an order only within a partition.
inline std::uint64_t key_in_partition(std::uint64_t key, std::int32_t partition) {
  return key == 0 ? 0 : key + static_cast<std::uint64_t>(partition);
}

}  // namespace outbox::readback
