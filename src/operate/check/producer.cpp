// The steps that need a producer like the worker's. It never hears of a topic, so it can neither write to one nor create one.
#include "send/publish/producer.hpp"

#include "base/net/wake.hpp"
#include "operate/check/steps.hpp"
#include "send/publish/config.hpp"

namespace outbox::check {

namespace {

struct TrialProducer {
  // The option `name` takes the place of the operator's. Where there is no producer, `error` says why.
  TrialProducer(const publish::Settings& settings, const char* name, const char* value) : scrub(settings.properties) {
    publish::Config config = publish::make_config(settings, publish::Route::batches);
    if (config.handle) {
      rd_kafka_conf_set(config.handle.get(), name, value, nullptr, 0);
      rd_kafka_conf_set_events(config.handle.get(), RD_KAFKA_EVENT_STATS | RD_KAFKA_EVENT_ERROR | RD_KAFKA_EVENT_LOG);
      producer = publish::Producer::create(std::move(config.handle), settings.properties, health, pipe.write_end(),
                                           config.error);
    }
    error = scrub(config.error);
  }

  kafka::Scrubber scrub;
  net::WakePipe pipe;
  kafka::HealthWatch health;
  std::unique_ptr<publish::Producer> producer;
  std::string error;
};

// librdkafka tells only in its statistics that a producer has its id.
Finding wait_for_producer_id(publish::Producer& producer, const kafka::Scrubber& scrub, const Report& report) {
  constexpr int turn_ms = 50;
  for (const auto deadline = kafka::Clock::now() + 2 * step_timeout; kafka::Clock::now() < deadline;) {
    report.throw_if_ended();
    const kafka::EventHandle event = producer.next_event(std::chrono::milliseconds(turn_ms));
    if (event && rd_kafka_event_type(event.get()) == RD_KAFKA_EVENT_STATS &&
        std::string_view(rd_kafka_event_stats(event.get())).find("\"Assigned\"") != std::string_view::npos)
      return {"right", "Write", std::nullopt,
              "an idempotent producer gets its id; only a record would prove Write on a topic"};
    const auto fatal = producer.fatal_error();
    if (!fatal) continue;
    if (fatal->code != RD_KAFKA_RESP_ERR_CLUSTER_AUTHORIZATION_FAILED)
      return {"right", "Write", false, "an idempotent producer fails: " + scrub(fatal->text), "See the broker's log."};
    return {"right", "Write", false, "refused: an idempotent producer gets no id, so nothing can be published",
            "Grant the Kafka user Write on the topics; with brokers before 2.8 also IdempotentWrite on the cluster."};
  }
  return {"right", "Write", false,
          "an idempotent producer asks for its id, but there is " + no_answer_within(2 * step_timeout),
          "Try again, and see the broker's log."};
}

}  // namespace

// Certificates and keys are read only when a client is made. Without addresses it connects to no broker.
std::optional<std::string> fault_of_options(const publish::Settings& settings) {
  const TrialProducer trial(settings, "bootstrap.servers", "");
  return trial.producer ? std::nullopt : std::optional(trial.error);
}

// An idempotent producer asks for its id as soon as it is connected.
void check_write(const publish::Settings& settings, Report& report) {
  const TrialProducer trial(settings, "statistics.interval.ms", "100");
  if (trial.producer)
    report.add(wait_for_producer_id(*trial.producer, trial.scrub, report));
  else
    report.add({"right", "Write", false, "librdkafka makes no producer: " + trial.error,
                "Correct the options of the foreign server."});
}

}  // namespace outbox::check
