// A source is a subscription or a watched group. It has a client for one topic, which is asked for the topic's offsets again and
// again. Owner: the consumer process, until the definition changes. C++ code.
#pragma once

#include <optional>
#include <string>
#include <vector>

#include "kafka/consumer.hpp"

namespace outbox::consume {

using kafka::Clock;

// A row of outbox._sources, with its Kafka server.
struct Definition {
  std::string version;  // a UUID, new with each change by an operator
  std::string name;     // of the subscription or the group
  std::string topic;
  bool is_group = false;
  std::vector<kafka::Property> properties{};
  std::string files{};
  Code code = Code::none;  // why there are no properties
  std::string reason{};
  bool operator==(const Definition&) const = default;
};

class Source {
 public:
  Source(Definition its, int wake_fd);
  virtual ~Source() = default;

  // Its errors are its own: the other sources go on.
  void turn();
  [[nodiscard]] Clock::time_point next() const;

  const Definition definition;

 protected:
  // In a transaction, before Kafka is asked.
  virtual kafka::Times question() { return {}; }
  // In a transaction. `offsets`: the answer as JSON. `health`: with the last error of work().
  virtual void note(const std::string& offsets, const kafka::Health& health) = 0;
  // Outside of transactions.
  virtual void work() {}
  [[nodiscard]] virtual Clock::time_point next_work() const { return Clock::time_point::max(); }
  void ask_soon() { ask_at_ = {}; }
  kafka::Consumer& client() { return client_; }

 private:
  void ask_and_note();
  [[nodiscard]] kafka::Health health() const;

  kafka::Consumer client_;
  Clock::time_point ask_at_{};  // max: the answer is awaited
  Clock::time_point retry_at_{};
  std::string error_;
};

// Has maintenance look whether something is an alert.
void tell_of_failure();

}  // namespace outbox::consume
