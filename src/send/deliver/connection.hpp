// One route to Kafka in the hands of a worker: the publisher, how it is configured, and what waits to be handed to it.
// Owner: Worker.
#pragma once

#include <cstdint>
#include <deque>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "send/claim/batch.hpp"
#include "send/deliver/gates/tails.hpp"
#include "send/message/state.hpp"
#include "send/publish/publisher.hpp"
#include "write/config/foreign_server.hpp"

namespace outbox::deliver {

struct Connection {
  explicit Connection(message::Route to) : route(std::move(to)) {}

  const message::Route route;
  std::unique_ptr<publish::Publisher> publisher;
  std::optional<publish::Settings> configured;
  std::string files;
  kafka::Health without_publisher;
  std::deque<claim::Batch*> waiting;  // not wholly handed over, by ticket
  std::vector<publish::Outcome> outcomes;
  // For the check after a crash; null when there is none.
  std::unique_ptr<Tails> tails;
  kafka::Clock::time_point tails_used_at{};
  bool waits_for_tails = false;

  // True: the publisher is another one, or gone, and what it had no outcome for must be handed over again. What it had is in
  // `outcomes`. Outside a transaction: an old producer may take a second to end.
  bool configure(config::KafkaServer found);
  // Replaces the publisher by one with the same settings, without waiting for reports.
  void renew();
  // The lanes are still ours, so what was handed over may still be sent.
  void finish();
  void close(std::chrono::milliseconds limit);
  [[nodiscard]] kafka::Health health() const;
  [[nodiscard]] std::optional<kafka::Clock::time_point> next_poll() const;
  // With the server's name before it, unless it is the default one.
  [[nodiscard]] std::string with_name(const std::string& reason) const;
};

// One descriptor for all of them; -1 without any. Made anew with the publishers.
class WakeFd {
 public:
  WakeFd() = default;
  ~WakeFd();
  WakeFd(const WakeFd&) = delete;
  WakeFd& operator=(const WakeFd&) = delete;
  void watch(const std::vector<std::unique_ptr<Connection>>& connections);
  [[nodiscard]] int get() const { return fd_; }
  [[nodiscard]] std::uint64_t generation() const { return generation_; }

 private:
  void forget();
  int fd_ = -1;
  int set_ = -1;  // epoll's, where there are several
  std::uint64_t generation_ = 0;
};

// The id of the Kafka cluster that its producer has reached; empty if there is no connection, or none is known yet.
inline std::string cluster_of(const Connection* connection) {
  return connection && connection->publisher ? connection->publisher->cluster() : "";
}

}  // namespace outbox::deliver
