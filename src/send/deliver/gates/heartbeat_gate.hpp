// Keeps all messages back after a start or a promotion, until Kafka shows that no other server publishes for this database
// (write/log/other_server.hpp). From then on this one beats, also while it is idle or paused. heartbeat_rule.hpp decides,
// and this class acts.
//
// outbox._heartbeat says where to look. Its row is stored once Kafka has taken a beat. So a new or adopted database waits for nothing,
// and neither does one whose Kafka refuses the group. Owner: Worker; only the first one has a heartbeat. C++ code.
#pragma once

#include <optional>

#include "base/kafka/heartbeat.hpp"
#include "base/process/job.hpp"
#include "base/process/retry.hpp"
#include "send/deliver/connection.hpp"
#include "send/deliver/gates/heartbeat_rule.hpp"
#include "write/log/other_server.hpp"

namespace outbox::deliver {

class HeartbeatGate {
 public:
  using Clock = kafka::Clock;
  explicit HeartbeatGate(const process::Place& place) : place_(place) {}

  // In a transaction. `holds`: this database has its own identity, and its extension is in order.
  void reload(bool holds);
  // Outside a transaction. `connection` is that to the default server, or null.
  void turn(const Connection* connection);
  // A database's first topic may have come since the turn.
  void begin_if_due(const Connection* connection) { heartbeat_ ? void() : turn(connection); }
  // No producer of this worker is left.
  void finish();

  [[nodiscard]] bool passes(const message::Route& route) const;
  [[nodiscard]] bool stops_all() const { return stored_ && log::stops_all(log::other_server(), stored_->doubt); }
  // For operators, while messages wait for the other server or for Kafka's answer; else nullptr.
  [[nodiscard]] const char* reason() const;
  [[nodiscard]] std::optional<Clock::time_point> next() const;

 private:
  // Of outbox._heartbeat.
  struct Row {
    std::string group;
    std::string topic;
    std::string cluster{};  // empty: not recorded
    kafka::Doubt doubt = kafka::Doubt::none;
    bool is_on_this_timeline = false;
    bool operator==(const Row&) const = default;
  };

  void gather_facts(const Connection* connection);
  void act(heartbeat::Act act, const Connection* connection);
  void begin(const Connection& connection);
  std::optional<Row> choose_place();
  void store_as_alone(const Connection& connection);
  void store(Row row);
  void give_up();
  void become_copy();
  void show(log::OtherServer found) const;

  process::Place place_;
  bool is_wanted_ = false;
  bool is_outdated_ = false;  // The group of the heartbeat is no longer this database's.
  std::optional<Row> stored_;
  heartbeat::Facts facts_;  // of the last turn
  std::optional<kafka::Heartbeat> heartbeat_;
  std::string files_;  // of the connection, when the heartbeat began
  Clock::time_point began_at_ = Clock::now();
  std::optional<Clock::time_point> unanswered_since_;
  std::optional<std::uint32_t> topics_seen_;  // how many were published to when none was fit; none: look again
  std::string refused_topic_;
  process::Retry after_refusal_{std::chrono::seconds(1), std::chrono::minutes(10)};
};

}  // namespace outbox::deliver
