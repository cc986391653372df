// Gets all states of one key of a mirror, and tells which record is the newest. No server header.
//
// The records of one Kafka key in one partition are a *stream*, and their offsets give their order. A row has several streams after its
// Kafka key has changed its form, or partitions were added. Between partitions only the time tells, and a tie is not guessed. A tombstone
// with a former key ends its stream without deleting the row.
#pragma once

#include <compare>
#include <functional>
#include <optional>
#include <vector>

#include "table/compare/key_state.hpp"

namespace outbox::compare {

struct MirrorState : KeyState {
  std::uint64_t columns = 0;    // a bit for each column that a record has; beyond 64 they share bits
  std::uint64_t version = 0;    // if `has_version`, and its type is passed by value
  std::uint32_t kafka_key = 0;  // a hash
  bool has_version = false;
  bool is_ahead = false;  // the mirror has not consumed the record yet
  bool is_readable = true;
  bool has_row_key = true;  // false: only its Kafka key is known
  bool is_in_former_partition = false;

  bool operator<(const MirrorState& other) const {
    return std::tie(key, place, kafka_key, offset) < std::tie(other.key, other.place, other.kafka_key, other.offset);
  }
};

class History {
 public:
  // It is called for two states that have a version.
  using CompareVersions = std::function<int(const MirrorState&, const MirrorState&)>;
  explicit History(const CompareVersions& compare) : compare_versions_(&compare) {}

  // In the order of MirrorState.
  void add(const MirrorState& state);
  // After the last add().
  void end();
  // After end(). Debezium sends no tombstones for a TRUNCATE, so the records before that event say nothing.
  void forget_before(const MirrorState& truncate);

  std::optional<MirrorState> row;
  // The newest record is the last. Before it stand the earlier ones of its stream that have columns which the later ones lack.
  std::vector<MirrorState> records;
  bool is_ahead = false;  // the mirror has yet to consume a record of the key
  bool is_tied = false;   // another stream ends differently, at the same time

 private:
  [[nodiscard]] int compare_versions(const MirrorState& one, const MirrorState& other) const;
  [[nodiscard]] std::strong_ordering order_of_streams(const MirrorState& one, const MirrorState& other) const;

  const CompareVersions* compare_versions_;
  std::vector<MirrorState> stream_;
};

}  // namespace outbox::compare
