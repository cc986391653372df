#include "publish/limits_reader.hpp"

#include <algorithm>
#include <string>
#include <utility>
#include <vector>

namespace outbox::publish {

namespace {

constexpr std::chrono::seconds limits_age{60};

}  // namespace

void LimitsReader::read_then_open(Topic& topic, Clock::time_point now) {
  constexpr std::chrono::seconds patience{5};
  TopicLimits& limits = topic.limits;
  const bool fresh = limits.read_at && now - *limits.read_at < limits_age && !limits.wanted;
  if (!readable_ || fresh) {
    limits.outdated |= !fresh;
    limits.wanted = false;
    topic.state = Topic::State::open;
    return;
  }
  limits.wanted = wanted_ = true;
  topic.state = Topic::State::reading_limits;
  limits.deadline = now + patience;
}

void LimitsReader::open_if_read(Topic& topic, Clock::time_point now) const {
  const TopicLimits& limits = topic.limits;
  const bool answered = !limits.wanted && !limits.asked;
  if (answered || !readable_ || now >= limits.deadline) topic.state = Topic::State::open;
}

void LimitsReader::request(Producer& producer) {
  constexpr std::size_t most = 100;
  constexpr std::chrono::seconds timeout{5};
  if (!wanted_ || under_way_ || !readable_) return;
  std::vector<std::string> names;
  wanted_ = false;
  topics_.for_each([&](Topic& topic) {
    if (!topic.limits.wanted) return;
    // librdkafka rejects an answer that has a topic twice, as for two partitions of it.
    const bool named = topic.whole != nullptr && std::ranges::find(names, topic.name) != names.end();
    if (!named && names.size() == most) {
      wanted_ = true;
      return;
    }
    topic.limits.wanted = false;
    topic.limits.asked = true;
    if (!named) names.push_back(topic.name);
  });
  if (names.empty()) return;
  under_way_ = true;
  producer.request_limits(names, brokers_tell_, timeout);
}

void LimitsReader::answered(const kafka::EventHandle& event, BatchSizes& sizes) {
  const auto now = Clock::now();
  const auto error = rd_kafka_event_error(event.get());
  under_way_ = false;
  if (error == RD_KAFKA_RESP_ERR__UNSUPPORTED_FEATURE || error == RD_KAFKA_RESP_ERR_UNSUPPORTED_VERSION)
    supported_ = readable_ = false;
  topics_.for_each(
      [](Topic& topic) { (topic.whole != nullptr ? *topic.whole : topic).limits.outdated |= topic.limits.asked; });
  const LimitsAnswer answer = read_limits(event.get());
  // Not repeated without an answer: Kafka logs each question of a client without the right, and for it others may refuse all.
  brokers_tell_ = answer.request_bytes.has_value();
  for (const auto& [name, known] : answer.topics) {
    Topic* topic = topics_.find(name);
    if (topic == nullptr) continue;
    topic->limits.known = known;
    topic->limits.known.request_bytes = answer.request_bytes;
    topic->limits.outdated = false;
    if (!known.max_message_bytes) continue;
    topic->limits.route = sizes.route_for(*known.max_message_bytes);
    topic->limits.guess = {};
  }
  topics_.for_each([&](Topic& topic) {
    if (!std::exchange(topic.limits.asked, false)) return;
    topic.limits.read_at = now;
    if (topic.whole != nullptr) {
      const TopicLimits& its = topic.whole->limits;
      topic.limits.known = its.known;
      topic.limits.route = its.route;
      topic.limits.outdated = its.outdated;
    }
    topic.limits.wanted = topic.limits.wanted && readable_;
  });
}

// An operator may raise or lower a limit at any time; a topic in use hears of it within a minute.
void LimitsReader::refresh(Clock::time_point now) {
  if (!readable_ || now < next_refresh_) return;
  next_refresh_ = now + limits_age;
  topics_.for_each([&](Topic& topic) {
    if (!std::exchange(topic.limits.used, false) || topic.state != Topic::State::open) return;
    topic.limits.wanted = wanted_ = true;
  });
}

void LimitsReader::producer_started(Clock::time_point now) { next_refresh_ = now + limits_age; }

// It will not answer any more.
void LimitsReader::producer_ended() {
  under_way_ = false;
  topics_.for_each([&](Topic& topic) {
    if (std::exchange(topic.limits.asked, false)) topic.limits.wanted = wanted_ = true;
  });
}

}  // namespace outbox::publish
