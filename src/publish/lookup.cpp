#include "publish/lookup.hpp"

#include <algorithm>
#include <utility>

#include "kafka/failure.hpp"
#include "publish/reason.hpp"

namespace outbox::publish {

using std::chrono::milliseconds;

namespace {

constexpr std::size_t few_by_name = 20;  // more are looked for in the list of all topics

}  // namespace

void TopicLookups::want(Topic& topic, Clock::time_point at) {
  topic.state = Topic::State::looking_up;
  topic.lookup.next_try = at;
  topics_.mark_busy(topic);
}

bool TopicLookups::make_handle(Topic& topic, Clock::time_point now) {
  auto& handle = topic.sent.handles[static_cast<std::size_t>(Route::batches)];
  handle = producers_.batches()->topic(topic.name);
  if (handle) return true;
  topic.error = RD_KAFKA_RESP_ERR_TOPIC_EXCEPTION;
  refuse_name(topic, now);
  return false;
}

void TopicLookups::ask_for(Topic& topic, Clock::time_point now) {
  if (many_ || now < topic.lookup.next_try || now < patience_.next() || budget_.count() <= 0) return;
  const auto before = Clock::now();
  if (!topic.has_handle() && !make_handle(topic, before)) return;
  const auto& handle = topic.sent.handles[static_cast<std::size_t>(Route::batches)];
  const auto answer = producers_.batches()->look_up(handle.get(), std::min(patience_.timeout(), budget_));
  const auto after = Clock::now();
  if (answered(answer, before, after)) return answered_for(topic, answer.topic, after);
  // Not the topic's fault: its grace begins again when somebody answers.
  topic.failing_since.reset();
  topic.lookup.back_off(after);
}

bool TopicLookups::answered(const Producer::Lookup& answer, Clock::time_point before, Clock::time_point now) {
  budget_ -= std::chrono::ceil<milliseconds>(now - before);
  if (answer.request == RD_KAFKA_RESP_ERR_NO_ERROR) {
    unanswered_ = 0;
    brokers_ = answer.brokers;
    health_.answered(now);
    patience_.answered(now - before);
    limits_.controller_known(answer.controller_known);
    return true;
  }
  not_answered(answer.request, now);
  if (answer.request == RD_KAFKA_RESP_ERR__TIMED_OUT)
    patience_.silent(now - before, now, brokers_);
  else
    patience_.nobody_connected(now);
  budget_ = milliseconds(0);
  return false;
}

// Newer versions of librdkafka do not say that all brokers are down while they know only those of bootstrap.servers.
void TopicLookups::not_answered(rd_kafka_resp_err_t error, Clock::time_point now) {
  constexpr int enough = 3;
  constexpr std::chrono::seconds to_connect{2};  // a new producer, with TLS and SASL, from a busy machine
  ++unanswered_;
  const bool nobody_connected = error == RD_KAFKA_RESP_ERR__TRANSPORT;
  if (nobody_connected && unanswered_ >= enough && now - producers_.started_at() >= to_connect)
    health_.error(RD_KAFKA_RESP_ERR__ALL_BROKERS_DOWN, {}, now);
}

// A database may have a topic a tenant. One request asks for all that are due, so that many topics do not wait in line. It
// names every topic that has a handle, and for each new handle librdkafka first asks by itself, so they are made few at a
// time: what is sent to the same broker for other topics waits behind these questions, as the answer does.
void TopicLookups::ask_for_many(Clock::time_point now, milliseconds budget) {
  constexpr milliseconds between_questions{50};
  constexpr milliseconds by_itself{1};  // takes librdkafka's own question for a new handle
  constexpr std::ptrdiff_t few = 3;
  budget_ = budget;
  look_for_missing(now);
  const auto& busy = topics_.busy();
  many_ = std::ranges::count_if(busy, [](const Topic* topic) { return topic->looks_up(); }) > few;
  open_known(now);
  constexpr std::chrono::seconds stale{10};
  if (listed_ && now - next_list_ > stale) listed_.reset();
  if (!many_ || now < std::max(patience_.next(), next_together_) || budget_.count() <= 0) return;
  std::vector<Topic*> due;
  for (Topic* topic : busy)
    if (topic->looks_up() && topic->has_handle() && now >= topic->lookup.next_try) due.push_back(topic);
  Clock::duration pause{};
  auto after = now;
  if (!due.empty()) {
    ask_together(due);
    after = Clock::now();
    // The answer grows with the topics that librdkafka knows.
    pause = std::max<Clock::duration>(between_questions, 4 * (after - now));
  }
  find_those_there(after);
  after = Clock::now();
  next_together_ = after + std::max<Clock::duration>(pause, make_handles(after) * by_itself);
}

// librdkafka asks the broker that it has used last, so each question may go to one that takes longer than the worker can wait. Its
// own question for a new handle has no such limit.
void TopicLookups::open_known(Clock::time_point now) {
  if (!opens_known() || now < next_open_known_) return;
  next_open_known_ = now + Patience::usual;
  const auto& busy = topics_.busy();
  for (std::size_t i = 0, seen = 0; i < busy.size() && seen < few_by_name; ++i) {
    Topic& topic = *busy[i];
    // librdkafka's partitions of a topic may be older than the topic's error.
    if (!topic.looks_up() || topic.error != RD_KAFKA_RESP_ERR_NO_ERROR) continue;
    ++seen;
    if ((topic.has_handle() || make_handle(topic, now)) && producers_.batches()->knows(topic.name))
      answered_for(topic, RD_KAFKA_RESP_ERR_NO_ERROR, now);
  }
}

// All that this client may see, as it was a moment ago: the answer is long where Kafka has many topics. Null: nobody answers.
const TopicLookups::Listed* TopicLookups::list_topics(Clock::time_point now) {
  constexpr std::chrono::milliseconds between_lists{500};
  if (now >= next_list_ && now >= patience_.next() && budget_.count() > 0) {
    const auto before = Clock::now();
    auto answer = producers_.batches()->list(patience_.timeout(budget_));
    const auto after = Clock::now();
    next_list_ = after + std::max<Clock::duration>(between_lists, 4 * (after - before));
    listed_.reset();
    if (answered(answer, before, after)) {
      std::erase_if(answer.topics, [](const auto& topic) { return topic.second != RD_KAFKA_RESP_ERR_NO_ERROR; });
      listed_ = std::move(answer.topics);
      listed_at_ = before;
    }
  }
  return listed_ ? &*listed_ : nullptr;
}

// Many that do not exist would keep those that do waiting in line. That one is not listed proves nothing: this client may not
// be allowed to see it, or asking for it may create it. But where others were asked for in vain it is set aside until it is
// its turn, as its records take the caller's room.
void TopicLookups::find_those_there(Clock::time_point now) {
  const auto is_new = [](const Topic* topic) {
    return topic->looks_up() && !topic->has_handle() && !topic->lookup.there;
  };
  auto& busy = topics_.busy();
  if (std::cmp_less_equal(std::ranges::count_if(busy, is_new), few_by_name)) return;
  const Listed* found = list_topics(now);
  if (found == nullptr) return;
  for (Topic* topic : busy) {
    if (!is_new(topic)) continue;
    topic->lookup.there = found->contains(topic->name);
    if (topic->lookup.there) continue;
    if (!topic->lookup.unlisted_since) topic->lookup.unlisted_since = listed_at_;
    if (seems_missing(*topic, listed_at_)) assume_missing(*topic, now);
  }
  std::stable_partition(busy.begin(), busy.end(), [](const Topic* topic) { return topic->lookup.there; });
}

// To ask for a topic has not created it.
bool TopicLookups::asked_in_vain_lately(Clock::time_point now) const {
  constexpr std::chrono::seconds lately{10};
  return last_in_vain_ && now - *last_in_vain_ < lately;
}

// Not there at `at`, and not there for longer than somebody takes to create it.
bool TopicLookups::seems_missing(const Topic& topic, Clock::time_point at) const {
  return asked_in_vain_lately(at) && topic.lookup.unlisted_since && at - *topic.lookup.unlisted_since >= Topic::grace;
}

void TopicLookups::ask_together(const std::vector<Topic*>& due) {
  const auto before = Clock::now();
  const auto answer = producers_.batches()->look_up(nullptr, patience_.timeout(budget_));
  const auto after = Clock::now();
  const bool good = answered(answer, before, after);
  for (Topic* topic : due) {
    const auto found = answer.topics.find(topic->name);
    if (good && found != answer.topics.end()) {
      answered_for(*topic, found->second, after);
    } else {
      // A slow answer is no outage; only when nobody is there does a topic's grace begin again.
      if (answer.request == RD_KAFKA_RESP_ERR__TRANSPORT) topic->failing_since.reset();
      topic->lookup.back_off(after);
    }
  }
}

// How many were made. A set of limited size has one, as librdkafka goes through all of them for each; others follow when
// these have a verdict. The first few are asked for early: their verdict tells what to make of the others.
int TopicLookups::make_handles(Clock::time_point now) {
  constexpr std::ptrdiff_t most = 1000;
  const auto& busy = topics_.busy();
  const auto asked = std::ranges::count_if(busy, [](const Topic* t) { return t->looks_up() && t->has_handle(); });
  const std::ptrdiff_t at_once = asked == 0 && !asked_in_vain_lately(now) ? few_by_name : 200;
  const bool some_are_there =
      std::ranges::any_of(busy, [](const Topic* t) { return t->lookup.there && t->looks_up() && !t->has_handle(); });
  const std::ptrdiff_t room = some_are_there ? 0 : std::min(at_once, most - asked);
  int made = 0;
  for (std::size_t i = 0; i < busy.size() && made < at_once; ++i) {
    Topic& topic = *busy[i];
    if (!topic.looks_up() || topic.has_handle() || now < topic.lookup.next_try || (made >= room && !topic.lookup.there))
      continue;
    if (make_handle(topic, now)) ++made;
  }
  return made;
}

void TopicLookups::answered_for(Topic& topic, rd_kafka_resp_err_t error, Clock::time_point now) {
  topic.lookup.there = false;
  const kafka::Failure failure = kafka::classify(error);
  if (failure == kafka::Failure::none) {
    topic.lookup.unlisted_since.reset();
    absent_.remove(topic);
    topic.error = RD_KAFKA_RESP_ERR_NO_ERROR;
    if (topic.hold && topic.hold->source == Hold::Source::look_up) refusing_.end(topic);
    return limits_.read_then_open(topic, now);
  }
  if (failure != kafka::Failure::topic) return topic.lookup.back_off(now);
  topic.error = error;
  if (!topic.failing_since) topic.failing_since = now;
  if (error == RD_KAFKA_RESP_ERR_TOPIC_EXCEPTION) return refuse_name(topic, now);
  const bool grace_is_over = now - *topic.failing_since >= Topic::grace;
  if (grace_is_over || (topic.hold && topic.hold->asked)) return is_missing(topic, now, true);
  if (seems_missing(topic, now) && assume_missing(topic, now)) return;
  topic.lookup.back_off(now);
  topic.lookup.next_try = std::min(topic.lookup.next_try, *topic.failing_since + Topic::grace);
}

// `asked`: Kafka was asked for this topic, not only for others.
void TopicLookups::is_missing(Topic& topic, Clock::time_point now, bool asked) {
  refusing_.begin(topic, Hold::Source::look_up, now, asked);
  if (asked) last_in_vain_ = now;
  if (topic.has_handle()) absent_.add(topic);
}

// Until an attempt of what is parked asks for it. False: this is one.
bool TopicLookups::assume_missing(Topic& topic, Clock::time_point now) {
  const auto is_attempt = [this](SlotId id) { return records_[id].record.again; };
  if (topic.hold || std::ranges::any_of(topic.line.waiting, is_attempt)) return false;
  topic.error = RD_KAFKA_RESP_ERR_UNKNOWN_TOPIC_OR_PART;
  is_missing(topic, now, false);
  return true;
}

void TopicLookups::refuse_name(Topic& topic, Clock::time_point now) {
  constexpr milliseconds recheck_after{500};
  const Refusal refusal{topic.error, topic_reason(topic.name, topic.error)};
  records_.collect_waiting(topic);
  for (const SlotId id : std::exchange(topic.line.waiting, {})) records_.refuse(id, refusal);
  if (topic.hold) refusing_.end(topic);
  topic.state = Topic::State::unknown;
  topic.lookup.next_try = now + recheck_after;
  topic.line.search.reset();
  topic.failing_since.reset();
  absent_.add(topic);
}

// Those that are due soon are asked for in the same request. Where they are many, the list of all topics tells which are
// there now: a request that names them costs librdkafka and the broker much more (see ask_for_many()), and the producer
// would go on asking for each.
void TopicLookups::look_for_missing(Clock::time_point now) {
  const std::vector<Topic*> due = refusing_.take_due(now);
  if (due.size() <= few_by_name) {
    for (Topic* topic : due) want(*topic, now);
  } else if (const Listed* found = list_topics(now)) {
    for (Topic* topic : due) {
      if (found->contains(topic->name))
        want(*topic, now);
      else
        refusing_.still_missing(*topic, now);
    }
  } else {
    refusing_.look_later(std::max({now + milliseconds(100), patience_.next(), next_list_}));
  }
}

void TopicLookups::probe_brokers(Clock::time_point now) {
  constexpr std::chrono::seconds interval{1};
  if (!health_.in_trouble() || records_.in_flight() > 0 || now < next_probe()) return;
  const auto answer = producers_.batches()->look_up(nullptr, patience_.timeout());
  const auto after = Clock::now();
  answered(answer, now, after);
  next_probe_ = after + interval;
}

}  // namespace outbox::publish
