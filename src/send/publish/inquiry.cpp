#include "send/publish/inquiry.hpp"

#include <algorithm>

namespace outbox::publish {

namespace {

constexpr std::chrono::milliseconds shortest_timeout{250};
constexpr std::chrono::milliseconds longest_timeout{3000};
constexpr std::chrono::milliseconds longest_when_slow{10'000};  // as long as a producer waits by default

TopicMetadata metadata_of(const rd_kafka_metadata_topic_t& topic) {
  if (topic.err != RD_KAFKA_RESP_ERR_NO_ERROR && topic.err != RD_KAFKA_RESP_ERR_LEADER_NOT_AVAILABLE)
    return {topic.err};
  if (topic.partition_cnt == 0) return {RD_KAFKA_RESP_ERR_LEADER_NOT_AVAILABLE};  // it is being created
  TopicMetadata found;
  found.has_leader.resize(static_cast<std::size_t>(topic.partition_cnt));
  for (const auto& partition : std::span(topic.partitions, found.has_leader.size()))
    if (partition.id >= 0 && partition.id < topic.partition_cnt)
      found.has_leader[static_cast<std::size_t>(partition.id)] = partition.leader >= 0;
  return found;
}

Limits limits_in(const kafka::Configuration& configuration) {
  return limits_of(std::vector<ConfigEntry>(configuration.begin(), configuration.end()));
}

}  // namespace

bool Inquiry::connect() {
  constexpr std::chrono::minutes life{5};
  if (client_) return true;
  client_ = std::make_unique<kafka::Consumer>(std::vector<kafka::Property>{}, properties_, fixed_);
  close_at_ = Clock::now() + life;
  if (client_->handle() == nullptr) client_.reset();
  return client_ != nullptr;
}

void Inquiry::close_if_worn(bool is_idle) {
  constexpr std::size_t most_names = 500;
  if (!is_idle && Clock::now() < close_at_ && handles_.size() < most_names) return;
  handles_.clear();
  client_.reset();
}

std::vector<ConnectionError> Inquiry::take_errors() {
  std::vector<ConnectionError> errors;
  if (client_)
    client_->poll([&](rd_kafka_resp_err_t code, const std::string& text) { errors.emplace_back(code, text); });
  return errors;
}

Metadata Inquiry::by_name(std::span<const std::string> names) {
  if (!connect()) return {RD_KAFKA_RESP_ERR__FAIL};
  rd_kafka_topic_t* last = nullptr;
  for (const std::string& name : names) {
    kafka::TopicHandle& handle = handles_[name];
    if (!handle) handle.reset(rd_kafka_topic_new(client_->handle(), name.c_str(), nullptr));
    last = handle.get();
  }
  // librdkafka asks for one topic, or for all that have a handle.
  Metadata found = metadata(false, names.size() == 1 ? last : nullptr);
  for (const std::string& name : names)
    if (!handles_[name]) found.topics[name].error = RD_KAFKA_RESP_ERR_TOPIC_EXCEPTION;
  return found;
}

Metadata Inquiry::list_all() { return connect() ? metadata(true, nullptr) : Metadata{RD_KAFKA_RESP_ERR__FAIL}; }

// Nothing interrupts rd_kafka_metadata(), and the end of the process waits for it. So its timeout starts short, and grows only
// while a connected broker takes longer. A slow broker is given up for another one. If that is slow too, it gets more time, or no
// topic could be opened or created on a cluster that still acknowledges records.
Metadata Inquiry::metadata(bool all, rd_kafka_topic_t* only) {
  constexpr std::chrono::seconds to_connect{2};  // with TLS and SASL, from a busy machine
  const auto give_up_connecting = Clock::now() + to_connect;
  const rd_kafka_metadata_t* raw = nullptr;
  const auto longest = is_slow_ ? longest_when_slow : longest_timeout;
  for (;;) {
    timeout_ = std::clamp(timeout_, shortest_timeout, longest);
    const auto asked_at = Clock::now();
    const auto error =
        rd_kafka_metadata(client_->handle(), all ? 1 : 0, only, &raw, static_cast<int>(timeout_.count()));
    const bool timed_out = error == RD_KAFKA_RESP_ERR__TIMED_OUT;
    const bool gives_up = timed_out ? timeout_ == longest : Clock::now() >= give_up_connecting;
    const bool unconnected = error == RD_KAFKA_RESP_ERR__TRANSPORT;
    timeout_ = 2 * std::chrono::ceil<std::chrono::milliseconds>(Clock::now() - asked_at);
    if (error == RD_KAFKA_RESP_ERR_NO_ERROR) break;
    if (unconnected || gives_up) timeout_ = shortest_timeout;
    if (timed_out && gives_up) {
      close_at_ = {};  // librdkafka would ask the same broker again
      is_slow_ = true;
    }
    if (stopped_ || gives_up || !(timed_out || unconnected)) return {error};
  }
  if (timeout_ < longest_timeout) is_slow_ = false;
  const kafka::MetadataHandle answer(raw);
  const std::span brokers(raw->brokers, static_cast<std::size_t>(raw->broker_cnt));
  const auto controller = rd_kafka_controllerid(client_->handle(), 0);
  has_controller_ = std::ranges::find(brokers, controller, &rd_kafka_metadata_broker_t::id) != brokers.end();
  expects_controller_ |= has_controller_ || brokers.empty();
  Metadata found;
  for (const auto& topic : std::span(raw->topics, static_cast<std::size_t>(raw->topic_cnt)))
    if (topic.topic != nullptr) found.topics.emplace(topic.topic, metadata_of(topic));
  return found;
}

std::unordered_map<std::string, Limits> Inquiry::read_limits(std::span<const std::string> names) {
  constexpr std::size_t most_at_once = 100;
  std::unordered_map<std::string, Limits> found;
  for (std::size_t at = 0; at < names.size() && describes_configs_ && has_controller_; at += most_at_once) {
    const auto part = names.subspan(at, std::min(most_at_once, names.size() - at));
    const auto answer =
        kafka::describe_configs(client_->handle(), part, describes_brokers_ ? request_limit : nullptr, stopped_);
    describes_configs_ =
        answer.error != RD_KAFKA_RESP_ERR__UNSUPPORTED_FEATURE && answer.error != RD_KAFKA_RESP_ERR_UNSUPPORTED_VERSION;
    const auto request_bytes = limits_in(answer.broker).request_bytes;
    // Kafka logs each question of a client without the right, and some providers refuse the whole request for it.
    describes_brokers_ = request_bytes.has_value();
    for (const auto& [name, configuration] : answer.topics)
      (found[name] = limits_in(configuration)).request_bytes = request_bytes;
    if (answer.error != RD_KAFKA_RESP_ERR_NO_ERROR) break;
  }
  return found;
}

std::map<std::string, kafka::Creation> Inquiry::create(const std::map<std::string, kafka::Configuration>& topics) {
  if (has_controller_) return kafka::create_topics(client_->handle(), topics, stopped_);
  // Kafka lists no broker that has missed its heartbeats, although such a broker still answers. That passes, whereas a cluster
  // that never names a controller is not asked again.
  const auto error = expects_controller_ ? RD_KAFKA_RESP_ERR_NOT_CONTROLLER : RD_KAFKA_RESP_ERR__UNSUPPORTED_FEATURE;
  std::map<std::string, kafka::Creation> results;
  for (const auto& [name, entries] : topics) results[name] = {error};
  return results;
}

}  // namespace outbox::publish
