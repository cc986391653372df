#include "receive/fetch/merge.hpp"

#include <algorithm>
#include <limits>

namespace outbox::consume {

void sort_by_ranks(std::deque<kafka::Record>& records, Ranks ranks) {
  if (std::ranges::is_sorted(ranks)) return;
  std::ranges::sort(ranks);
  std::deque<kafka::Record> sorted;
  for (const auto& [rank, place] : ranks) sorted.push_back(std::move(records[place]));
  records = std::move(sorted);
}

// Kafka's clients refresh their metadata every five minutes.
Merge::Merge(std::optional<std::int64_t> added_ms)
    : keeps_order_(added_ms.has_value()), until_ms_(added_ms.value_or(0) > 0 ? *added_ms + 10 * 60'000L : 0) {}

void Merge::add(std::int32_t partition, std::int64_t next, std::int64_t end) {
  if (!keeps_order_ || !has_passed_.try_emplace(partition, false).second || end <= 0 || partition < highest_) return;
  highest_ = partition;
  awaits_first_ = next == 0;
}

bool Merge::is_on() const {
  return (until_ms_ > 0 || awaits_first_) && has_passed_.size() > 1 &&
         std::ranges::any_of(has_passed_, [](const auto& entry) { return !entry.second; });
}

// A record counts as no older than those before it, so that each partition keeps its order.
std::size_t Merge::sort(std::deque<kafka::Record>& records, const IsBehind& is_behind, std::int64_t now_ms) {
  std::map<std::int32_t, std::int64_t> first_ms;
  std::map<std::int32_t, std::int64_t> last_ms;
  Ranks order;
  for (const kafka::Record& record : records) {
    std::int64_t& time = last_ms[record.partition];
    time = std::max(time, record.timestamp_ms);
    first_ms.try_emplace(record.partition, time);
    order.emplace_back(time, order.size());
  }
  if (awaits_first_ && first_ms.contains(highest_))
    until_ms_ = std::max(until_ms_, std::min(first_ms[highest_], now_ms));
  awaits_first_ = awaits_first_ && !first_ms.contains(highest_) && is_behind(highest_);
  std::int64_t horizon = std::numeric_limits<std::int64_t>::max();
  for (auto& [partition, has_passed] : has_passed_) {
    const bool has_records = first_ms.contains(partition);
    const bool has_more = is_behind(partition);
    has_passed |= !awaits_first_ && (has_records ? first_ms[partition] >= until_ms_ : !has_more && now_ms >= until_ms_);
    if (has_more) horizon = std::min(horizon, has_records ? last_ms[partition] : has_passed ? horizon : -1);
  }
  sort_by_ranks(records, order);
  return std::ranges::count_if(order, [horizon](const auto& one) { return one.first <= horizon; });
}

}  // namespace outbox::consume
