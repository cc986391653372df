// How well a partitioner explains the partitions in which keys were found.
//
// The simple way is to compare each key's partition with the partitioner's choice. That fails twice. A topic may have gained partitions,
// and its older records then fit a smaller number. And few keys fit by chance, the more easily the more numbers are tried. So a fit may
// use up to three numbers of partitions, and counts its evidence in bits: each key that fits adds as many as make that unlikely by
// chance, and each earlier number and each key that does not fit takes away as many as it takes to name it.
#pragma once

#include <cstdint>
#include <string_view>
#include <utility>
#include <vector>

#include "base/kafka/partitioner.hpp"

namespace outbox::check {

// A key, and a partition in which it was found.
using Placement = std::pair<std::string_view, std::int32_t>;

struct Fit {
  kafka::Partitioner partitioner;
  std::vector<std::int32_t> counts{};  // the numbers of partitions that it needs
  std::size_t explained = 0;           // placements that fit one of these numbers
  bool explains_most = false;          // nine in ten: a record that somebody has sent by hand spoils nothing
  double bits = 0;

  // Chance gives such a fit once in a thousand times at most.
  [[nodiscard]] bool is_convincing() const { return explains_most && bits >= 10; }
};

// `placements` are distinct, and there is at least one.
Fit fit_of(kafka::Partitioner partitioner, const std::vector<Placement>& placements, std::int32_t partitions);
// How many of them the partitioner would put where they are, with this number of partitions.
std::size_t count_in_place(kafka::Partitioner partitioner, const std::vector<Placement>& placements,
                           std::int32_t partitions);

}  // namespace outbox::check
