// Shows in Kafka that a server is alive, and finds out whether another one is.
//
// A *beat* is the metadata of an offset that is committed under a consumer group: the name of the server and a count. That needs
// no topic of our own. The offset is the end of a partition of any topic that exists, so that lag monitors find nothing wrong.
// No clocks are compared: another server is alive for as long as its beat is seen to change.
#pragma once

#include <atomic>
#include <condition_variable>
#include <mutex>

#include "base/kafka/committer.hpp"
#include "base/net/task.hpp"

namespace outbox::kafka {

// It has a thread, so it goes on while its owner waits for something else. No call waits for Kafka but the destructor, for a
// request that is under way.
class Heartbeat {
 public:
  struct Settings {
    std::vector<Property> properties;
    std::string group;
    std::string topic;
    std::string server;    // no two that run at the same time have one name
    bool watches = false;  // it beats only once no other server does
    Clock::duration interval = std::chrono::seconds(2);
    Clock::duration stale_after = std::chrono::seconds(7);
    Clock::duration patience = std::chrono::minutes(1);  // with another server that goes on
  };
  enum class State : std::uint8_t {
    asking,
    other_beats,
    other_goes_on,  // The thread has ended.
    alone,
    beating,  // Kafka has taken a beat.
    refused,  // The thread has ended.
  };

  explicit Heartbeat(Settings settings);
  ~Heartbeat();
  Heartbeat(const Heartbeat&) = delete;
  Heartbeat& operator=(const Heartbeat&) = delete;

  [[nodiscard]] const Settings& settings() const { return settings_; }
  [[nodiscard]] State state() const { return state_; }
  [[nodiscard]] rd_kafka_resp_err_t refusal() const { return refusal_; }
  // Tells the next server that it need not wait for this one.
  void end_cleanly();

 private:
  void run();
  bool watch(Committer& client);
  void beat(Committer& client);
  std::optional<std::string> read(Committer& client);
  rd_kafka_resp_err_t commit(Committer& client, const std::string& beat);
  void note_if_refusal(rd_kafka_resp_err_t error);
  // False if the thread is to end.
  bool pause(Clock::duration time);
  void stop();

  const Settings settings_;
  std::atomic<State> state_;
  std::atomic<rd_kafka_resp_err_t> refusal_ = RD_KAFKA_RESP_ERR_NO_ERROR;
  std::atomic<bool> ends_cleanly_ = false;
  std::int64_t offset_ = 0;  // only the thread uses it
  std::mutex mutex_;
  std::condition_variable stopped_;
  bool is_stopped_ = false;
  net::Task<> task_;
};

}  // namespace outbox::kafka
