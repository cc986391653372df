#include "send/publish/producers.hpp"

#include <string>

#include "base/kafka/failure.hpp"
#include "base/kafka/library.hpp"
#include "send/publish/reason.hpp"

namespace outbox::publish {

bool Producers::start(Clock::time_point now) {
  if (now < start_after_) return false;
  auto& producer = producers_[Route::batches];
  Config config = make_config(settings_, Route::batches);
  std::string error = config.error;
  if (config.handle) {
    config_ = std::move(config);
    producer = Producer::create(std::move(config_.handle), settings_.properties, health_, pipe_.write_end(), error);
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
  backoff_.started(now);
  return true;
}

Producer* Producers::get(Route route) {
  if (find(route) != nullptr || batches() == nullptr) return find(route);
  Config config = make_config(settings_, route);
  if (!config.handle) return nullptr;
  std::string error;
  auto& producer = producers_[route];
  producer = Producer::create(std::move(config.handle), settings_.properties, health_, pipe_.write_end(), error);
  return producer.get();
}

void Producers::purge(Routes routes, int flags) const {
  for (const Route route : routes)
    if (Producer* producer = find(route)) producer->purge(flags);
}

void Producers::end(Routes routes) {
  for (const Route route : routes) {
    producers_[route].reset();
    if (route == Route::batches) fatal_.reset();
  }
}

void Producers::on_error(const kafka::EventHandle& event, Route route) {
  const auto code = rd_kafka_event_error(event.get());
  const char* given = rd_kafka_event_error_string(event.get());
  const std::string_view words = given != nullptr ? given : rd_kafka_err2str(code);
  // A fatal error may come under its own code or under librdkafka's code for "fatal".
  const Producer* by = find(route);
  if (auto fatal = by != nullptr ? by->fatal_error() : std::nullopt) return failed({fatal->code, scrub_(fatal->text)});
  if (kafka::classify(code) == kafka::Failure::producer) return failed({code, scrub_(kafka::without_counts(words))});
  on_connection_error(code, words);
}

void Producers::on_connection_error(rd_kafka_resp_err_t code, std::string_view words) {
  const kafka::Failure failure = kafka::classify(code);
  std::string text = scrub_(kafka::without_counts(words));
  if (code == RD_KAFKA_RESP_ERR__SSL) text = kafka::tls_reason(text);
  if (failure == kafka::Failure::configuration) {
    if (const auto warning_text = kafka::option_warning("sasl.mechanism", config_.mechanism))
      text += " (" + *warning_text + ")";
  }
  // librdkafka writes log lines itself for connections that fail, and health says when all of them do.
  if (failure != kafka::Failure::broker && failure != kafka::Failure::configuration) warn(text);
  health_.error(code, text, Clock::now());
}

void Producers::on_log(const kafka::EventHandle& event) {
  const char* facility = nullptr;
  const char* text = nullptr;
  int severity = 0;
  if (rd_kafka_event_log(event.get(), &facility, &text, &severity) != 0) return;
  log_.add(severity, scrub_(std::string(facility) + ": " + text), Clock::now());
}

}  // namespace outbox::publish
