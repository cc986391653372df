// The producers that there are: when one may start, with which configuration, and when it has to be replaced.
#pragma once

#include <syslog.h>

#include <memory>
#include <optional>
#include <span>
#include <string_view>
#include <utility>

#include "base/kafka/health.hpp"
#include "base/kafka/log.hpp"
#include "base/net/wake.hpp"
#include "send/publish/config.hpp"
#include "send/publish/producer.hpp"
#include "send/publish/restart_backoff.hpp"

namespace outbox::publish {

// Owner: the publisher, as long as it lives; before the topics, whose handles must go first.
class Producers {
 public:
  using Routes = std::span<const Route>;

  Producers(const Settings& settings, const kafka::Scrubber& scrub, kafka::Log& log, kafka::HealthWatch& health,
            const net::WakePipe& pipe)
      : settings_(settings), scrub_(scrub), log_(log), health_(health), pipe_(pipe) {}

  // Starts the producer for batches, without which there is no other. False: not now, and health says why.
  bool start(Clock::time_point now);
  [[nodiscard]] Producer* batches() const { return find(Route::batches); }
  [[nodiscard]] Producer* find(Route route) const { return producers_[route].get(); }
  // Made when it is first needed.
  Producer* get(Route route);
  void purge(Routes routes, int flags) const;
  void end(Routes routes);

  void on_error(const kafka::EventHandle& event, Route route);
  // An error of a connection, of a producer or of the client for lookups.
  void on_connection_error(rd_kafka_resp_err_t code, std::string_view words);
  void on_log(const kafka::EventHandle& event);
  void warn(std::string text) { log_.add(LOG_WARNING, std::move(text), Clock::now()); }

  // All producers are to be replaced.
  void failed(Producer::Fatal error) { fatal_ = std::move(error); }
  [[nodiscard]] bool have_failed() const { return fatal_.has_value(); }
  std::optional<Producer::Fatal> take_failure() { return std::exchange(fatal_, std::nullopt); }
  void start_later(Clock::time_point now) { start_after_ = backoff_.failed(now); }
  void acknowledged() { backoff_.acknowledged(); }

  [[nodiscard]] Clock::time_point start_after() const { return start_after_; }
  [[nodiscard]] const Config& config() const { return config_; }

 private:
  const Settings& settings_;
  const kafka::Scrubber& scrub_;
  kafka::Log& log_;
  kafka::HealthWatch& health_;
  const net::WakePipe& pipe_;

  ByRoute<std::unique_ptr<Producer>> producers_;
  Config config_;            // of the one for batches, without its handle
  bool known_good_ = false;  // there was a producer with it
  std::optional<Producer::Fatal> fatal_;
  RestartBackoff backoff_;
  Clock::time_point start_after_{};
};

}  // namespace outbox::publish
