#include "base/kafka/health.hpp"

#include <algorithm>

#include "base/kafka/failure.hpp"
#include "base/kafka/login/token_provider.hpp"

namespace outbox::kafka {

void HealthWatch::unconfigured(std::string reason) {
  state_ = Health::State::unconfigured;
  code_ = Code::bad_options;
  trouble_ = std::move(reason);
}

void HealthWatch::error(rd_kafka_resp_err_t code, const std::string& text, Clock::time_point now) {
  // Behind a refused authentication librdkafka also says that all brokers are down, and goes on trying.
  if (classify(code) == Failure::configuration) {
    trouble_ =
        (code == RD_KAFKA_RESP_ERR__SSL ? "no TLS connection to Kafka: " : "Kafka does not let this client in: ") +
        text;
    if (code == RD_KAFKA_RESP_ERR__AUTHENTICATION || code == RD_KAFKA_RESP_ERR_SASL_AUTHENTICATION_FAILED)
      trouble_ +=
          tokens_
              ? "; it refuses the token, so compare its audience and issuer with what the brokers expect"
              : "; see sasl.username and sasl.password of the user mapping, and sasl.mechanism of the foreign server";
    code_ = code == RD_KAFKA_RESP_ERR__SSL ? Code::tls_failed : Code::login_refused;
    if (tokens_ && code_ == Code::login_refused) tokens_->note_refusal();
    refused_entry_ = true;
    refused_at_ = now;
    no_write_since_.reset();
    return;
  }
  if (code != RD_KAFKA_RESP_ERR__ALL_BROKERS_DOWN) {
    hint_ = text;
    return;
  }
  if (refused_entry_ && now - refused_at_ < refusal_lasts) return;
  // It reads nothing meanwhile, and librdkafka gives up a connection whose request has no answer after socket.timeout.ms.
  if (is_throttled(now)) return;
  refused_entry_ = false;
  no_write_since_.reset();
  code_ = Code::brokers_down;
  trouble_ = "all brokers are down";
}

void HealthWatch::producer_failed(std::string text) {
  code_ = Code::producer_failed;
  trouble_ = "the producer failed and is replaced: " + std::move(text);
}

void HealthWatch::may_not_write(std::string text, Clock::time_point now) {
  code_ = Code::may_not_write;
  trouble_ = std::move(text);
  no_write_since_ = now;
}

void HealthWatch::acknowledged(Clock::time_point now) {
  forget_trouble();
  if (waiting_since_) waiting_since_ = now;
}

void HealthWatch::answered(Clock::time_point now) {
  if (!no_write_since_ || now - *no_write_since_ >= refusal_lasts) forget_trouble();
}

void HealthWatch::forget_trouble() {
  if (!configured()) return;
  trouble_.clear();
  hint_.clear();
  code_ = Code::none;
  refused_entry_ = false;
  no_write_since_.reset();
}

// Zero is said by brokers that do not throttle; others may go on.
void HealthWatch::throttled(std::chrono::milliseconds pause, Clock::time_point now) {
  if (pause.count() > 0) throttled_until_ = std::max(throttled_until_, now + pause + answer_timeout);
}

void HealthWatch::waiting(bool any, Clock::time_point now) {
  if (!any) {
    waiting_since_.reset();
  } else if (!waiting_since_) {
    waiting_since_ = now;
  }
}

bool HealthWatch::in_trouble() const {
  return !trouble_.empty() || (lacks_token() && !tokens_->status().failure.empty());
}

bool HealthWatch::lacks_token() const { return tokens_ && !tokens_->status().has_token; }

// Without a token librdkafka connects to no broker, so all of them seem to be down.
Health HealthWatch::get(Clock::time_point now) const {
  Health health = of_brokers(now);
  if (!tokens_ || !configured()) return health;
  const auto [has_token, failure] = tokens_->status();
  if (!has_token && (health.state != Health::State::ok || !failure.empty()))
    return {Health::State::backing_off, Code::no_token,
            "there is no token for new connections to Kafka: " +
                (failure.empty() ? "the request for one has no answer yet" : failure)};
  if (!failure.empty() && health.code == Code::none)
    return {Health::State::ok, Code::no_token, "the token for Kafka is still valid, and cannot be renewed: " + failure};
  return health;
}

Health HealthWatch::of_brokers(Clock::time_point now) const {
  if (!configured()) return {state_, code_, trouble_};
  if (code_ == Code::brokers_down) return {Health::State::backing_off, code_, all_down_reason()};
  if (!trouble_.empty()) return {Health::State::backing_off, code_, trouble_};
  if (waiting_since_ && is_throttled(now))
    return {Health::State::ok, Code::throttled,
            "Kafka throttles this client, so messages wait: it is above the quota producer_byte_rate (or "
            "request_percentage) that the brokers have for its user or client.id; see kafka-configs.sh, or "
            "the throughput units of Event Hubs"};
  if (!waiting_since_ || now - *waiting_since_ < answer_timeout) return {};
  std::string reason = "Kafka has acknowledged nothing for more than " + std::to_string(answer_timeout.count()) + " s";
  if (!hint_.empty()) reason += ": " + hint_;
  return {Health::State::backing_off, Code::no_acknowledgement, std::move(reason)};
}

std::string HealthWatch::all_down_reason() const {
  return trouble_ + (hint_.empty() ? "" : ": " + hint_) +
         "; see whether they run and can be reached, and bootstrap.servers of the foreign server";
}

std::optional<Clock::time_point> HealthWatch::answer_deadline(Clock::time_point now) const {
  if (!waiting_since_ || in_trouble()) return std::nullopt;
  const auto deadline = std::max(*waiting_since_ + answer_timeout, throttled_until_);
  return deadline > now ? std::optional(deadline) : std::nullopt;
}

}  // namespace outbox::kafka
