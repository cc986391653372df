#include "operate/check/fit.hpp"

#include <algorithm>
#include <cmath>

namespace outbox::check {

namespace {

bool is_in_place(kafka::Partitioner partitioner, const Placement& placement, std::int32_t partitions) {
  return placement.second < partitions &&
         kafka::partition_of(partitioner, placement.first, partitions) == placement.second;
}

// The number of partitions that explains the most placements. Of several it is the largest.
std::int32_t likeliest_count(kafka::Partitioner partitioner, const std::vector<Placement>& placements,
                             std::int32_t partitions) {
  constexpr std::int32_t largest_earlier = 1024;  // bounds the time
  std::int32_t best = partitions;
  std::size_t most = count_in_place(partitioner, placements, partitions);
  for (std::int32_t count = std::min(partitions - 1, largest_earlier); count > 0 && most < placements.size(); count--) {
    const std::size_t in_place = count_in_place(partitioner, placements, count);
    if (in_place <= most) continue;
    most = in_place;
    best = count;
  }
  return best;
}

double bits_of(const Fit& fit, const std::vector<Placement>& placements, std::int32_t partitions) {
  double bits = 0;
  for (const std::int32_t count : fit.counts)
    if (count != partitions) bits -= std::log2(partitions);
  for (const Placement& placement : placements) {
    double chance = 0;
    bool fits = false;
    for (const std::int32_t count : fit.counts) {
      if (placement.second < count) chance += 1.0 / count;
      fits = fits || is_in_place(fit.partitioner, placement, count);
    }
    bits -= std::log2(fits ? std::min(chance, 1.0) : static_cast<double>(placements.size()));
  }
  return bits;
}

}  // namespace

std::size_t count_in_place(kafka::Partitioner partitioner, const std::vector<Placement>& placements,
                           std::int32_t partitions) {
  return static_cast<std::size_t>(std::ranges::count_if(
      placements, [&](const Placement& placement) { return is_in_place(partitioner, placement, partitions); }));
}

Fit fit_of(kafka::Partitioner partitioner, const std::vector<Placement>& placements, std::int32_t partitions) {
  constexpr std::size_t most_counts = 3;
  Fit fit{partitioner};
  std::vector<Placement> left = placements;
  while (!fit.explains_most && fit.counts.size() < most_counts) {
    const std::int32_t count = likeliest_count(partitioner, left, partitions);
    const std::size_t explained =
        std::erase_if(left, [&](const Placement& placement) { return is_in_place(partitioner, placement, count); });
    if (explained == 0) break;
    fit.counts.push_back(count);
    fit.explained += explained;
    fit.explains_most = left.size() * 10 <= placements.size();
  }
  fit.bits = bits_of(fit, placements, partitions);
  return fit;
}

}  // namespace outbox::check
