// Keeps the messages of a source away from another Kafka cluster than its own, since the source deletes what is published.
//
// The relay process takes no source of another cluster. But it fetches while Kafka has not answered, so that an operator can
// withdraw, and the address of Kafka can change at any time. So each worker asks its own producer of the default server. If that
// reaches the wrong cluster, the relay ends its lease, and the messages lapse (leases.hpp). A resent dead letter has no lease,
// and is parked instead. Owner: Worker. C++ code.
#pragma once

#include <optional>
#include <utility>

#include "send/claim/batch.hpp"
#include "send/deliver/kafka_servers.hpp"

namespace outbox::deliver {

// Outside a transaction. Sets Origin::source_of_letter.
void find_sources_of_letters(claim::Batch& batch);

class ClusterGate {
 public:
  // `servers` outlives it.
  explicit ClusterGate(const KafkaServers& servers) : servers_(servers) {}

  // Each turn of the worker begins with this.
  void begin_turn() {
    source_ = nullptr;
    is_closed_ = false;
  }

  bool passes(const claim::Origin& origin) {
    const char* source = origin.source ? origin.source : origin.source_of_letter;
    // Neighbours mostly have one source, whose name then has one address.
    return !source || source == source_ || passes(source);
  }
  // Null unless the producer knows its cluster, and that is not known to be the source's. Valid until the next call.
  const std::string* reason_to_withhold(const char* source_of_letter);

  // True once for each outage of the default server. Another cluster may come back at its address, and a producer would send what
  // it has before it learns that. So a relay replaces its producers, and the new ones get nothing until they know their cluster.
  bool has_lost_cluster() {
    const Connection* connection = servers_.find({});
    if (!connection || !connection->publisher) return false;
    const Code code = connection->publisher->health().code;
    if (code == Code::brokers_down) return std::exchange(had_cluster_, false);
    had_cluster_ = had_cluster_ || !cluster_of(connection).empty();
    return false;
  }

  // A producer wakes nobody when it learns its cluster.
  [[nodiscard]] std::optional<kafka::Clock::time_point> next() const {
    return is_closed_ ? std::optional(kafka::Clock::now() + std::chrono::milliseconds(50)) : std::nullopt;
  }

 private:
  bool passes(const char* source);

  const KafkaServers& servers_;
  std::string reason_;
  const char* source_ = nullptr;  // the last one that has passed
  bool is_closed_ = false;
  bool had_cluster_ = false;
};

}  // namespace outbox::deliver
