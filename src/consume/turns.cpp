#include "consume/turns.hpp"

#include <algorithm>

#include "pg/error.hpp"
#include "settings.hpp"

namespace outbox::consume {

using namespace std::chrono_literals;

namespace {

std::size_t budget() { return static_cast<std::size_t>(settings::consumer_memory) * 1024; }
// The rest is for the clients, and for what malloc does not give back at once.
std::size_t for_fetches() { return budget() / 8 * 5; }
std::size_t largest_allowance() { return budget() / 16; }

}  // namespace

void Turns::remove(const Source* source) {
  queue_.remove_if([source](const Entry& entry) { return entry.subscription == source; });
}

// While it has work.
std::size_t Turns::memory_of(const Entry& entry) {
  const std::size_t seen = entry.subscription->feed().memory_of_a_fetch();
  return 2 * (seen > 0 ? seen : largest_allowance());
}

std::size_t Turns::memory_in_use() const {
  std::size_t sum = 0;
  for (const Entry& entry : queue_) sum += entry.subscription->feed().has_work() ? memory_of(entry) : 0;
  return sum;
}

void Turns::send_to_back(Place place) {
  place->subscription->end_fetching();
  queue_.splice(queue_.end(), queue_, place);
}

// On a slow link the first fetch takes longer than a second, and must not be in vain.
Turns::Place Turns::whose_time_is_up() {
  return std::ranges::find_if(queue_, [now = Clock::now()](const Entry& entry) {
    const bool has_had_batch = entry.last_batch_at > entry.fetching_since;
    return entry.subscription->feed().has_work() && now > entry.fetching_since + (has_had_batch ? 1s : 30s);
  });
}

void Turns::share_memory() {
  const auto in_use = [](const Entry& entry) { return entry.subscription->feed().has_work() ? memory_of(entry) : 0; };
  std::size_t used = memory_in_use();
  while (used > for_fetches()) {
    const auto largest = std::ranges::max_element(queue_, {}, in_use);
    if (in_use(*largest) == used) break;  // one may always work
    used -= in_use(*largest);
    send_to_back(largest);
  }
  for (Entry& entry : queue_) entry.subscription->allow(std::min(budget() / 4 / queue_.size(), largest_allowance()));
  for (Entry& entry : queue_) {
    if (!entry.subscription->wants_to_fetch()) continue;
    if (used > 0 && used + memory_of(entry) > for_fetches()) {
      if (const auto other = whose_time_is_up(); other != queue_.end()) send_to_back(other);
      return;
    }
    used += memory_of(entry);
    entry.fetching_since = Clock::now();
    entry.subscription->begin_fetching();
  }
}

// A slow function would take the whole moment in which a fast subscription waits for its next fetch, and a second more. So it waits.
Clock::time_point Turns::batch_at(const Entry& entry) const {
  constexpr auto moment = 100ms;
  Clock::time_point at = entry.subscription->batch_at();
  if (entry.last_batch < 2 * moment) return at;
  for (const Entry& other : queue_)
    if (other.used < entry.used && other.subscription->feed().has_work())
      at = std::max(at, other.last_batch_at + moment);
  return at;
}

void Turns::run_batch() {
  const auto began = Clock::now();
  Entry* chosen = nullptr;
  for (Entry& entry : queue_)
    if (batch_at(entry) <= began && (!chosen || entry.used < chosen->used)) chosen = &entry;
  if (!chosen) return;
  clock_ = std::max(clock_, chosen->used);  // who has been idle has saved nothing up
  const char* name = chosen->subscription->definition.name.c_str();
  pg::call([this, name] { shared::set_batch(self_, name); });
  chosen->subscription->run_batch();
  pg::call([this] { shared::set_batch(self_, nullptr); });
  chosen->last_batch_at = Clock::now();
  chosen->last_batch = chosen->last_batch_at - began;
  chosen->used = clock_ + chosen->last_batch;
}

Clock::time_point Turns::next() const {
  Clock::time_point next = Clock::time_point::max();
  for (const Entry& entry : queue_) {
    next = std::min(next, batch_at(entry));
    if (entry.subscription->wants_to_fetch()) next = std::min(next, Clock::now() + 20ms);
  }
  return next;
}

}  // namespace outbox::consume
