// Shares the memory and the time of a consumer process among its subscriptions. C++ code.
//
// Shared clients. A broker's answer has a limit for all of its topics together, plus one batch. So any number of subscriptions that keep
// up fetch through one client, with a small limit, for the memory of one. That client never waits for a subscription. One that has a
// backlog, or whose records pile up, drops them and queues for a client of its own. It comes back when it is idle.
//
// Quiet clients. Each fetch names all partitions of its client, and librdkafka finds each topic of the answer by a
// linear search. So in a process with many subscriptions, those that seldom get a record have shared clients of their
// own, whose fetches wait longer. A record still ends that wait at once.
//
// Own clients. A subscription holds two fetches: one that it works on, and the next. Each gets an allowance for a fetch (fetch_size.hpp).
// But Kafka always sends a whole batch, which can be larger, and can come at any time to whoever has a fetch open. So only as many
// subscriptions fetch as fit. A subscription gives up its place to one that has records at once if it is idle, else after a second.
//
// Time. The next batch goes to the subscription whose batches have taken the least time, as in a fair scheduler of a kernel.
#pragma once

#include <list>

#include "base/shared/shared.hpp"
#include "receive/consume/subscription.hpp"

namespace outbox::consume {

// Owner: a consumer process.
class Turns {
 public:
  Turns(shared::Worker* self, int wake_fd) : self_(self), wake_fd_(wake_fd) {}

  void add(Subscription* subscription) { queue_.push_back({subscription}); }
  void remove(const Reader* reader);

  // Hands what the shared clients have fetched to the subscriptions.
  void receive();
  void share_memory();
  // At most one.
  void run_batch();
  [[nodiscard]] Clock::time_point next() const;

 private:
  struct Entry {
    Subscription* subscription;
    Clock::duration used{};             // by its batches, on the scale of clock_
    Clock::duration last_batch{};       // how long it took
    Clock::time_point last_batch_at{};  // when it ended
    Clock::time_point previous_batch_at{};
    Clock::time_point fetching_since{};
  };
  using Place = std::list<Entry>::iterator;
  struct SharedClient {
    std::shared_ptr<kafka::AskingClient> server;  // there is one for each Kafka server
    std::shared_ptr<kafka::FetchClient> client;
    std::optional<std::size_t> quiet_share;  // which of the topics a quiet client takes
  };

  void relieve_shared_clients();
  [[nodiscard]] std::shared_ptr<kafka::FetchClient> shared_client_for(const Subscription& subscription, bool is_quiet);
  // False if there is no such client for it.
  bool move_to_shared_client(Subscription& subscription, bool is_quiet);
  void fill_shared_clients();
  [[nodiscard]] std::size_t for_own_clients() const;
  void share_own_clients();
  void close_idle_clients();
  [[nodiscard]] static std::size_t memory_at_work(const Entry& entry);
  [[nodiscard]] static std::size_t memory_of(const Entry& entry);
  [[nodiscard]] std::size_t memory_in_use() const;
  void send_to_back(Place place);
  [[nodiscard]] Place first_to_leave();
  void make_room();
  [[nodiscard]] Clock::time_point batch_at(const Entry& entry) const;

  shared::Worker* self_;
  int wake_fd_;
  std::vector<SharedClient> shared_clients_;
  std::list<Entry> queue_;   // those that want to fetch may do so in this order
  Clock::duration clock_{};  // `used` of the last batch's subscription before that batch
};

}  // namespace outbox::consume
