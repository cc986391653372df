#include "send/publish/order.hpp"

#include <algorithm>
#include <utility>

namespace outbox::publish {

void Trails::failed(std::string_view key) {
  auto found = trails_.find(key);
  if (found == trails_.end()) found = trails_.emplace(key, Trail{}).first;
  ++found->second.open;
}

void Trails::acknowledged(std::string_view key, std::uint64_t ticket) {
  const auto found = trails_.find(key);
  if (found == trails_.end()) return;
  auto& tickets = found->second.acknowledged;
  tickets.insert(std::ranges::upper_bound(tickets, ticket), ticket);  // nearly always at the end
}

std::uint32_t Trails::ended(std::string_view key, std::uint64_t ticket) {
  const auto found = trails_.find(key);
  if (found == trails_.end()) return 0;
  const auto& tickets = found->second.acknowledged;
  const auto later = static_cast<std::uint32_t>(tickets.end() - std::ranges::upper_bound(tickets, ticket));
  if (--found->second.open == 0) trails_.erase(found);
  return later;
}

void BlockedKeys::block(std::string_view key, std::uint64_t ticket) {
  // A refused record that came after the caller knew of an earlier one begins anew.
  const auto found = keys_.find(key);
  if (found == keys_.end()) {
    keys_.emplace(key, Range{ticket});
  } else {
    found->second.after = ticket > found->second.upto ? ticket : std::min(found->second.after, ticket);
    found->second.upto = std::numeric_limits<std::uint64_t>::max();
  }
  unknown_.emplace_back(key);
}

bool BlockedKeys::is_behind(std::string_view key, std::uint64_t ticket) const {
  const auto found = keys_.find(key);
  return found != keys_.end() && ticket > found->second.after && ticket <= found->second.upto;
}

void BlockedKeys::handed_over(std::uint64_t last) {
  for (const auto& key : std::exchange(unknown_, {})) {
    const auto found = keys_.find(key);
    if (found != keys_.end()) found->second.upto = last;
  }
}

void BlockedKeys::forget_before(std::uint64_t oldest) {
  std::erase_if(keys_, [oldest](const auto& entry) { return entry.second.upto < oldest; });
}

void BlockedKeys::clear() {
  keys_.clear();
  unknown_.clear();
}

bool StrictKeys::enter(std::string_view key, SlotId id, Slots& slots) {
  auto found = queues_.find(key);
  if (found == queues_.end()) found = queues_.emplace(key, Queue{}).first;
  Queue& queue = found->second;
  if (queue.owner == nobody) queue.owner = id;
  if (queue.owner == id) return true;
  slots[id].next = nobody;
  if (queue.first == nobody)
    queue.first = id;
  else
    slots[queue.last].next = id;
  queue.last = id;
  return false;
}

std::optional<SlotId> StrictKeys::leave(std::string_view key, SlotId id, Slots& slots) {
  const auto found = queues_.find(key);
  if (found == queues_.end() || found->second.owner != id) return std::nullopt;
  Queue& queue = found->second;
  if (queue.first == nobody) {
    queues_.erase(found);
    return std::nullopt;
  }
  queue.owner = std::exchange(queue.first, slots[queue.first].next);
  return queue.owner;
}

std::vector<SlotId> StrictKeys::disband(Slots& slots) {
  std::vector<SlotId> all;
  for (const auto& [key, queue] : queues_)
    for (SlotId id = queue.first; id != nobody; id = slots[id].next) all.push_back(id);
  queues_.clear();
  return all;
}

}  // namespace outbox::publish
