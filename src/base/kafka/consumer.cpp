#include "base/kafka/consumer.hpp"

#include <syslog.h>

#include <algorithm>

#include "base/kafka/conf.hpp"
#include "base/kafka/failure.hpp"

namespace outbox::kafka {

namespace {

// The first ID that librdkafka learns replaces one of zeros, in Base64.
bool tells_of_new_topic_id(std::string_view line) {
  return line.find(" changed id from ") != std::string_view::npos &&
         line.find(" from AAAAAAAAAAAAAAAAAAAAAA") == std::string_view::npos;
}

}  // namespace

Consumer::Consumer(const std::vector<Property>& defaults, const std::vector<Property>& properties,
                   const std::vector<Property>& fixed)
    : scrub_(properties), wants_debug_(std::ranges::count(properties, "debug", &Property::first) > 0) {
  std::vector<Property> ours = defaults;
  ours.emplace_back("client.id", "outbox");
  Conf conf(ours, properties);
  conf.set({
      {"enable.auto.commit", "false"},
      {"enable.auto.offset.store", "false"},
      {"allow.auto.create.topics", "false"},
      {"topic.metadata.propagation.max.ms", "0"},  // a topic that was deleted is reported at once
  });
  conf.set(fixed);
  std::string error = conf.error();
  ConfHandle handle = conf.take();
  callbacks_.use_in(handle.get());
  watch_connections(handle.get());
  rd_kafka_conf_set_events(handle.get(), RD_KAFKA_EVENT_ERROR | RD_KAFKA_EVENT_LOG);
  if (error.empty()) client_ = make_client(RD_KAFKA_CONSUMER, std::move(handle), error);
  if (!client_) {
    health_.unconfigured(scrub_(error));
    return;
  }
  callbacks_.begin(client_.get(), properties);
  events_.reset(rd_kafka_queue_get_main(client_.get()));
  rd_kafka_set_log_queue(client_.get(), events_.get());
}

// librdkafka has no event for a new connection, but each one begins with the request ApiVersions. The interceptor runs on the
// connection's thread, before that can fetch anything.
void Consumer::watch_connections(rd_kafka_conf_t* conf) {
  static constexpr auto on_response = [](rd_kafka_t*, int, const char*, std::int32_t broker, std::int16_t request,
                                         std::int16_t, std::int32_t, std::size_t, std::int64_t, rd_kafka_resp_err_t,
                                         void* self) {
    constexpr std::int16_t fetch = 1;
    constexpr std::int16_t api_versions = 18;
    auto* consumer = static_cast<Consumer*>(self);
    if (request == fetch) consumer->fetches_++;
    if (request == api_versions && broker >= 0 && consumer->fetches_ > 0) consumer->reconnects_++;
    return RD_KAFKA_RESP_ERR_NO_ERROR;
  };
  const auto on_new = [](rd_kafka_t* client, const rd_kafka_conf_t*, void* self, char*, std::size_t) {
    return rd_kafka_interceptor_add_on_response_received(client, "outbox", on_response, self);
  };
  rd_kafka_conf_interceptor_add_on_new(conf, "outbox", on_new, this);
}

TopicHandle Consumer::open(const std::string& topic) {
  if (!client_) return nullptr;
  TopicHandle handle(rd_kafka_topic_new(client_.get(), topic.c_str(), nullptr));
  if (!handle) health_.unconfigured(rd_kafka_err2str(rd_kafka_last_error()));
  return handle;
}

std::vector<LogLine> Consumer::poll(const OnError& on_error) {
  if (!client_) return {};
  while (const EventHandle event{rd_kafka_queue_poll(events_.get(), 0)}) {
    const char* facility = nullptr;
    const char* text = nullptr;
    int severity = 0;
    if (rd_kafka_event_type(event.get()) == RD_KAFKA_EVENT_ERROR) {
      const std::string reason = scrub_(without_counts(rd_kafka_event_error_string(event.get())));
      health_.error(rd_kafka_event_error(event.get()), reason, Clock::now());
      if (on_error) on_error(rd_kafka_event_error(event.get()), reason);
      if (fetches_ > 0) reconnects_++;
    } else if (rd_kafka_event_log(event.get(), &facility, &text, &severity) == 0) {
      if (tells_of_new_topic_id(text)) reconnects_++;
      if (severity == LOG_DEBUG && !wants_debug_) continue;
      // The foreign server has options for producers, too.
      if (std::string_view(facility) != "CONFWARN") log_.add(severity, scrub_(text), Clock::now());
    }
  }
  return log_.take();
}

Health trouble_of(rd_kafka_resp_err_t error, const std::string& what) {
  constexpr auto state = Health::State::backing_off;
  if (error == RD_KAFKA_RESP_ERR_UNKNOWN_TOPIC_OR_PART || error == RD_KAFKA_RESP_ERR__UNKNOWN_TOPIC)
    return {state, Code::topic_missing, "the topic does not exist; it is read once it is created"};
  if (error == RD_KAFKA_RESP_ERR_TOPIC_AUTHORIZATION_FAILED)
    return {state, Code::may_not_read, "Kafka does not let this client read the topic: it needs an ACL for Read"};
  if (error == RD_KAFKA_RESP_ERR_GROUP_AUTHORIZATION_FAILED)
    return {state, Code::may_not_read, "Kafka does not let this client see the group: it needs an ACL for Describe"};
  return {state, Code::cannot_read, what + ": " + rd_kafka_err2str(error)};
}

}  // namespace outbox::kafka
