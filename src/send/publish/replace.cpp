// librdkafka gives up neither a record nor a topic, so that takes a new producer, as does a fatal error. What the old producer has
// reported counts. The rest goes back to the queues of its partitions, and is sent again in order.
#include <algorithm>
#include <string>
#include <vector>

#include "base/net/heap.hpp"
#include "send/publish/impl.hpp"
#include "send/publish/reason.hpp"

namespace outbox::publish {

namespace {

// A record that Kafka has stored and not acknowledged by then is sent twice.
constexpr std::chrono::seconds for_reports{1};

}  // namespace

void Publisher::Impl::replace_if_failed(Clock::time_point now) {
  if (!producers.have_failed() || producers.batches() == nullptr) return;
  const Producer::Fatal error = *producers.take_failure();
  log.add(LOG_NOTICE, "the producer is replaced after a fatal error: " + error.text, now);
  end_producers(all_routes, for_reports);
  producers.start_later(now);
  if (error.code == RD_KAFKA_RESP_ERR_CLUSTER_AUTHORIZATION_FAILED)
    health.may_not_write(no_write_reason(error.text), now);
  else
    health.producer_failed(error.text);
}

// A partition that was stuck before has its record with the producer for attempts, and takes only that one along.
void Publisher::Impl::replace_if_stuck(Clock::time_point now) {
  if (records.in_flight() == 0 || now < stuck.next_check() || more_events) return;
  const std::vector<Partition*> unanswered =
      stuck.check(topics, lookups, health.is_throttled(now) || health.lacks_token(), now);
  if (unanswered.empty()) return;
  const auto is_attempt = [](const Partition* partition) { return partition->route == Route::stuck; };
  std::vector<Route> routes;
  if (std::ranges::any_of(unanswered, is_attempt)) routes.push_back(Route::stuck);
  if (!std::ranges::all_of(unanswered, is_attempt)) {
    routes.push_back(Route::batches);
    routes.push_back(Route::rounds);
  }
  for (const Partition* partition : unanswered)
    log.add(LOG_NOTICE, "the producer is replaced: topic \"" + partition->topic.name + "\" is stuck", now);
  end_producers(routes, for_reports);
  for (Partition* partition : unanswered)
    if (partition->checks_unanswered > 0) mark_stuck(*partition);  // else Kafka has answered at the last moment
}

void Publisher::Impl::mark_stuck(Partition& partition) {
  Topic& topic = partition.topic;
  const auto seconds = std::chrono::duration_cast<std::chrono::seconds>(settings.stall_timeout).count();
  const std::string reason = stuck_reason(topic.name, topic.partition_count > 1 ? partition.number : -1, seconds);
  Trouble& trouble = partition.stuck.emplace(Trouble{RD_KAFKA_RESP_ERR__TIMED_OUT, scrub(reason), Clock::now()});
  partition.checks_unanswered = 0;
  partition.search.reset();
  records.give_back_queue(partition, trouble);
  // Later records of its keys may wait for the topic to open again.
  std::erase_if(topic.waiting, [&](SlotId id) {
    if (topic.partition_of(records[id].record) != &partition) return false;
    records.give_back(id, trouble, false);
    return true;
  });
}

// librdkafka keeps some 10 kB for each topic that it has ever had, and asks for all of them every minute. A new producer costs the
// other topics up to a second, so most topics must be idle.
void Publisher::Impl::replace_if_idle(Clock::time_point now) {
  if (topics.size() < many_topics || now < next_idle_check) return;
  next_idle_check = now + settings.idle_after;
  const auto is_idle = [since = now - settings.idle_after](const Topic& topic) {
    return topic.state == Topic::State::open && !topic.refusing && topic.busy_since < since && topic.records == 0;
  };
  std::size_t idle = 0;
  topics.for_each([&](const Topic& topic) { idle += is_idle(topic) ? 1 : 0; });
  if (idle <= topics.size() / 2 || health.in_trouble()) return;
  await_reports(all_routes, for_reports);
  if (records.in_flight() > 0) return;
  log.add(LOG_INFO, "the producer is replaced: " + std::to_string(idle) + " topics are idle", now);
  end_producers(all_routes, for_reports);
  topics.forget_if(is_idle);
  net::trim_heap();
}

void Publisher::Impl::await_reports(Routes routes, std::chrono::milliseconds limit) {
  constexpr std::chrono::milliseconds turn{10};
  const auto deadline = Clock::now() + limit;
  while (records.in_flight(routes) > 0 && Clock::now() < deadline) {
    for (const Route route : routes) {
      if (records.in_flight({&route, 1}) == 0) continue;
      if (const kafka::EventHandle event = producers.find(route)->next_event(turn)) on_event(event, route);
    }
    serve_events();
  }
}

// Nothing more is sent. Reports of requests that are under way are awaited for at most `limit`.
void Publisher::Impl::end_producers(Routes routes, std::chrono::milliseconds limit) {
  constexpr std::chrono::milliseconds after_purge{300};
  producers.purge(routes, RD_KAFKA_PURGE_F_QUEUE);
  await_reports(routes, limit);
  if (records.in_flight(routes) > 0) producers.purge(routes, RD_KAFKA_PURGE_F_QUEUE | RD_KAFKA_PURGE_F_INFLIGHT);
  await_reports(routes, after_purge);
  const auto ends = [routes](Route route) { return std::ranges::find(routes, route) != routes.end(); };
  records.for_each_in_flight([&](SlotId id, Slot& slot) {
    if (!ends(slot.partition->route)) return;
    records.reported(slot);
    records.failed(id);
  });
  topics.for_each([&](Topic& topic) {
    for (const Route route : routes) topic.handles[route].reset();
    if (!ends(Route::batches)) return;
    for (Partition& partition : topic.partitions) partition.window_open = false;
  });
  producers.end(routes);
}

}  // namespace outbox::publish
