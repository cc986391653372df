#include "publish/partitions.hpp"

#include <algorithm>
#include <utility>

namespace outbox::publish {

namespace {

thread_local Placed placed;

// librdkafka's own threads call it, too, for records that had to wait for the topic's partitions.
std::int32_t choose(const rd_kafka_topic_t* topic, const void* key, std::size_t size, std::int32_t count,
                    void* topic_opaque, void* record_opaque) {
  placed = {rd_kafka_msg_partitioner_murmur2_random(topic, key, size, count, topic_opaque, record_opaque), count};
  return placed.partition;
}

std::int32_t partition_of(std::string_view key, std::int32_t count) {
  return rd_kafka_msg_partitioner_murmur2(nullptr, key.data(), key.size(), count, nullptr, nullptr);
}

}  // namespace

void choose_partitions(rd_kafka_conf_t* conf) {
  rd_kafka_topic_conf_set_partitioner_cb(rd_kafka_conf_get_default_topic_conf(conf), choose);
}

Placed take_placed() { return std::exchange(placed, {}); }

Partitions::Partition& Partitions::at(std::int32_t partition) {
  const auto index = static_cast<std::size_t>(partition);
  if (index >= partitions_.size()) partitions_.resize(index + 1);
  return partitions_[index];
}

Partitions::Partition& Partitions::of(const std::optional<std::string_view>& key, std::int32_t count) {
  return at(key ? partition_of(*key, count) : 0);
}

std::int32_t Partitions::of_key(std::string_view key) const { return count_ > 0 ? partition_of(key, count_) : -1; }

std::int32_t Partitions::leader(std::int32_t partition) const {
  const auto index = static_cast<std::size_t>(partition);
  return index < partitions_.size() ? partitions_[index].leader : -1;
}

void Partitions::leader_is(std::int32_t partition, std::int32_t broker) {
  if (partition >= 0) at(partition).leader = broker;
}

void Partitions::set_stuck(std::int32_t partition, bool stuck) {
  if (std::exchange(at(partition).stuck, stuck) != stuck) stuck_ += stuck ? 1 : -1;
}

std::int32_t Partitions::not_stuck(std::uint64_t ticket) const {
  constexpr std::uint64_t turn = 1000;
  const std::int32_t free = count() - stuck_;
  if (free == 0) return -1;
  auto skip = static_cast<std::int32_t>(ticket / turn % static_cast<std::uint64_t>(free));
  std::int32_t partition = 0;
  const auto is_stuck = [&] {
    const auto index = static_cast<std::size_t>(partition);
    return index < partitions_.size() && partitions_[index].stuck;
  };
  while (is_stuck() || skip-- > 0) ++partition;
  return partition;
}

bool Partitions::waits(const std::optional<std::string_view>& key, Route route, SlotId id) {
  if (firsts_ == 0) return false;
  // Where partitions were added, earlier ones of the key may still stand in the line of the partition that it had.
  for (const std::int32_t count : {count_before_, count_}) {
    if (count == 0 || (!key && count > 1)) continue;
    Partition& its = of(key, count);
    if (its.first_by(route) != First::sent) continue;
    its.line.push_back(id);
    return true;
  }
  return false;
}

void Partitions::count_is(std::int32_t count) {
  if (count > 0 && count != count_) count_before_ = std::exchange(count_, count);
}

std::int32_t Partitions::sent(const Placed& placed, Route route, Clock::time_point busy_since) {
  if (placed.partition < 0) return -1;
  count_is(placed.count);
  Partition& its = at(placed.partition);
  First& first = its.first_by(route);
  if (first == First::sent || (first == First::acknowledged && its.at + pause > busy_since)) return -1;
  first = First::sent;
  ++firsts_;
  return placed.partition;
}

std::vector<SlotId> Partitions::first_reported(std::int32_t partition, Route route, bool acknowledged) {
  Partition& its = at(partition);
  if (its.first_by(route) == First::sent) --firsts_;
  its.first_by(route) = acknowledged ? First::acknowledged : First::wanted;
  std::vector<SlotId> line = std::exchange(its.line, {});
  if (count_before_ > 0 && std::ranges::all_of(partitions_, &std::vector<SlotId>::empty, &Partition::line))
    count_before_ = 0;
  return line;
}

void Partitions::acknowledged(std::int32_t partition, Route route, std::uint64_t given_as, Clock::time_point now) {
  Partition& its = at(partition);
  its.given_as = given_as;
  its.at = now;
  First& first = its.first_by(route);
  if (first == First::wanted) first = First::acknowledged;
}

void Partitions::forget(Route route) {
  for (Partition& partition : partitions_) partition.first_by(route) = First::wanted;
}

bool Partitions::may_be_slow(std::uint64_t given_as, Clock::time_point since) const {
  return std::ranges::any_of(
      partitions_, [=](const Partition& partition) { return partition.given_as < given_as && partition.at > since; });
}

bool Partitions::has_acknowledged(std::int32_t partition, Clock::time_point since) const {
  const auto index = static_cast<std::size_t>(partition);
  return index < partitions_.size() && partitions_[index].at > since;
}

}  // namespace outbox::publish
