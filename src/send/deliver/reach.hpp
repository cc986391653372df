// Shows the relay process which Kafka cluster this database reaches, by which relays are ranked (managed/relay/fitness.hpp).
// Owner: Worker. C++ code.
#pragma once

#include <optional>

#include "base/process/job.hpp"
#include "base/shared/sources.hpp"
#include "send/deliver/connection.hpp"

namespace outbox::deliver {

class Reach {
 public:
  explicit Reach(const process::Place& place) : place_(place) {}

  // `connection` is that to the default server, or null.
  void show(const Connection* connection);
  [[nodiscard]] std::optional<kafka::Clock::time_point> next() const;

 private:
  [[nodiscard]] bool is_shown() const;
  void probe_if_spare(publish::Publisher* publisher);

  process::Place place_;
  std::optional<shared::ReachedKafka> shown_;
  std::optional<kafka::Clock::time_point> awaits_answer_since_;
  kafka::Clock::time_point probe_at_{};
  kafka::Clock::time_point steady_at_{};
  bool is_probed_ = false;
};

}  // namespace outbox::deliver
