#include "publish/topic.hpp"

#include <algorithm>

namespace outbox::publish {

void Hold::looked(Clock::time_point now) {
  constexpr std::uint32_t doublings = 2;
  constexpr std::chrono::seconds longest{5};
  next_look = now + (looks > doublings ? longest : std::chrono::seconds(1U << looks));
  ++looks;
}

bool Hold::wanted(Clock::time_point now) const {
  constexpr std::chrono::minutes patience{10};  // twice the longest pause between two rounds of retries
  return now - last_given < patience;
}

Topic::Topic(Topic& topic, std::int32_t stuck)
    : name(topic.name), whole(&topic), partition(stuck), policy(topic.policy), limits(topic.limits) {
  limits.wanted = limits.asked = false;
}

bool Topic::may_send(Route route) const {
  if (state != State::open) return false;
  if (route != sent.last_route && sent.in_flight > 0) return false;  // two producers do not keep an order between them
  if ((line.search && !line.gathers()) || failing_since || hold || proving || sent.unplaced) return sent.in_flight == 0;
  return sent.acknowledged || sent.in_flight < unproven_window;
}

Route Topic::route(const Slot& slot) const {
  if (hold && hold->source == Hold::Source::silence) return Route::apart;
  return hold || slot.suspect || limits.verdicts.doubt(slot.record) ? Route::alone : limits.route;
}

// Where there is one partition people see the order of all keys, so only a record that Kafka will hardly take is passed. A strict
// topic has its own lines for keys.
bool Topic::sets_aside(const Slot& slot) const {
  if (line.aside.has_key_of(slot.record)) return true;
  if (!limits.verdicts.doubt(slot.record) || slot.stood_aside || policy->strict) return false;
  return sent.partitions.count() > 1 || limits.verdicts.lacks_key(slot.record);
}

void TopicLookup::back_off(Clock::time_point now) {
  constexpr std::chrono::milliseconds first{50};
  constexpr std::uint32_t doublings = 4;
  next_try = now + first * (1U << std::min(tries, doublings));
  ++tries;
}

std::optional<Clock::time_point> Topic::deadline() const {
  switch (state) {
    case State::looking_up:
      return lookup.next_try;
    case State::reading_limits:
      return limits.deadline;
    default:
      return std::nullopt;
  }
}

Topic& Topics::get(std::string_view name) {
  if (last_ != nullptr && last_->name == name) return *last_;
  auto found = topics_.find(name);
  if (found == topics_.end()) {
    auto topic = std::make_unique<Topic>(std::string(name));
    const std::string_view key = topic->name;
    found = topics_.emplace(key, std::move(topic)).first;
  }
  last_ = found->second.get();
  return *last_;
}

Topic* Topics::find(std::string_view name) {
  const auto found = topics_.find(name);
  return found == topics_.end() ? nullptr : found->second.get();
}

Topic& Topics::of(const Record& record) {
  Topic& topic = get(record.topic);
  if (stuck_.empty()) return topic;
  const Partitions& all = topic.sent.partitions;
  if (!record.key && (!all.any_stuck() || all.not_stuck(record.ticket) >= 0)) return topic;
  const std::int32_t partition = record.key ? all.of_key(*record.key) : -1;
  for (auto& part : stuck_)
    if (part->whole == &topic && (part->partition == partition || !record.key)) return *part;
  return topic;
}

Topic& Topics::stuck(Topic& topic, std::int32_t partition) {
  for (auto& part : stuck_)
    if (part->whole == &topic && part->partition == partition) return *part;
  return *stuck_.emplace_back(std::make_unique<Topic>(topic, partition));
}

void Topics::rejoin_partitions(Clock::time_point now) {
  std::erase_if(stuck_, [now](const auto& part) {
    const bool held = part->hold && (part->hold->listed || part->hold->wanted(now));
    if (held || part->busy || part->keys.blocking || !part->has_nothing()) return false;
    part->whole->sent.partitions.set_stuck(part->partition, false);
    return true;
  });
}

std::size_t Topics::in_flight(std::span<const Route> routes) const {
  std::size_t count = 0;
  const auto add = [&](const Topic& topic) {
    if (std::ranges::find(routes, topic.sent.last_route) != routes.end()) count += topic.sent.in_flight;
  };
  for (const auto& [name, topic] : topics_) add(*topic);
  for (const auto& part : stuck_) add(*part);
  return count;
}

}  // namespace outbox::publish
