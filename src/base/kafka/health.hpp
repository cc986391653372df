// Is Kafka there? Kept from acknowledgements, answers and errors, since librdkafka itself reports nothing for a
// message that merely waits (message.timeout.ms=0).
#pragma once

#include <librdkafka/rdkafka.h>

#include <memory>
#include <optional>
#include <string>

#include "base/kafka/client.hpp"

namespace outbox::kafka {

class TokenProvider;

class HealthWatch {
 public:
  static constexpr std::chrono::seconds answer_timeout{5};

  void unconfigured(std::string reason);
  void watch_tokens(std::shared_ptr<TokenProvider> tokens) { tokens_ = std::move(tokens); }
  // `text`: scrubbed, without counts. An error of one broker alone is only a hint; that all are down, or that we may not in, is trouble.
  void error(rd_kafka_resp_err_t code, const std::string& text, Clock::time_point now);
  void producer_failed(std::string text);
  // The producer failed, and so will the next: that other requests are answered says nothing.
  void may_not_write(std::string text, Clock::time_point now);

  void acknowledged(Clock::time_point now);
  void answered(Clock::time_point now);  // a broker answered something else than a produce request
  // A broker answers and reads nothing more of us for so long.
  void throttled(std::chrono::milliseconds pause, Clock::time_point now);
  // Called when messages are given to librdkafka that had none, and when it has none left.
  void waiting(bool any, Clock::time_point now);

  [[nodiscard]] bool configured() const { return state_ != Health::State::unconfigured; }
  [[nodiscard]] bool in_trouble() const;
  // New connections cannot log in, so a partition may wait although its broker is well.
  [[nodiscard]] bool lacks_token() const;
  // Messages may wait because of the quota, not because a broker fails to answer.
  [[nodiscard]] bool is_throttled(Clock::time_point now) const { return now < throttled_until_; }
  [[nodiscard]] Health get(Clock::time_point now) const;
  // When the lack of acknowledgements becomes trouble.
  [[nodiscard]] std::optional<Clock::time_point> answer_deadline(Clock::time_point now) const;

 private:
  // librdkafka repeats an error of a connection every 30 s; between two producers that fail are at most 25.6 s (restart_backoff.hpp).
  static constexpr std::chrono::seconds refusal_lasts{40};

  void forget_trouble();
  [[nodiscard]] Health of_brokers(Clock::time_point now) const;
  [[nodiscard]] std::string all_down_reason() const;

  std::shared_ptr<TokenProvider> tokens_;  // null: outbox makes none for this client
  Health::State state_ = Health::State::ok;
  std::string trouble_;
  std::string hint_;        // last error of a single broker
  Code code_ = Code::none;  // of trouble_
  bool refused_entry_ =
      false;  // trouble_ is about authentication or certificates: more telling than "all brokers are down"
  Clock::time_point refused_at_{};
  std::optional<Clock::time_point> no_write_since_;  // the last time that it was said
  Clock::time_point throttled_until_{};              // or a little longer, until the next answer should be here
  std::optional<Clock::time_point> waiting_since_;   // or the last acknowledgement, when that was later
};

}  // namespace outbox::kafka
