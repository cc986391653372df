// Keeps the order of keys that have moved, because their topic has got more partitions. No server calls.
//
// Such a key has older records in one partition and newer ones in another. With a backlog, the newer ones may be fetched first. So until
// all producers have learnt of the change, the partitions are merged by their timestamps, and each must show its next record before any
// goes on. That is slower, and ends when all partitions have passed that time.
//
// A subscription that reads the history of a topic has not seen its partitions being added. But they have the highest numbers, so it
// merges up to the first record of the highest partition that has any. In a topic that has never changed, that mostly ends with the first
// fetch of each partition.
#pragma once

#include <deque>
#include <functional>
#include <map>
#include <optional>
#include <vector>

#include "base/kafka/fetcher.hpp"

namespace outbox::consume {

// For each record, its rank and its present place.
using Ranks = std::vector<std::pair<std::int64_t, std::size_t>>;
// Records of equal rank keep their order.
void sort_by_ranks(std::deque<kafka::Record>& records, Ranks ranks);

// Owner: a feed.
class Merge {
 public:
  // Whether Kafka has records of a partition that the feed has not got.
  using IsBehind = std::function<bool(std::int32_t)>;

  // `added_ms`: when the last partitions were added, in Unix time; 0: that is not known. None: the keys need no order.
  explicit Merge(std::optional<std::int64_t> added_ms);

  // With the offset of its next record, and that of its end.
  void add(std::int32_t partition, std::int64_t next, std::int64_t end);
  [[nodiscard]] bool is_on() const;
  // Sorts the records, and returns how many of them no record that is still in Kafka can precede.
  std::size_t sort(std::deque<kafka::Record>& records, const IsBehind& is_behind, std::int64_t now_ms);

 private:
  bool keeps_order_;
  std::int64_t until_ms_;
  std::int32_t highest_ = -1;  // that has any record
  bool awaits_first_ = false;  // Its first record has not come yet.
  std::map<std::int32_t, bool> has_passed_;
};

}  // namespace outbox::consume
