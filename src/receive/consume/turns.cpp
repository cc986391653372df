#include "receive/consume/turns.hpp"

#include <algorithm>
#include <functional>
#include <tuple>
#include <utility>

#include "base/pg/error.hpp"
#include "base/process/kafka_log.hpp"
#include "settings.hpp"

namespace outbox::consume {

using namespace std::chrono_literals;

namespace {

std::size_t budget() { return static_cast<std::size_t>(settings::consumer_memory) * 1024; }
// The rest is for the clients themselves, and for what malloc does not give back at once.
std::size_t for_fetches() { return budget() / 2; }
std::size_t for_records_of_shared_clients() { return budget() / 8; }
// Nothing is known of what comes next on a shared client. zstd, which packs best, needs four bytes for each block of 128 kB.
std::size_t shared_fetch_bytes() { return std::clamp(budget() / 32768, FetchSize::smallest, FetchSize::largest); }
std::size_t largest_allowance() { return budget() / 16; }
// Producers make batches of up to 1 MB, and a record of 100 bytes takes 700 here.
constexpr std::size_t usual_batch = 6'000'000;
// Of one Kafka server. A topic can be on each of them once.
std::size_t most_shared_clients() { return std::max<std::size_t>(for_fetches() * 3 / 8 / usual_batch, 1); }

// A partition that is started joins only the next fetch. So does one that librdkafka has passed over because the queue
// was full. The wait of a fetch is therefore short, or else the queue has room for a few records.
std::vector<kafka::Property> options_of_shared_client(bool is_quiet) {
  if (!is_quiet) return {{"fetch.wait.max.ms", "75"}};
  return {{"fetch.wait.max.ms", "500"}, {"queued.min.messages", "32"}, {"queued.max.messages.kbytes", "256"}};
}

}  // namespace

void Turns::remove(const Reader* reader) {
  queue_.remove_if([reader](const Entry& entry) { return entry.subscription == reader; });
}

void Turns::receive() {
  for (const SharedClient& shared : shared_clients_) {
    shared.client->receive();
    process::write_kafka_log(shared.client->consumer().poll());
  }
  for (const Entry& entry : queue_)
    if (entry.subscription->feed().shares_client()) entry.subscription->receive();
}

void Turns::relieve_shared_clients() {
  std::vector<Subscription*> with_records;
  for (const Entry& entry : queue_) {
    const Feed& feed = entry.subscription->feed();
    if (feed.shares_client() && feed.has_work()) with_records.push_back(entry.subscription);
  }
  std::ranges::sort(with_records, {}, [](const Subscription* one) { return one->feed().memory(); });
  std::size_t used = 0;
  for (Subscription* one : with_records) {
    if (one->feed().is_overloaded() || used + one->feed().memory() > for_records_of_shared_clients())
      one->end_fetching();
    used += one->feed().memory();
  }
}

std::shared_ptr<kafka::FetchClient> Turns::shared_client_for(const Subscription& subscription, bool is_quiet) {
  constexpr std::size_t topics_for_a_client = 500;
  std::optional<std::size_t> share;
  if (is_quiet)
    share = std::hash<std::string>{}(subscription.definition.topic) %
            std::min(1 + queue_.size() / topics_for_a_client, most_shared_clients() - 1);
  std::size_t count = 0;
  for (const SharedClient& shared : shared_clients_) {
    if (shared.server != subscription.asking_client()) continue;
    count++;
    if (shared.quiet_share != share) continue;
    if (!shared.client->is_open(subscription.definition.topic)) return shared.client;
    if (is_quiet) return nullptr;
  }
  if (count >= most_shared_clients()) return nullptr;
  auto client = std::make_shared<kafka::FetchClient>(subscription.definition.properties, shared_fetch_bytes(), wake_fd_,
                                                     options_of_shared_client(is_quiet));
  shared_clients_.push_back({subscription.asking_client(), client, share});
  return client;
}

bool Turns::move_to_shared_client(Subscription& subscription, bool is_quiet) {
  const auto client = shared_client_for(subscription, is_quiet);
  if (client) subscription.begin_fetching(client, is_quiet);
  return client != nullptr;
}

// A move costs a fetch of each partition's last record. So a subscription keeps its client over a short pause, and
// leaves the quiet one only after its second batch.
void Turns::fill_shared_clients() {
  constexpr std::size_t many_subscriptions = 100;
  const bool has_quiet_client = queue_.size() > many_subscriptions && most_shared_clients() > 1;
  const auto long_ago = Clock::now() - 30s;
  for (const Entry& entry : queue_) {
    Subscription& one = *entry.subscription;
    const bool is_idle = !one.feed().has_work() && std::max(entry.fetching_since, entry.last_batch_at) < long_ago;
    const bool is_quiet = has_quiet_client && (one.is_on_quiet_client() ? entry.previous_batch_at < long_ago : is_idle);
    if (one.feed().shares_client()) {
      if (is_quiet != one.is_on_quiet_client() && !one.feed().has_work()) move_to_shared_client(one, is_quiet);
    } else if (one.has_own_client() ? is_idle : one.wants_to_fetch() && !one.has_backlog()) {
      if (!is_quiet || !move_to_shared_client(one, true)) move_to_shared_client(one, false);
    }
  }
  std::erase_if(shared_clients_, [](const SharedClient& shared) { return shared.client.use_count() == 1; });
}

std::size_t Turns::for_own_clients() const {
  return for_fetches() - std::min(shared_clients_.size() * usual_batch, for_fetches());
}

std::size_t Turns::memory_at_work(const Entry& entry) {
  const Feed& feed = entry.subscription->feed();
  const std::size_t seen = feed.memory_of_a_fetch();
  return std::max(2 * (seen > 0 ? seen : largest_allowance()), usual_batch) + feed.suspended_memory();
}

std::size_t Turns::memory_of(const Entry& entry) {
  const Feed& feed = entry.subscription->feed();
  if (feed.shares_client()) return 0;
  if (feed.has_work()) return memory_at_work(entry);
  return feed.is_fetching() ? std::max(feed.memory_of_a_fetch(), usual_batch) : 0;
}

std::size_t Turns::memory_in_use() const {
  std::size_t sum = 0;
  for (const Entry& entry : queue_) sum += memory_of(entry);
  return sum;
}

void Turns::send_to_back(Place place) {
  place->subscription->end_fetching();
  queue_.splice(queue_.end(), queue_, place);
}

// Of those that take memory: who has been idle for longest, or else has fetched for longest. An answer that is under way is unpacked
// all the same, so those that have records go before those that wait for some.
Turns::Place Turns::first_to_leave() {
  return std::ranges::min_element(queue_, {}, [](const Entry& entry) {
    const Feed& feed = entry.subscription->feed();
    const auto since = feed.has_work() ? entry.fetching_since : entry.last_batch_at;
    return std::tuple(memory_of(entry) == 0, feed.has_work(), feed.records().empty(), since);
  });
}

// On a slow link the first fetch takes longer than a second, and must not be in vain.
void Turns::make_room() {
  auto place = first_to_leave();
  if (memory_of(*place) == 0) return;
  if (place->subscription->feed().has_work())
    place = std::ranges::find_if(queue_, [now = Clock::now()](const Entry& entry) {
      const bool has_had_turn = entry.last_batch_at > entry.fetching_since || entry.subscription->waits_for_room();
      return entry.subscription->has_own_client() && entry.subscription->feed().has_work() &&
             now > entry.fetching_since + (has_had_turn ? 1s : 30s);
    });
  if (place != queue_.end()) send_to_back(place);
}

void Turns::share_memory() {
  relieve_shared_clients();
  fill_shared_clients();
  share_own_clients();
  close_idle_clients();
}

// A client has a thread for each broker. So only the subscriptions that are next in the queue keep theirs while they wait.
void Turns::close_idle_clients() {
  constexpr int most_idle_clients = 8;
  int count = 0;
  for (const Entry& entry : queue_) {
    Subscription& one = *entry.subscription;
    if (one.feed().has_idle_client() && !one.has_own_client() && ++count > most_idle_clients) one.close_idle_client();
  }
}

void Turns::share_own_clients() {
  std::size_t used = memory_in_use();
  while (used > for_own_clients()) {
    const auto place = first_to_leave();
    if (memory_of(*place) == used) break;  // one may always work
    used -= memory_of(*place);
    send_to_back(place);
  }
  const auto count = std::ranges::count_if(queue_, [](const Entry& entry) {
    return entry.subscription->has_own_client() || entry.subscription->wants_to_fetch();
  });
  const std::size_t allowance = budget() / 4 / std::max<std::size_t>(count, 1);
  for (Entry& entry : queue_) entry.subscription->allow(std::min(allowance, largest_allowance()));
  for (const auto wants : {&Subscription::needs_to_fetch, &Subscription::wants_to_fetch})
    for (Entry& entry : queue_) {
      if (!std::invoke(wants, entry.subscription)) continue;
      if (used > 0 && used + memory_at_work(entry) > for_own_clients()) {
        if (entry.subscription->needs_to_fetch()) make_room();
        return;
      }
      used += memory_at_work(entry);
      entry.fetching_since = Clock::now();
      entry.subscription->begin_fetching(nullptr);
    }
}

// The next call of a slow function would begin while the others wait for a fetch or for Kafka's offsets, and they would wait for all of
// it. So it leaves them a moment, and a longer one to those that have a backlog and are owed time.
Clock::time_point Turns::batch_at(const Entry& entry) const {
  Clock::time_point at = entry.subscription->batch_at();
  if (entry.last_batch < 200ms || queue_.size() == 1) return at;
  at = std::max(at, entry.last_batch_at + 20ms);
  for (const Entry& other : queue_)
    if (other.used < entry.used && other.subscription->feed().has_work())
      at = std::max(at, other.last_batch_at + 100ms);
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
  chosen->previous_batch_at = std::exchange(chosen->last_batch_at, Clock::now());
  chosen->last_batch = chosen->last_batch_at - began;
  chosen->used = clock_ + chosen->last_batch;
}

// Fetcher::was_interrupted() needs a turn each second.
Clock::time_point Turns::next() const {
  Clock::time_point next = shared_clients_.empty() ? Clock::time_point::max() : Clock::now() + 1s;
  for (const Entry& entry : queue_) {
    next = std::min(next, batch_at(entry));
    if (entry.subscription->needs_to_fetch()) next = std::min(next, Clock::now() + 10ms);
  }
  return next;
}

}  // namespace outbox::consume
