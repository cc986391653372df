// How much room the slow rows of a source take on the relay (outstanding.hpp), and which topics take it. No server calls.
// Owner: Outstanding.
//
// There are two limits: outbox.source_parked_limit for the disk, and a million rows for the memory of the process. At
// either one, the topics with a large share stay at the source. A healthy topic with a few dead letters goes on.
#pragma once

#include <algorithm>
#include <cstdint>
#include <unordered_map>

namespace outbox::relay {

struct Limits {
  std::size_t bytes = 0;            // for each source; 0: none
  std::size_t rows_of_process = 0;  // the slow rows of all its sources
};

class Room {
 public:
  struct Share {
    std::size_t rows = 0;
    std::size_t bytes = 0;
  };

  // `topic` is a hash of its name.
  void add(std::uint64_t topic, Share more) {
    for (Share* share : {&total_, &by_topic_[topic]}) *share = {share->rows + more.rows, share->bytes + more.bytes};
  }
  void remove(std::uint64_t topic, Share less) {
    for (Share* share : {&total_, &by_topic_[topic]}) *share = {share->rows - less.rows, share->bytes - less.bytes};
    if (by_topic_[topic].rows == 0) by_topic_.erase(topic);
  }

  [[nodiscard]] bool is_taken_by(std::uint64_t topic, const Limits& limits) const { return takes(topic, limits, 1); }
  // A held topic waits until a tenth is free, since each release makes the source read its rows again.
  [[nodiscard]] bool is_still_taken_by(std::uint64_t topic, const Limits& limits) const {
    return takes(topic, limits, 0.9);
  }
  // Each further topic that fails brings some rows before it is held. This bounds them all: no topic is fetched then.
  [[nodiscard]] bool is_exhausted(const Limits& limits) const {
    constexpr std::size_t some_chunks = 32UL * 1024 * 1024;
    return has_rows_for(limits, 1.25) || (limits.bytes > 0 && total_.bytes >= limits.bytes * 3 / 2 + some_chunks);
  }
  // How many bytes may be on their way to Kafka. They may all turn out to be parked.
  [[nodiscard]] std::size_t bytes_on_their_way(const Limits& limits) const {
    constexpr std::size_t most = 256UL * 1024 * 1024;
    constexpr std::size_t one_chunk = 4'000'000;
    if (limits.bytes == 0) return most;
    return std::clamp<std::size_t>(limits.bytes / 4, 1, has_bytes_for(limits, 1) ? one_chunk : most);
  }

 private:
  [[nodiscard]] bool has_bytes_for(const Limits& limits, double part) const {
    return limits.bytes > 0 && static_cast<double>(total_.bytes) >= part * static_cast<double>(limits.bytes);
  }
  // A million rows are about 100 MB. A source that has few of them goes on all the same.
  [[nodiscard]] bool has_rows_for(const Limits& limits, double part) const {
    return total_.rows >= 1'000 && static_cast<double>(limits.rows_of_process) >= part * 1'000'000;
  }
  // A share is large from 1/256 of the total on. Among more topics than that, the average is, so there is always one.
  [[nodiscard]] bool takes(std::uint64_t topic, const Limits& limits, double part) const {
    const auto found = by_topic_.find(topic);
    if (found == by_topic_.end()) return false;
    const std::size_t shares = std::max<std::size_t>(by_topic_.size(), 256);
    return (has_bytes_for(limits, part) && found->second.bytes * shares >= total_.bytes) ||
           (has_rows_for(limits, part) && found->second.rows * shares >= total_.rows);
  }

  Share total_;
  std::unordered_map<std::uint64_t, Share> by_topic_;
};

}  // namespace outbox::relay
