#include "send/publish/topic.hpp"

#include <tuple>

namespace outbox::publish {

Partition* Topic::partition_of(const Record& record) {
  if (partition_count == 0 || lacks_partition_of(record)) return nullptr;
  const auto number = record.partition_among(partition_count);
  return number ? &partitions[static_cast<std::size_t>(*number)] : nullptr;
}

Partition& Topic::partition_without_key() {
  constexpr std::uint32_t run = 500;
  const auto at = [this](std::int32_t number) -> Partition& {
    return partitions[static_cast<std::size_t>(number % partition_count)];
  };
  const auto load = [](const Partition& partition) {
    return std::tuple(partition.stuck.has_value(), !partition.has_leader || partition.checks_unanswered > 1,
                      partition.queue.size() + partition.in_flight);
  };
  // A run ends early when Kafka has caught up, so that a slow stream is spread over the partitions, too.
  const Partition& present = at(keyless_partition);
  if (keyless_left == 0 || present.stuck || (present.in_flight == 0 && present.queue.empty())) {
    const Partition* best = &at(keyless_partition + 1);
    for (std::int32_t step = 2; step <= partition_count && load(*best) != std::tuple(false, false, 0U); ++step)
      if (const Partition& other = at(keyless_partition + step); load(other) < load(*best)) best = &other;
    keyless_partition = best->number;
    keyless_left = run;
  }
  --keyless_left;
  return at(keyless_partition);
}

Topic& Topics::get(std::string_view name) {
  if (last_ != nullptr && last_->name == name) return *last_;
  auto found = topics_.find(name);
  if (found == topics_.end()) {
    auto topic = std::make_unique<Topic>(std::string(name));
    topic->policy = policy_of(name);
    const std::string_view key = topic->name;
    found = topics_.emplace(key, std::move(topic)).first;
  }
  last_ = found->second.get();
  return *last_;
}

TopicPolicy Topics::policy_of(std::string_view name) const {
  return settings_.policy ? settings_.policy(name) : TopicPolicy{};
}

void Topics::schedule(Topic& topic, Clock::time_point at) {
  if (topic.due && *topic.due <= at) return;
  if (topic.due) due_.erase({*topic.due, &topic});
  topic.due = at;
  due_.emplace(at, &topic);
}

Topic* Topics::take_due(Clock::time_point now) {
  if (due_.empty() || due_.begin()->first > now) return nullptr;
  Topic* topic = due_.begin()->second;
  due_.erase(due_.begin());
  topic->due.reset();
  return topic;
}

std::optional<Clock::time_point> Topics::next_due() const {
  return due_.empty() ? std::nullopt : std::optional(due_.begin()->first);
}

void Topics::works_again(const Topic& topic, std::optional<Trouble>& trouble) {
  if (!trouble) return;
  trouble.reset();
  working_.push_back(topic.name);
}

}  // namespace outbox::publish
