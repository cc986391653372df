// Asks Kafka what topics accept: before the first record of each, again each minute, and when a record would be refused for it.
#pragma once

#include <optional>

#include "kafka/handles.hpp"
#include "publish/producer.hpp"
#include "publish/topic.hpp"

namespace outbox::publish {

// The answers stand with each topic. Owner: the publisher, as long as it lives.
class LimitsReader {
 public:
  LimitsReader(Topics& topics, bool wanted) : topics_(topics), supported_(wanted), readable_(wanted) {}

  // Opens the topic at once if its limits are known well enough, or cannot be read.
  void read_then_open(Topic& topic, Clock::time_point now);
  void read_anew(Topic& topic, Clock::time_point now) {
    topic.limits.wanted = true;
    read_then_open(topic, now);
  }
  void open_if_read(Topic& topic, Clock::time_point now) const;

  void request(Producer& producer);
  void answered(const kafka::EventHandle& event, BatchSizes& sizes);
  void refresh(Clock::time_point now);
  // The question goes through the controller, and would wait for it.
  void controller_known(bool known) { readable_ = supported_ && known; }
  void producer_started(Clock::time_point now);
  void producer_ended();

  [[nodiscard]] bool readable() const { return readable_; }
  [[nodiscard]] std::optional<Clock::time_point> next_refresh() const {
    return readable_ ? std::optional(next_refresh_) : std::nullopt;
  }

 private:
  Topics& topics_;
  bool supported_;            // and wanted
  bool readable_;             // not when the brokers lack DescribeConfigs or have no controller just now
  bool brokers_tell_ = true;  // what they themselves take, not only a topic
  bool wanted_ = false;
  bool under_way_ = false;
  Clock::time_point next_refresh_{};
};

}  // namespace outbox::publish
