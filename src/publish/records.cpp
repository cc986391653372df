// Gets the outcome of a record, hands it on, and lets those go that have waited for it.
#include "publish/records.hpp"

#include <algorithm>
#include <iterator>
#include <unordered_set>
#include <utility>

#include "publish/reason.hpp"

namespace outbox::publish {

void Records::untake(SlotId id) {
  leave_key(id);
  slots_.release(id);
}

void Records::keep_waiting(SlotId id) {
  Topic& topic = *slots_[id].topic;
  topic.line.waiting.push_back(id);
  topics_.mark_busy(topic);
}

void Records::set_aside(SlotId id) {
  Topic& topic = *slots_[id].topic;
  topic.line.aside.add(id, slots_[id].record);
  topics_.mark_busy(topic);
}

void Records::return_aside(Topic& topic) {
  Line& line = topic.line;
  std::vector<SlotId> all = line.aside.take();
  std::ranges::copy(std::exchange(line.freed, {}), std::back_inserter(all));  // these may be older
  sort(all);
  std::unordered_set<std::string_view> keys;
  std::vector<SlotId> others;
  for (const SlotId id : all) {
    Slot& slot = slots_[id];
    const bool is_first = !slot.record.key || keys.insert(*slot.record.key).second;
    slot.stood_aside = is_first && topic.limits.verdicts.doubt(slot.record);
    if (slot.stood_aside)
      line.freed.push_back(id);
    else
      others.push_back(id);
  }
  line.waiting.insert(line.waiting.begin(), others.begin(), others.end());
}

bool Records::owns_key(SlotId id) {
  const Slot& slot = slots_[id];
  return !slot.record.key || slot.topic->keys.strict.enter(*slot.record.key, id, slots_);
}

void Records::first_reported(SlotId id, bool acknowledged) {
  const std::int32_t partition = std::exchange(slots_[id].first_of, -1);
  if (partition < 0) return;
  Topic& topic = *slots_[id].topic;
  const auto line = topic.sent.partitions.first_reported(partition, topic.sent.last_route, acknowledged);
  auto& freed = topic.line.freed;
  freed.insert(freed.begin(), line.begin(), line.end());  // what is there of this partition is younger
  topics_.mark_busy(topic);
}

void Records::send_again(SlotId id) {
  Slot& slot = slots_[id];
  Topic& topic = *slot.topic;
  slot.where = Slot::Where::waiting;
  if (!slot.trailing && slot.record.key && !topic.policy->strict) {
    slot.trailing = true;  // later ones of its key may pass it from now on
    topic.keys.trails.failed(*slot.record.key);
  }
  topic.line.failed.push_back(id);
  topic.state = Topic::State::draining;
  topics_.mark_busy(topic);
}

void Records::return_failed(Topic& topic) {
  Line& line = topic.line;
  sort(line.failed);
  line.waiting.insert(line.waiting.begin(), line.failed.begin(), line.failed.end());
  line.failed.clear();
}

void Records::collect_waiting(Topic& topic) {
  Line& line = topic.line;
  if (topic.keys.strict.empty() && line.freed.empty() && line.aside.empty()) return;
  std::ranges::copy(line.aside.take(), std::back_inserter(line.waiting));
  std::ranges::copy(std::exchange(line.freed, {}), std::back_inserter(line.waiting));
  std::ranges::copy(topic.keys.strict.disband(slots_), std::back_inserter(line.waiting));
  sort(line.waiting);
}

void Records::finish(SlotId id, Outcome&& outcome) {
  const Slot& slot = slots_[id];
  if (slot.trailing) outcome.overtaken_by = slot.topic->keys.trails.ended(*slot.record.key, outcome.ticket);
  outcome.repeats = slot.record.again || slot.sends == 0 ? slot.sends : slot.sends - 1;
  ready_.push_back(std::move(outcome));
  leave_key(id);
  slots_.release(id);
}

void Records::refuse(SlotId id, const Refusal& refusal) {
  Topic& topic = *slots_[id].topic;
  const Record& record = slots_[id].record;
  if (topic.keys.blocked.behind(record)) return put_behind(id);
  if (topic.policy->block_key) block_key(topic, record);
  finish(id, {record.ticket, Outcome::Kind::refused, -1, -1, refusal.error_code, 0, scrub_(refusal.reason)});
}

void Records::put_behind(SlotId id) {
  const Slot& slot = slots_[id];
  finish(id, {slot.record.ticket, Outcome::Kind::behind, -1, -1, 0, 0, scrub_(behind_reason(slot.topic->name))});
}

void Records::block_key(Topic& topic, const Record& record) {
  if (!record.key) return;
  topic.keys.blocked.block(*record.key, record.ticket);
  if (!std::exchange(topic.keys.blocking, true)) blocking_.push_back(&topic);
}

// The next one in line may go.
void Records::leave_key(SlotId id) {
  const Slot& slot = slots_[id];
  Topic& topic = *slot.topic;
  if (topic.keys.strict.empty() || !slot.record.key) return;
  const auto next = topic.keys.strict.leave(*slot.record.key, id, slots_);
  if (!next) return;
  topic.line.freed.push_back(*next);
  topics_.mark_busy(topic);
}

// From here on the caller itself keeps later records of a blocked key back.
void Records::hand_over(std::vector<Outcome>& outcomes) {
  if (outcomes.empty()) {
    outcomes.swap(ready_);
  } else {
    outcomes.insert(outcomes.end(), std::move_iterator(ready_.begin()), std::move_iterator(ready_.end()));
    ready_.clear();
  }
  std::erase_if(blocking_, [this](Topic* topic) {
    topic->keys.blocked.handed_over(newest_ticket_);
    if (topic->has_nothing()) topic->keys.blocked.clear();
    topic->keys.blocking = topic->keys.blocked.size() > 0;
    return !topic->keys.blocking;
  });
  const auto has_too_many = [](const Topic* topic) { return topic->keys.blocked.size() >= topic->keys.prune_at; };
  if (std::ranges::any_of(blocking_, has_too_many)) forget_blocked_keys();
}

// Those that no record here is behind.
void Records::forget_blocked_keys() {
  constexpr std::size_t many = 1000;
  std::uint64_t oldest = newest_ticket_ + 1;
  for (SlotId id = 0; id < slots_.size(); ++id) {
    const Slot& slot = slots_[id];
    if (slot.where != Slot::Where::free) oldest = std::min(oldest, slot.record.ticket);
  }
  for (Topic* topic : blocking_) {
    topic->keys.blocked.forget_before(oldest);
    topic->keys.prune_at = std::max(many, 2 * topic->keys.blocked.size());
  }
}

void Records::give_back_memory() {
  if (slots_.used() == 0) slots_ = {};
  if (ready_.empty()) ready_ = std::vector<Outcome>();
}

}  // namespace outbox::publish
