#include "publish/producers.hpp"

#include <string>

#include "kafka/failure.hpp"
#include "kafka/library.hpp"
#include "publish/reason.hpp"

namespace outbox::publish {

bool Producers::start(Clock::time_point now) {
  if (now < start_after_) return false;
  auto& producer = producers_[static_cast<std::size_t>(Route::batches)];
  Config config = make_config(settings_, Route::batches);
  std::string error = config.error;
  if (config.handle) {
    config_ = std::move(config);
    sizes_.usual_is(config_.batch_bytes);
    producer = Producer::create(std::move(config_.handle), health_, pipe_.write_end(), error);
  }
  if (!producer && !known_good_) {
    health_.unconfigured(scrub_(configuration_reason(std::move(error))));
    return false;
  }
  if (!producer) {  // the configuration was good before; threads or memory may be short just now
    health_.producer_failed(scrub_(error));
    start_after_ = now + std::chrono::seconds(5);
    return false;
  }
  known_good_ = true;
  renewals_.started(now);
  return true;
}

Producer* Producers::make(Route route) {
  Config config = make_config(settings_, route, sizes_);
  if (!config.handle) return nullptr;
  std::string error;
  auto& producer = producers_[static_cast<std::size_t>(route)];
  producer = Producer::create(std::move(config.handle), health_, pipe_.write_end(), error);
  return producer.get();
}

void Producers::purge(Routes routes, Producer::Purge what) const {
  for (const Route route : routes)
    if (Producer* producer = find(route)) producer->purge(what);
}

void Producers::end(Routes routes) {
  for (const Route route : routes) {
    producers_[static_cast<std::size_t>(route)].reset();
    if (route == Route::batches) fatal_.reset();
  }
}

void Producers::on_error(const kafka::EventHandle& event, Route route) {
  constexpr int warning = 4;
  const auto now = Clock::now();
  const auto code = rd_kafka_event_error(event.get());
  const char* given = rd_kafka_event_error_string(event.get());
  std::string text = scrub_(kafka::without_counts(given != nullptr ? given : rd_kafka_err2str(code)));
  if (code == RD_KAFKA_RESP_ERR__SSL) text = kafka::tls_reason(text);
  if (kafka::classify(code) == kafka::Failure::configuration) {
    if (const auto warning_text = kafka::option_warning("sasl.mechanism", config_.mechanism))
      text += " (" + *warning_text + ")";
  }
  // A fatal error may come under its own code or under librdkafka's code for "fatal".
  const Producer* by = find(route);
  if (auto its = by != nullptr ? by->fatal_error() : std::nullopt)
    return failed({its->code, scrub_(std::move(its->text))});
  if (kafka::classify(code) == kafka::Failure::producer) return failed({code, text});
  // Of connections that fail librdkafka writes log lines itself; that all do is health's to say.
  if (kafka::classify(code) != kafka::Failure::broker && kafka::classify(code) != kafka::Failure::configuration)
    log_.add(warning, text, now);
  health_.error(code, text, now);
}

void Producers::on_log(const kafka::EventHandle& event) {
  const char* facility = nullptr;
  const char* text = nullptr;
  int severity = 0;
  if (rd_kafka_event_log(event.get(), &facility, &text, &severity) != 0) return;
  log_.add(severity, scrub_(std::string(facility) + ": " + text), Clock::now());
}

}  // namespace outbox::publish
