#include "publish/flow.hpp"

#include <algorithm>
#include <ctime>
#include <utility>

#include "kafka/failure.hpp"
#include "publish/limits.hpp"
#include "publish/reason.hpp"

namespace outbox::publish {

namespace {

// A few milliseconds coarse, for a fifth of the price: it is read for every record of a topic with time limits.
std::int64_t wall_clock_ms() {
  timespec time{};
  clock_gettime(CLOCK_REALTIME_COARSE, &time);
  return static_cast<std::int64_t>(time.tv_sec) * 1000 + time.tv_nsec / 1'000'000;
}

}  // namespace

bool Flow::submit(Topic& topic, const Record& record) {
  const SlotId id = records_.take(record, topic);
  switch (step(topic, id)) {
    case Step::done:
      return true;
    case Step::later:
      records_.keep_waiting(id);
      if (topic.state != Topic::State::open) pipe_.wake();
      return true;
    default:
      records_.untake(id);
      return false;
  }
}

void Flow::pump(Topic& topic) {
  Line& line = topic.line;
  while (topic.state == Topic::State::open) {
    if (line.search && topic.sent.in_flight > 0) return;
    if (!line.aside.empty() && topic.sent.in_flight == 0 &&
        (line.empty() || line.aside.is_due() || has_searched_all(line)))
      records_.return_aside(topic);
    if (has_searched_all(line)) {
      line.search.reset();
      if (const auto bytes = topic.limits.guess.safe()) topic.limits.route = producers_.sizes().route_for(*bytes);
    }
    if (line.empty() || !(line.search ? send_group(topic) : send_next(topic))) return;
  }
}

bool Flow::has_searched_all(const Line& line) const {
  return line.search && (line.waiting.empty() || records_[line.waiting.front()].record.ticket > line.search->until);
}

// False: it has to wait.
bool Flow::send_next(Topic& topic) {
  auto& from = topic.line.next();
  const SlotId id = from.front();
  from.pop_front();
  if (step(topic, id) == Step::done) return true;
  from.push_front(id);
  return false;
}

bool Flow::send_group(Topic& topic) {
  Line& line = topic.line;
  Search& search = *line.search;
  search.next_group();
  Slot& first = records_[line.next().front()];
  first.suspect |= search.group == 1;
  const Route route = topic.route(first);
  Producer* by = sends_alone(route) ? nullptr : producers_.get(route);
  if (by == nullptr) {
    search.last_group = search.group == 1 ? 1 : 0;  // a suspect says nothing about the size of groups
    // Records that have stood aside are all of different keys.
    return first.stood_aside ? gather(topic, [](const Slot& slot) { return slot.stood_aside; }) : send_next(topic);
  }
  const Partitions& partitions = topic.sent.partitions;
  const std::size_t most = std::min(search.group, producers_.config().batch_messages);
  GroupRoom room(producers_.sizes().of(route), topic.limits.guess.to_try(), topic.policy->retime);
  const Producer::Gathering one_batch(*by, topic.name, std::max(partitions.count(), 1));
  const bool goes_on = gather(topic, [&](const Slot& slot) {
    if (topic.sets_aside(slot)) return true;
    if (topic.route(slot) != route) return false;
    const bool fits = room.take(slot.record, slot.record.key ? partitions.of_key(*slot.record.key) : -1);
    return topic.sent.in_flight == 0 || (fits && topic.sent.in_flight < most);
  });
  search.last_group = topic.sent.in_flight;
  return goes_on;
}

bool Flow::gather(Topic& topic, const std::function<bool(const Slot&)>& belongs) {
  Line& line = topic.line;
  line.search->gathering = true;
  bool goes_on = true;
  while (goes_on && !line.empty() && belongs(records_[line.next().front()])) goes_on = send_next(topic);
  line.search->gathering = false;
  return goes_on;
}

Flow::Step Flow::step(Topic& topic, SlotId id) {
  Slot& slot = records_[id];
  if (topic.keys.blocked.behind(slot.record)) {
    records_.put_behind(id);
    return Step::done;
  }
  if (topic.line.aside.is_due()) {
    if (topic.sent.in_flight == 0) pipe_.wake();  // no report will
    return Step::later;
  }
  if (topic.sets_aside(slot)) {
    if (topic.line.aside.empty()) pipe_.wake();
    records_.set_aside(id);
    return Step::done;
  }
  const Route route = topic.route(slot);
  if (producers_.batches() == nullptr || !topic.may_send(route)) return Step::later;
  if (topic.policy->strict && !records_.owns_key(id)) return Step::done;
  if (auto refused = refusal(slot)) {
    if (must_read_limits(topic)) return Step::later;
    if (retime(slot, refused->error_code)) refused = refusal(slot);
    if (refused && !topic.limits.outdated) {
      topic.limits.verdicts = {};  // the limits tell it without a pause
      records_.refuse(id, *refused);
      return Step::done;
    }
  }
  // In a strict topic, or after standing aside, nothing of its key is on its way anyway; and a group is one batch.
  if (!topic.policy->strict && !(slot.stood_aside && sends_alone(route)) && !topic.line.gathers() &&
      topic.sent.in_flight > 0 && topic.sent.partitions.waits(slot.record.key, route, id))
    return Step::done;
  const auto error = give(topic, id, route);
  if (kafka::classify(error) == kafka::Failure::backpressure) return Step::full;
  if (error != RD_KAFKA_RESP_ERR_NO_ERROR) {
    not_acknowledged(id, error, {}, true);
    pipe_.wake();
  }
  return Step::done;
}

rd_kafka_resp_err_t Flow::give(Topic& topic, SlotId id, Route route) {
  Producer* by = producers_.get(route);
  if (by == nullptr) return RD_KAFKA_RESP_ERR__TRANSPORT;
  Sent& sent = topic.sent;
  auto& handle = sent.handles[static_cast<std::size_t>(route)];
  if (!handle) handle = by->topic(topic.name);
  if (!handle) return RD_KAFKA_RESP_ERR_TOPIC_EXCEPTION;
  Slot& slot = records_[id];
  const auto timestamp_ms = slot.retimed ? std::optional(wall_clock_ms()) : std::nullopt;
  // As an integer, not an address: a slot moves when their number grows.
  auto* opaque = reinterpret_cast<void*>(static_cast<std::uintptr_t>(id));
  const std::int32_t partition = slot.record.key ? -1 : topic.partition_without_key(slot.record.ticket);
  const auto error = by->send(handle.get(), slot.record, opaque, timestamp_ms, partition);
  const Placed placed = take_placed();
  if (error != RD_KAFKA_RESP_ERR_NO_ERROR) return error;
  if (sent.in_flight == 0) sent.busy_since = Clock::now();
  if (!topic.policy->strict) {
    sent.unplaced = slot.record.key && placed.partition < 0;  // a new producer has yet to hear of the topic
    slot.first_of = sent.partitions.sent(placed, route, sent.busy_since);
  }
  sent.partitions.count_is(placed.count);
  silence_.given(slot);
  sent.last_route = route;
  topic.limits.used = true;
  if (records_.sent(id)) {
    const auto now = Clock::now();
    health_.waiting(true, now);
    silence_.first_on_its_way(now);
  }
  return RD_KAFKA_RESP_ERR_NO_ERROR;
}

std::optional<Refusal> Flow::refusal(const Slot& slot) const {
  const Limits& known = slot.topic->limits.known;
  const bool timed = known.before_max_ms || known.after_max_ms;
  const bool compressed = producers_.config().compressed;
  return refuse_beforehand(slot.record, known, timed ? wall_clock_ms() : 0, compressed, slot.retimed);
}

// True: what is refused for its time may go with the present time. One of the future may not: its writer's clock is wrong.
bool Flow::retime(Slot& slot, int error_code) {
  if (error_code != RD_KAFKA_RESP_ERR_INVALID_TIMESTAMP || !slot.topic->policy->retime || slot.retimed) return false;
  slot.retimed = slot.record.timestamp_ms < wall_clock_ms();
  return slot.retimed;
}

// A record is not given up for a limit that may have been raised since. True: the limits are being read anew.
bool Flow::must_read_limits(Topic& topic) {
  const auto now = Clock::now();
  if (topic.limits.trusted(now)) return false;
  limits_.read_anew(topic, now);
  return topic.state == Topic::State::reading_limits;
}

void Flow::acknowledged(SlotId id, std::int32_t partition, std::int64_t offset, Clock::time_point now) {
  const Slot& slot = records_[id];
  Topic& topic = *slot.topic;
  if (topic.hold) refusing_.end(topic);
  topic.sent.acknowledged = true;
  topic.proving = false;
  silence_.acknowledged(slot, now);
  producers_.acknowledged();
  records_.first_reported(id, true);
  if (partition >= 0) topic.sent.partitions.acknowledged(partition, topic.sent.last_route, slot.given_as, now);
  if (topic.failing_since) {
    topic.failing_since.reset();
    topic.error = RD_KAFKA_RESP_ERR_NO_ERROR;
  }
  topic.lookup.tries = 0;
  const Record& record = slot.record;
  topic.limits.verdicts.taken(record);
  if (!topic.keys.trails.empty() && record.key) topic.keys.trails.acknowledged(*record.key, record.ticket);
  records_.finish(id, {record.ticket, Outcome::Kind::published, partition, offset, 0, 0, {}});
}

void Flow::not_acknowledged(SlotId id, rd_kafka_resp_err_t error, std::string_view detail, bool alone) {
  Slot& slot = records_[id];
  Topic& topic = *slot.topic;
  records_.first_reported(id, false);
  const kafka::Failure failure = kafka::classify(error);
  if (failure == kafka::Failure::record && topic.line.search) topic.line.search->refused();
  if (failure == kafka::Failure::record && alone) {
    slot.suspect = true;
    // A broker that names invalid records judges a whole batch at once, and with one partition no other batch pays for it.
    const bool batch_is_faster = !sends_alone(topic.sent.last_route) && topic.sent.partitions.count() == 1;
    if (slot.where == Slot::Where::in_flight && !batch_is_faster) topic.limits.verdicts.refused(slot.record, error);
    // Kafka has judged it on its own merits, so the topic takes records.
    if (topic.hold && slot.where == Slot::Where::in_flight) refusing_.end(topic);
    if (!must_judge_anew(slot) && !retime(slot, error))
      return records_.refuse(id, {error, reason_of(slot, error, detail)});
  }
  records_.send_again(id);
  if (failure == kafka::Failure::record) {
    Search& search = topic.line.search ? *topic.line.search : topic.line.search.emplace();
    search.until = std::max(search.until, slot.record.ticket);
  } else if (failure == kafka::Failure::neighbour && !topic.line.search) {
    topic.line.search.emplace();  // with nothing to find: the topic goes on without a pause and a look-up
  } else if (failure == kafka::Failure::topic) {
    topic.error = error;
    if (!topic.failing_since) topic.failing_since = Clock::now();
  } else if (failure == kafka::Failure::producer && !producers_.have_failed()) {
    producers_.failed({error, rd_kafka_err2str(error)});
  }
}

// The limits that we know let it pass, so they have changed, and the reason would name old ones. True, once: they are read first.
bool Flow::must_judge_anew(Slot& slot) const {
  return slot.where == Slot::Where::in_flight && limits_.readable() && !slot.topic->limits.trusted(Clock::now()) &&
         !std::exchange(slot.judged_anew, true);
}

std::string Flow::reason_of(const Slot& slot, rd_kafka_resp_err_t error, std::string_view detail) const {
  const bool compressed = producers_.config().compressed;
  const Judged judged{slot.record, slot.topic->limits.known, wall_clock_ms(), slot.retimed, compressed};
  if (slot.where != Slot::Where::in_flight && error == RD_KAFKA_RESP_ERR_MSG_SIZE_TOO_LARGE)
    return own_limit_reason(judged, max_message_bytes_);
  return record_reason(judged, error, detail);
}

}  // namespace outbox::publish
