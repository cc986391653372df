// What a row or a record says about its key. A comparison sorts these by key, and then judges each key alone. No server header.
#pragma once

#include <array>
#include <cstdint>
#include <tuple>

namespace outbox::compare {

using KeyHash = std::array<std::uint64_t, 2>;

// Which database has written a record.
enum class Origin : std::uint8_t { unknown, own, other };

struct KeyState {
  // later_message is only a captured table's, and former_key only a mirror's.
  enum class Of : std::uint8_t { row, record, tombstone, later_message, former_key };

  KeyHash key{};
  std::uint32_t place = 0;  // the OID of a row's table, or the partition of a record
  Of of = Of::row;
  Origin origin = Origin::unknown;
  std::int64_t offset = 0;
  std::int64_t timestamp_ms = 0;
  std::uint64_t digest = 0;
  std::int64_t key_at = 0;  // in the KeyFile

  bool operator<(const KeyState& other) const {
    return std::tie(key, place, offset) < std::tie(other.key, other.place, other.offset);
  }
};

}  // namespace outbox::compare
