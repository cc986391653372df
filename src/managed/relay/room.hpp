// How much room the slow rows of a source take on the relay (outstanding.hpp), and which topics take it. No server calls.
// Owner: Outstanding.
//
// There are two limits: outbox.source_parked_limit for the disk, and a million rows for the memory of the process. At
// either one, the topics with the largest shares stay at the source. A topic with a small share stays there only if
// that grows, which is when its rows keep turning out slow and none is published. So a healthy topic goes on beside its
// dead letters.
#pragma once

#include <algorithm>
#include <cstdint>
#include <optional>
#include <unordered_map>
#include <utility>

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

  // `topic` is a hash of its name. A dead letter that an earlier relay has made says nothing about the topic's present.
  void add(std::uint64_t topic, Share more, bool is_growth = true) {
    Topic& its = by_topic_[topic];
    for (Share* share : {&total_, &its.share}) *share = {share->rows + more.rows, share->bytes + more.bytes};
    if (std::exchange(its.period, period_) != period_) its.growth = {};
    if (is_growth) its.growth = {its.growth.rows + more.rows, its.growth.bytes + more.bytes};
    largest_.reset();
  }
  void remove(std::uint64_t topic, Share less) {
    Topic& its = by_topic_[topic];
    for (Share* share : {&total_, &its.share}) *share = {share->rows - less.rows, share->bytes - less.bytes};
    its.growth = {std::min(its.growth.rows, its.share.rows), std::min(its.growth.bytes, its.share.bytes)};
    if (its.share.rows == 0) by_topic_.erase(topic);
    largest_.reset();
  }
  void note_published(std::uint64_t topic) {
    if (const auto found = by_topic_.find(topic); found != by_topic_.end()) found->second.growth = {};
  }
  // Before more rows are fetched: what has grown while there was room does not count.
  void forget_growth_unless_full(const Limits& limits) {
    if (!has_bytes_for(limits, nearly) && !has_rows_for(limits, nearly)) period_++;
  }

  [[nodiscard]] bool is_taken_by(std::uint64_t topic, const Limits& limits) const { return takes(topic, limits, 1); }
  // A held topic waits until a tenth is free, since each release makes the source read its rows again.
  [[nodiscard]] bool is_still_taken_by(std::uint64_t topic, const Limits& limits) const {
    return takes(topic, limits, nearly);
  }
  // Whether rows that can wait at the source as well should go back there.
  [[nodiscard]] bool is_wanted(const Limits& limits) const {
    return has_bytes_for(limits, 0.1) || has_rows_for(limits, 0.1);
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
  static constexpr double nearly = 0.9;
  struct Topic {
    Share share;
    Share growth;              // since the topic's last row that was published
    std::uint64_t period = 0;  // of the growth
  };

  [[nodiscard]] bool has_bytes_for(const Limits& limits, double part) const {
    return limits.bytes > 0 && static_cast<double>(total_.bytes) >= part * static_cast<double>(limits.bytes);
  }
  // A million rows are about 100 MB. A source that has few of them goes on all the same.
  [[nodiscard]] bool has_rows_for(const Limits& limits, double part) const {
    return total_.rows >= 1'000 && static_cast<double>(limits.rows_of_process) >= part * 1'000'000;
  }
  [[nodiscard]] bool takes(std::uint64_t topic, const Limits& limits, double part) const {
    const auto found = by_topic_.find(topic);
    if (found == by_topic_.end()) return false;
    const auto takes_too_many = [&](auto unit) { return is_large(found->second, unit) || grows(found->second, unit); };
    return (has_bytes_for(limits, part) && takes_too_many(&Share::bytes)) ||
           (has_rows_for(limits, part) && takes_too_many(&Share::rows));
  }
  // The second condition is for many equal topics, so that there is always one.
  [[nodiscard]] bool is_large(const Topic& topic, std::size_t Share::*unit) const {
    return topic.share.*unit * 16 >= total_.*unit || topic.share.*unit * 2 >= largest().*unit;
  }
  // A held topic cannot show that it works, so a few dead letters in a row must not be enough, however large they are.
  [[nodiscard]] bool grows(const Topic& topic, std::size_t Share::*unit) const {
    const std::size_t shares = std::max<std::size_t>(by_topic_.size(), 256);
    return topic.period == period_ && topic.growth.rows >= 8 && topic.growth.*unit * shares >= total_.*unit;
  }
  [[nodiscard]] Share largest() const {
    if (largest_) return *largest_;
    Share most;
    for (const auto& [hash, topic] : by_topic_)
      most = {std::max(most.rows, topic.share.rows), std::max(most.bytes, topic.share.bytes)};
    return largest_.emplace(most);
  }

  Share total_;
  std::unordered_map<std::uint64_t, Topic> by_topic_;
  std::uint64_t period_ = 0;
  mutable std::optional<Share> largest_;  // none: a share has changed
};

}  // namespace outbox::relay
