// The inside of Publisher. One thread, no locks: librdkafka's threads only fill queues, write into the wake pipe, choose partitions
// (partitions.cpp) and look up brokers (kafka/resolver.hpp).
//
//   publisher.cpp  submit, poll: what happens in which order
//   report.cpp     what comes back from librdkafka
//   renew.cpp      producers: start, replace after a fatal error or for topics that are stuck, absent or idle, end
//
// Each object below has the state of one thing and uses only those that stand before it.
#pragma once

#include <chrono>
#include <optional>
#include <string_view>
#include <vector>

#include "kafka/handles.hpp"
#include "kafka/health.hpp"
#include "kafka/log.hpp"
#include "kafka/wake.hpp"
#include "publish/absent.hpp"
#include "publish/flow.hpp"
#include "publish/limits_reader.hpp"
#include "publish/lookup.hpp"
#include "publish/producers.hpp"
#include "publish/publisher.hpp"
#include "publish/records.hpp"
#include "publish/refusing.hpp"
#include "publish/silence.hpp"
#include "publish/topic.hpp"

namespace outbox::publish {

// Says what happens in which order. Owner: Publisher, as long as it lives.
struct Publisher::Impl {
  using Routes = Producers::Routes;

  explicit Impl(Settings given);

  // publisher.cpp
  bool submit(const Record& record);
  void poll(std::vector<Outcome>& outcomes);
  [[nodiscard]] std::optional<Clock::time_point> next_poll() const;
  void tend_topics(Clock::time_point now, std::chrono::milliseconds for_lookups);
  void tend_topic(Topic& topic, Clock::time_point now);
  void drained(Topic& topic, Clock::time_point now);
  void ask_policy(Topic& topic) const;
  void policies_changed();
  void watch(std::string_view name, int error_code);

  // report.cpp
  bool serve_events();
  void on_event(const kafka::EventHandle& event, Route route);
  void on_reports(const kafka::EventHandle& event, Route route);
  using Messages = std::vector<const rd_kafka_message_t*>;
  void on_too_large(const Messages& batch);
  void on_failures(const Messages& failed, bool others_are_valid, Route route);

  // renew.cpp
  bool start(Clock::time_point now);
  void renew_if_failed(Clock::time_point now);
  void collect(Routes routes, Clock::time_point deadline);
  void settle(Routes routes, std::chrono::milliseconds limit);
  void end_producers(Routes routes);
  void part_from_silent(Clock::time_point now);
  void hold_silent(const SilenceWatch::Silent& silent, Clock::time_point now);
  void forget_idle(Clock::time_point now);
  void forget_absent(Clock::time_point now);
  [[nodiscard]] std::optional<Clock::time_point> forget_at() const;
  void send_rest(Clock::time_point deadline);
  void close(std::chrono::milliseconds limit);

  Settings settings;
  kafka::Scrubber scrub{settings.properties};
  kafka::Log log;
  kafka::HealthWatch health;
  kafka::WakePipe pipe;
  Producers producers{settings, scrub, log, health, pipe};
  Topics topics;
  Records records{topics, scrub};
  LimitsReader limits{topics, settings.check_limits};
  SilenceWatch silence{settings.stall_timeout};
  RefusingTopics refusing{topics, records, scrub, settings.stall_timeout};
  AbsentTopics absent;
  TopicLookups lookups{producers, topics, records, refusing, absent, limits, health};
  Flow flow{producers, records, limits, silence, refusing, health, pipe, settings.max_message_bytes};

  static constexpr std::size_t many_topics = 500;
  Clock::time_point look_for_idle_at{};
  bool closing = false;  // takes no more
  bool closed = false;
  bool more_events = false;
};

}  // namespace outbox::publish
