// The max.message.bytes of a topic whose limits cannot be read: it lies between the batches that Kafka has taken and refused.
//
// Only the groups of a search try a size, as they are awaited. Elsewhere a short batch would pass a full one that is refused.
#pragma once

#include <algorithm>
#include <bit>
#include <cstdint>
#include <numeric>
#include <optional>

namespace outbox::publish {

class SizeGuess {
 public:
  // Where two verdicts disagree, the limit has changed.
  void refused(std::int64_t bytes) {
    refused_ = std::min(refused_, bytes);
    if (taken_ >= bytes) taken_ = 0;
  }
  void taken(std::int64_t bytes) {
    taken_ = std::max(taken_, bytes);
    if (refused_ <= bytes) refused_ = INT64_MAX;
  }

  [[nodiscard]] std::int64_t to_try() const {
    return power_of_two(refused_) <= taken_ ? taken_ : std::midpoint(taken_, refused_);
  }
  // A power of two, so that topics share their producers. None while it may be far below the limit.
  [[nodiscard]] std::optional<std::int64_t> safe() const {
    return taken_ >= std::max(refused_ / 2, least) ? std::optional(power_of_two(taken_)) : std::nullopt;
  }

 private:
  // Below this each record would go alone, and a record that is refused alone stops none behind it.
  static constexpr std::int64_t least = 2048;

  static std::int64_t power_of_two(std::int64_t bytes) {
    return static_cast<std::int64_t>(std::bit_floor(static_cast<std::uint64_t>(bytes)));
  }

  std::int64_t taken_ = 0;
  std::int64_t refused_ = INT64_MAX;
};

}  // namespace outbox::publish
