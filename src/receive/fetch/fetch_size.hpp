// How many bytes a subscription asks a broker for, so that one fetch of all its brokers takes about its allowance of memory. No server
// header.
//
// Kafka counts compressed bytes, and 1 MB of zstd can be gigabytes. So a subscription begins with the smallest size, which brings
// a single batch, and asks for more only when it has seen what that much unpacks to.
#pragma once

#include <algorithm>
#include <cstddef>

namespace outbox::consume {

class FetchSize {
 public:
  static constexpr std::size_t smallest = 1000;  // librdkafka's limit
  static constexpr std::size_t largest = 1'000'000;

  [[nodiscard]] std::size_t bytes() const { return bytes_; }

  // A fetch has taken so much memory. `full`: Kafka had more.
  void note(std::size_t memory, bool full) {
    most_memory_ = std::max(most_memory_, memory);
    if (full) full_fetches_++;
  }

  // Fetch after fetch has had no record: aborted transactions, or batches that compaction has emptied. Nothing is learned from them, and
  // at the smallest size they would take for ever. True: bytes() has changed.
  bool pass_gap() {
    constexpr std::size_t for_gaps = 64'000;
    if (2 * bytes_ > for_gaps) return false;
    *this = {};
    bytes_ = for_gaps;
    return true;
  }

  // True: bytes() has changed. That costs new connections, so it takes a factor of two at least.
  bool fit(std::size_t allowance) {
    constexpr int enough_fetches = 8;
    if (most_memory_ == 0) return false;
    // An answer ends with the last batch that fits, so it may have been half empty.
    const std::size_t fitting = std::clamp(bytes_ * allowance / (2 * most_memory_), smallest, largest);
    const bool shrinks = most_memory_ > allowance && fitting < bytes_;
    const bool grows = full_fetches_ >= enough_fetches && fitting >= 2 * bytes_;
    if (shrinks || grows) {
      most_memory_ = 0;
      bytes_ = fitting;
      full_fetches_ = 0;
    }
    return shrinks || grows;
  }

 private:
  std::size_t bytes_ = smallest;
  std::size_t most_memory_ = 0;  // of one fetch
  int full_fetches_ = 0;
};

}  // namespace outbox::consume
