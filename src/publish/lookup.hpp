// Gets topics that are not known to be there, asks Kafka, and opens them with their limits or has them refused.
//
// librdkafka would report messages of an unknown topic after half a minute, all together, and keep the queue full for
// everybody meanwhile. It has no asynchronous call for this question before 2.3, so it is asked with a short timeout;
// while no broker is connected only one attempt is made in a poll.
#pragma once

#include <chrono>
#include <optional>
#include <string>
#include <unordered_map>
#include <vector>

#include "kafka/health.hpp"
#include "publish/absent.hpp"
#include "publish/limits_reader.hpp"
#include "publish/patience.hpp"
#include "publish/producers.hpp"
#include "publish/refusing.hpp"

namespace outbox::publish {

// Owner: the publisher, as long as it lives. All but want() needs a producer.
class TopicLookups {
 public:
  TopicLookups(Producers& producers, Topics& topics, Records& records, RefusingTopics& refusing, AbsentTopics& absent,
               LimitsReader& limits, kafka::HealthWatch& health)
      : producers_(producers),
        topics_(topics),
        records_(records),
        refusing_(refusing),
        absent_(absent),
        limits_(limits),
        health_(health) {}

  // To be asked for in the next poll(), at `at` at the earliest.
  void want(Topic& topic, Clock::time_point at);
  // Asks for those that are missing and, when there are many, for all that wait. `budget`: how long all questions of this
  // poll() may take.
  void ask_for_many(Clock::time_point now, std::chrono::milliseconds budget);
  void ask_for(Topic& topic, Clock::time_point now);
  // A name that Kafka does not accept will never do.
  void refuse_name(Topic& topic, Clock::time_point now);
  // With nothing in flight no acknowledgement will ever say that the brokers are back.
  void probe_brokers(Clock::time_point now);

  [[nodiscard]] std::chrono::milliseconds timeout() const { return patience_.timeout(); }
  [[nodiscard]] std::size_t brokers() const { return brokers_; }
  [[nodiscard]] bool unanswered() const { return unanswered_ > 0; }
  // Kafka has acknowledged a record, so it is there: nobody may have a reason to ask again.
  void acknowledged() { unanswered_ = 0; }
  // When a topic that is due may be asked for.
  [[nodiscard]] Clock::time_point next_question() const {
    // Those that wait for a place in the set are not asked for before somebody leaves it.
    const auto next = many_ ? std::max(patience_.next(), next_together_) : patience_.next();
    return opens_known() ? std::min(next, next_open_known_) : next;
  }
  [[nodiscard]] Clock::time_point next_probe() const { return std::max(next_probe_, patience_.next()); }

 private:
  using Listed = std::unordered_map<std::string, rd_kafka_resp_err_t>;  // without error

  // Only an answer tells how many brokers there are, so the first one is awaited as long as questions can get more time.
  [[nodiscard]] bool opens_known() const {
    return patience_.is_silent() && (brokers_ > 0 || patience_.timeout() == Patience::most);
  }
  void open_known(Clock::time_point now);
  void look_for_missing(Clock::time_point now);
  void ask_together(const std::vector<Topic*>& due);
  const Listed* list_topics(Clock::time_point now);
  void find_those_there(Clock::time_point now);
  int make_handles(Clock::time_point now);
  bool make_handle(Topic& topic, Clock::time_point now);

  bool answered(const Producer::Lookup& answer, Clock::time_point before, Clock::time_point now);
  void not_answered(rd_kafka_resp_err_t error, Clock::time_point now);
  void answered_for(Topic& topic, rd_kafka_resp_err_t error, Clock::time_point now);
  void is_missing(Topic& topic, Clock::time_point now, bool asked);
  bool assume_missing(Topic& topic, Clock::time_point now);
  [[nodiscard]] bool asked_in_vain_lately(Clock::time_point now) const;
  [[nodiscard]] bool seems_missing(const Topic& topic, Clock::time_point at) const;

  Producers& producers_;
  Topics& topics_;
  Records& records_;
  RefusingTopics& refusing_;
  AbsentTopics& absent_;
  LimitsReader& limits_;
  kafka::HealthWatch& health_;

  Patience patience_;
  std::chrono::milliseconds budget_{0};  // what is left of this poll's
  int unanswered_ = 0;                   // questions without an answer since the last one with
  std::size_t brokers_ = 0;              // in the last answer
  Clock::time_point next_probe_{};
  Clock::time_point next_open_known_{};

  bool many_ = false;  // more topics wait than are asked for singly
  Clock::time_point next_together_{};
  std::optional<Clock::time_point> last_in_vain_;  // a topic was asked for by name, and is not there
  std::optional<Listed> listed_;                   // until `next_list_`
  Clock::time_point listed_at_{};
  Clock::time_point next_list_{};
};

}  // namespace outbox::publish
