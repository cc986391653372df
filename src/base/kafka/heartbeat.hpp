// Shows in Kafka that a server is alive, and finds out whether another one is.
//
// A *beat* is the metadata of an offset that is committed under a consumer group: the name of the server and a count. That needs
// no topic of our own. The offset is the end of a partition of any topic that exists, so that lag monitors find nothing wrong.
// No clocks are compared: another server is alive for as long as its beat is seen to change.
//
// Kafka deletes the offsets of a topic together with it. So a beat then moves to another topic at once, and a server looks
// on all topics before it takes itself to be alone.
#pragma once

#include <memory>
#include <string>
#include <vector>

#include "base/kafka/client.hpp"
#include "base/kafka/handles.hpp"
#include "base/kafka/health.hpp"
#include "base/kafka/heartbeat_state.hpp"
#include "base/net/task.hpp"

namespace outbox::kafka {

// It has a thread, so it goes on while its owner waits for something else. No call waits for Kafka but the destructor, for
// half a second and a few round trips.
class Heartbeat {
 public:
  struct Settings {
    std::vector<Property> properties;
    std::string group;
    std::string topic;     // where it begins
    std::string server;    // no two that run at the same time have one name
    bool watches = false;  // it beats only once no other server does
    Clock::duration interval = std::chrono::seconds(2);
    Clock::duration stale_after = std::chrono::seconds(7);
    Clock::duration patience = std::chrono::minutes(1);  // with another server that goes on
    Doubt doubt = Doubt::none;
  };
  using State = HeartbeatState;

  explicit Heartbeat(Settings settings);
  ~Heartbeat();
  Heartbeat(const Heartbeat&) = delete;
  Heartbeat& operator=(const Heartbeat&) = delete;

  [[nodiscard]] const Settings& settings() const;
  [[nodiscard]] State state() const;
  [[nodiscard]] rd_kafka_resp_err_t refusal() const;
  // Of the last beat that Kafka has taken.
  [[nodiscard]] std::string topic() const;
  // Tells the next server that it need not wait for this one.
  void end_cleanly();

 private:
  struct Shared;
  class Thread;

  std::shared_ptr<Shared> shared_;  // The thread can outlive this object.
  net::Task<> task_;
};

}  // namespace outbox::kafka
