// Producers begin and end here. After a fatal error of librdkafka: what was reported counts, the rest goes back to its
// topics and is sent again by a new producer, in ticket order.
#include <malloc.h>

#include <algorithm>
#include <cstdint>
#include <optional>
#include <set>
#include <utility>

#include "publish/impl.hpp"
#include "publish/reason.hpp"

namespace outbox::publish {

using std::chrono::milliseconds;

bool Publisher::Impl::start(Clock::time_point now) {
  if (!producers.start(now)) return false;
  limits.producer_started(now);
  return true;
}

void Publisher::Impl::renew_if_failed(Clock::time_point now) {
  constexpr int notice = 5;
  if (!producers.have_failed() || producers.batches() == nullptr) return;
  const Producer::Fatal error = *producers.take_failure();
  log.add(notice, "the producer is replaced after a fatal error: " + error.text, now);
  settle(all_routes, std::chrono::seconds(1));  // what is on its way and stored would be sent twice
  end_producers(all_routes);
  producers.start_later(now);
  if (error.code == RD_KAFKA_RESP_ERR_CLUSTER_AUTHORIZATION_FAILED)
    health.may_not_write(no_write_reason(error.text), now);
  else
    health.producer_failed(error.text);
}

void Publisher::Impl::forget_absent(Clock::time_point now) {
  constexpr int info = 6;
  constexpr std::size_t many = 1000;
  if (!refusing.any_missing()) absent.none_looked_for();
  const auto due = forget_at();
  if (!due || now < *due) return;
  // Nothing is purged for this: what Kafka has stored and not acknowledged yet would be sent twice.
  collect(all_routes, now + std::chrono::seconds(1));
  if (topics.in_flight(all_routes) > 0) return absent.forget_later(now);
  absent.will_forget();
  log.add(info, "the producer is replaced: " + std::to_string(absent.count()) + " topics do not exist", now);
  end_producers(all_routes);
  if (topics.size() > many)
    topics.forget_if([](const Topic& topic) {
      return (topic.state == Topic::State::held || topic.state == Topic::State::unknown) && topic.is_at_rest();
    });
}

// librdkafka keeps some 10 kB for each topic that it has ever had, and asks for all of them every minute. Only a new producer has
// forgotten them, which costs the other topics up to a second, so most topics must be idle.
void Publisher::Impl::forget_idle(Clock::time_point now) {
  constexpr int info = 6;
  if (topics.size() < many_topics || now < look_for_idle_at) return;
  look_for_idle_at = now + settings.idle_after;
  const auto is_idle = [since = now - settings.idle_after](const Topic& topic) { return topic.is_idle_since(since); };
  std::size_t idle = 0;
  topics.for_each([&](const Topic& topic) { idle += is_idle(topic) ? 1 : 0; });
  if (idle <= topics.size() / 2 || health.in_trouble()) return;
  collect(all_routes, now + std::chrono::seconds(1));
  if (topics.in_flight(all_routes) > 0) return;
  log.add(info, "the producer is replaced: " + std::to_string(idle) + " topics are idle", now);
  end_producers(all_routes);
  topics.forget_if(is_idle);
  malloc_trim(0);
}

std::optional<Clock::time_point> Publisher::Impl::forget_at() const {
  if (health.in_trouble() || producers.batches() == nullptr) return std::nullopt;
  const bool in_use = records.in_flight() > 0 || refusing.any_missing();
  return absent.forget_at(producers.started_at(), !topics.busy().empty(), in_use);
}

// Takes reports until there is nothing more to be reported.
void Publisher::Impl::collect(Routes routes, Clock::time_point deadline) {
  constexpr milliseconds turn{10};
  while (topics.in_flight(routes) > 0 && Clock::now() < deadline) {
    for (const Route route : routes) {
      Producer* by = producers.find(route);
      if (by == nullptr) continue;
      if (const kafka::EventHandle event = by->next_event(turn)) on_event(event, route);
    }
    serve_events();
  }
}

// Nothing more is sent. Reports of what is on its way are awaited for at most `limit`; then it counts as not acknowledged.
void Publisher::Impl::settle(Routes routes, milliseconds limit) {
  constexpr milliseconds after_purge{300};
  producers.purge(routes, limit.count() > 0 ? Producer::Purge::queued : Producer::Purge::everything);
  collect(routes, Clock::now() + limit);
  if (topics.in_flight(routes) > 0) producers.purge(routes, Producer::Purge::everything);
  collect(routes, Clock::now() + after_purge);
}

void Publisher::Impl::end_producers(Routes routes) {
  const auto among = [routes](Route route) { return std::ranges::find(routes, route) != routes.end(); };
  records.for_each_in_flight([&](SlotId id, const Slot& slot) {
    if (!among(slot.topic->sent.last_route)) return;
    records.reported(id);
    flow.not_acknowledged(id, RD_KAFKA_RESP_ERR__PURGE_INFLIGHT, {}, false);
  });
  topics.for_each([&](Topic& topic) {
    for (const Route route : routes) {
      topic.sent.handles[static_cast<std::size_t>(route)].reset();
      topic.sent.partitions.forget(route);
    }
    if (among(Route::batches)) topic.sent.acknowledged = false;
  });
  producers.end(routes);
  if (!among(Route::batches)) return;
  limits.producer_ended();
  absent.producer_ended(topics);
}

// What is stuck stays with librdkafka until its producer ends; the rest is sent again. A topic that is stuck apart, too,
// takes only that producer with it.
void Publisher::Impl::part_from_silent(Clock::time_point now) {
  constexpr int notice = 5;
  if (producers.batches() == nullptr || more_events) return;
  const auto silent = silence.find(records, *producers.batches(), health.is_throttled(now), now);
  if (silent.empty()) return;
  const auto is_apart = [](const SilenceWatch::Silent& one) { return one.topic->sent.last_route == Route::apart; };
  std::vector<Route> routes;
  if (std::ranges::any_of(silent, is_apart)) routes.push_back(Route::apart);
  if (!std::ranges::all_of(silent, is_apart))
    std::ranges::remove_copy(all_routes, std::back_inserter(routes), Route::apart);
  for (const SilenceWatch::Silent& one : silent)
    log.add(notice, "the producer is replaced: topic \"" + one.topic->name + "\" is stuck", now);
  settle(routes, std::chrono::seconds(1));
  end_producers(routes);
  for (const SilenceWatch::Silent& one : silent) hold_silent(one, now);
}

// A record that was reported at the last moment is not stuck; the rest of the topic is sent again like that of others.
void Publisher::Impl::hold_silent(const SilenceWatch::Silent& silent, Clock::time_point now) {
  const Partitions& partitions = silent.topic->sent.partitions;
  const bool has_others = silent.topic->whole == nullptr && partitions.count() > 1;
  std::set<std::int32_t> stuck;
  bool all = false;
  for (const SlotId id : silent.records) {
    const Slot& slot = records[id];
    if (slot.where != Slot::Where::waiting) continue;
    const std::int32_t partition =
        slot.partition < 0 && slot.record.key ? partitions.of_key(*slot.record.key) : slot.partition;
    if (!has_others || partition < 0)
      all = true;
    else if (!partitions.has_acknowledged(partition, now - settings.stall_timeout))
      stuck.insert(partition);
  }
  if (all) return refusing.begin_stuck(*silent.topic, now);
  if (!stuck.empty()) refusing.begin_stuck(*silent.topic, stuck, now);
}

// An acknowledgement counts for nothing as long as an older record has none: what is purged would take newer ones with it.
void Publisher::Impl::send_rest(Clock::time_point deadline) {
  constexpr milliseconds turn{5};
  closing = true;
  for (auto now = Clock::now(); now < deadline; now = Clock::now()) {
    if (records.without_outcome() == 0 || producers.batches() == nullptr || producers.have_failed() ||
        health.in_trouble())
      return;
    tend_topics(now, std::chrono::ceil<milliseconds>(deadline - now));
    if (const kafka::EventHandle event = producers.batches()->next_event(turn)) on_event(event, Route::batches);
    serve_events();
  }
}

void Publisher::Impl::close(milliseconds limit) {
  closed = closing = true;
  settle(all_routes, limit);
  end_producers(all_routes);
}

}  // namespace outbox::publish
