// The Kafka servers that our lanes publish to, and the default one, which is always there: that it is not configured is said before
// anything is enqueued. Owner: Worker. C++ code.
#pragma once

#include <chrono>
#include <memory>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "send/deliver/connection.hpp"
#include "send/deliver/lane_share.hpp"
#include "write/config/foreign_server.hpp"

namespace outbox::deliver {

class KafkaServers {
 public:
  using Connections = std::vector<std::unique_ptr<Connection>>;
  using Clock = std::chrono::steady_clock;

  using Settings = std::vector<std::pair<message::Route, config::KafkaServer>>;
  // In a transaction.
  [[nodiscard]] static Settings read_settings(const LaneShare& lanes);
  // Outside a transaction: an old producer may take a second to end. Returns the connections whose publisher is another one, or
  // gone: what it had no outcome for must be handed over again.
  std::vector<Connection*> configure(Settings settings);

  // The batch is to be handed over.
  void add(const message::Route& route, claim::Batch* batch) const;
  [[nodiscard]] Connection* find(const message::Route& route) const;
  [[nodiscard]] Connections::const_iterator begin() const { return connections_.begin(); }
  [[nodiscard]] Connections::const_iterator end() const { return connections_.end(); }

  // Ends the producers; what was acknowledged is in the connections' outcomes.
  void close();
  // The same for these connections, which have a publisher and get a new one. What had no outcome must be handed over again.
  void renew(const std::vector<Connection*>& connections);
  void forget_all();
  void give_back_memory();

  // Readable when a publisher has something to do.
  [[nodiscard]] int wake_fd() const { return wake_fd_.get(); }
  [[nodiscard]] std::uint64_t wake_fd_generation() const { return wake_fd_.generation(); }
  // When one wants to be polled at the latest.
  [[nodiscard]] std::optional<Clock::time_point> next_poll() const;

  // Of the one that is worst off, and which that is. Its lanes say it, too: others may be well.
  [[nodiscard]] std::pair<kafka::Health, std::string> show_health(const LaneShare& lanes) const;
  // librdkafka's own lines go to the server log.
  void write_log();

 private:
  Connections connections_;
  WakeFd wake_fd_;
};

}  // namespace outbox::deliver
