#include "send/publish/send.hpp"

#include <algorithm>
#include <utility>

#include "base/kafka/failure.hpp"

namespace outbox::publish {

namespace {

// The deltas of offset and time make a record up to this much larger than it is as the first of its batch.
constexpr std::int64_t delta_bytes = 8;
// A batch has a header of this size at most, and librdkafka counts that of the request as well.
constexpr std::int64_t batch_header_bytes = 61;
constexpr std::int64_t request_header_bytes = 2000;

// The bytes that the records of one batch may have; no_limit if librdkafka makes no batch that is too large.
std::int64_t cap_of(const TopicLimits& limits, const Config& config) {
  const std::int64_t known = limits.known.max_message_bytes.value_or(no_limit);
  return known < config.batch_bytes ? std::min(known - batch_header_bytes, limits.learnt) : limits.learnt;
}

// A size that the topic's known limit does not explain is learnt.
void end_search(Partition& partition) {
  const Search& search = *partition.search;
  TopicLimits& limits = partition.topic.limits;
  const bool explained = search.too_large + batch_header_bytes > limits.known.max_message_bytes.value_or(no_limit);
  if (search.too_large > 0 && search.largest_taken > 0 && !explained) limits.learnt = search.largest_taken;
  partition.search.reset();
}

}  // namespace

Partition* Sender::enqueue(SlotId id) {
  Slot& slot = records_[id];
  Topic& topic = *slot.topic;
  if (topic.lacks_partition_of(slot.record)) {
    topic.unplaced.push_back(id);
    topics_.schedule(topic);
    return nullptr;
  }
  Partition* needed = topic.partition_of(slot.record);
  Partition& partition = needed != nullptr ? *needed : topic.partition_without_key();
  slot.partition = &partition;
  if (partition.stuck && !slot.record.again) {
    records_.give_back(id, *partition.stuck, true);
    return nullptr;
  }
  if (topic.policy.strict && slot.record.key && !records_.owns_key(id, *slot.record.key)) return nullptr;
  partition.queue.push_back(id);
  return &partition;
}

// A partition stays ready while it backs off or librdkafka's queue is full.
void Sender::pump_ready(Clock::time_point now) {
  std::vector<Partition*>& ready = topics_.ready();
  const std::size_t count = ready.size();
  for (std::size_t i = 0; i < count; ++i) {
    Partition& partition = *ready[i];
    partition.ready = false;
    if (partition.not_before > now) {
      topics_.mark_ready(partition);
      continue;
    }
    partition.not_before = {};
    pump(partition);
  }
  ready.erase(ready.begin(), ready.begin() + static_cast<std::ptrdiff_t>(count));
}

void Sender::pump(Partition& partition) {
  Topic& topic = partition.topic;
  if (partition.in_flight > 0) {
    const bool may_add = partition.route == Route::batches && partition.window_open && !partition.window_full;
    if (may_add && topic.state == Topic::State::open && route_of(partition) == Route::batches)
      fill(partition, *producers_.batches(), window_of(partition));
    return;
  }
  if (topic.state == Topic::State::refusing) return records_.give_back_queue(partition, *topic.refusing);
  if (topic.state != Topic::State::open || partition.not_before != Clock::time_point{}) return;
  if (!partition.failed.empty()) records_.requeue(partition);
  if (waits_for_search(partition) || next_to_send(partition) == nullptr) return;
  if (!begin_sending(partition, route_of(partition))) return;

  Producer& producer = *producers_.find(partition.route);
  Window window = window_of(partition);
  std::optional<Producer::Gathering> one_batch;
  const bool is_round = std::exchange(partition.window_full, false) || partition.route != Route::batches;
  if (is_round && window.records > 1 && partition.queue.size() > 1 && !records_[partition.queue.front()].suspect)
    one_batch.emplace(producer, topic.name, partition.number);
  if (partition.route != Route::batches && !(one_batch && one_batch->works())) window.records = 1;
  fill(partition, producer, window);
}

Route Sender::route_of(const Partition& partition) {
  if (partition.stuck) return Route::stuck;
  const Topic& topic = partition.topic;
  return topic.refusing || partition.search || topic.rounds_until != Clock::time_point{} ? Route::rounds
                                                                                         : Route::batches;
}

Sender::Window Sender::window_of(const Partition& partition) const {
  const Config& config = producers_.config();
  const std::int64_t cap = cap_of(partition.topic.limits, config);
  if (partition.stuck || partition.topic.refusing) return {1};
  if (partition.route == Route::batches) return {partition.window_open ? SIZE_MAX : 1, cap};
  const std::int64_t one_batch = config.batch_bytes - std::min(config.batch_bytes / 2, request_header_bytes);
  return {partition.round_records.value_or(config.batch_messages),
          std::min({cap, one_batch, partition.search ? partition.search->round_bytes : no_limit})};
}

// Nothing is in flight. Ends the search when all records of the refused batches have an outcome.
bool Sender::waits_for_search(Partition& partition) {
  if (!partition.search) return false;
  Search& search = *partition.search;
  if (search.needs_limits && must_read_limits(partition.topic)) return true;
  search.needs_limits = false;
  if (partition.queue.empty() || records_[partition.queue.front()].record.ticket > search.until) end_search(partition);
  return false;
}

// Nothing of the partition is in flight. False: there is no producer for the route just now.
bool Sender::begin_sending(Partition& partition, Route route) {
  constexpr std::chrono::milliseconds pause{100};
  const auto now = Clock::now();
  Topic& topic = partition.topic;
  Producer* producer = producers_.get(route);
  if (producer != nullptr && !topic.handles[route]) topic.handles[route] = producer->topic(topic.name);
  if (producer == nullptr || !topic.handles[route]) {
    partition.not_before = now + pause;
    topics_.mark_ready(partition);
    return false;
  }
  partition.route = route;
  if (topic.in_flight == 0) topic.busy_since = now;
  if (partition.acknowledged_at + pause <= topic.busy_since) partition.window_open = false;
  if (records_.in_flight() == 0) {
    health_.waiting(true, now);
    stuck_.first_in_flight(now);
  }
  topic.limits.used = true;
  return true;
}

void Sender::fill(Partition& partition, Producer& producer, Window window) {
  while (partition.in_flight < window.records) {
    const Slot* next = next_to_send(partition);
    if (next == nullptr) return;
    if (partition.in_flight > 0 && (next->suspect || next->bytes > window.bytes - partition.bytes_in_flight)) {
      partition.window_full = true;
      return;
    }
    const bool goes_alone = next->suspect;
    if (!give(partition, producer) || goes_alone) return;
  }
}

// The head of the queue, after those have got their outcome that Kafka need not be asked for. Null: there is none, or it waits for
// the topic's limits.
Slot* Sender::next_to_send(Partition& partition) {
  Topic& topic = partition.topic;
  while (!partition.queue.empty()) {
    const SlotId id = partition.queue.front();
    Slot& slot = records_[id];
    if (topic.keys.blocked.behind(slot.record)) {
      partition.queue.pop_front();
      records_.put_behind(id);
      continue;
    }
    auto refusal = refusal_of(slot);
    if (refusal && must_read_limits(topic)) return nullptr;
    if (refusal && retime(slot, refusal->error_code)) refusal = refusal_of(slot);
    if (!refusal || topic.limits.outdated) {
      slot.bytes = static_cast<std::uint32_t>(record_bytes(slot.record, slot.retimed) + delta_bytes);
      return &slot;
    }
    partition.queue.pop_front();
    records_.refuse(id, *refusal);
  }
  return nullptr;
}

// Hands the head of the queue to librdkafka. False: librdkafka did not take it.
bool Sender::give(Partition& partition, Producer& producer) {
  constexpr std::chrono::milliseconds while_full{20};
  const SlotId id = partition.queue.front();
  Slot& slot = records_[id];
  const auto timestamp_ms = slot.retimed ? std::optional(wall_clock_ms()) : std::nullopt;
  // As an integer, not an address: a slot moves when their number grows.
  auto* opaque = reinterpret_cast<void*>(static_cast<std::uintptr_t>(id));
  rd_kafka_topic_t* handle = partition.topic.handles[partition.route].get();
  const auto error = producer.send(handle, partition.number, slot.record, opaque, timestamp_ms);
  if (error == RD_KAFKA_RESP_ERR_NO_ERROR) {
    partition.queue.pop_front();
    records_.sent(slot);
    return true;
  }
  topics_.mark_ready(partition);
  const kafka::Failure failure = kafka::classify(error);
  if (failure == kafka::Failure::backpressure) {
    partition.not_before = Clock::now() + while_full;
    return false;
  }
  partition.queue.pop_front();
  if (failure == kafka::Failure::record)
    refuse(id, error, {});
  else
    send_again(id, error);
  return false;
}

std::optional<Refusal> Sender::refusal_of(const Slot& slot) const {
  const Limits& known = slot.topic->limits.known;
  const bool timed = known.before_max_ms || known.after_max_ms;
  return refuse_beforehand(slot.record, known, timed ? wall_clock_ms() : 0, producers_.config().compressed,
                           slot.retimed);
}

// True: the limits are being read, and all partitions of the topic are pumped when they are there.
bool Sender::must_read_limits(Topic& topic) {
  if (!settings_.check_limits || topic.limits.is_fresh(Clock::now())) return false;
  topic.limits.wanted = true;
  topics_.schedule(topic);
  return true;
}

// True: a record that is too old goes with the present time. One of the future does not, since its writer's clock is wrong.
bool Sender::retime(Slot& slot, int error_code) {
  if (error_code != RD_KAFKA_RESP_ERR_INVALID_TIMESTAMP || !slot.topic->policy.retime || slot.retimed) return false;
  slot.retimed = slot.record.timestamp_ms < wall_clock_ms();
  return slot.retimed;
}

}  // namespace outbox::publish
