// Keeps all clients of a Kafka server in this process supplied with a token. A thread fetches one at once, and the next when half of
// its life is over, so an endpoint may be away for the other half without harm.
//
// librdkafka's own event for a renewal is not used: a client in a blocking call serves no events, and each client would fetch for itself.
#pragma once

#include <librdkafka/rdkafka.h>

#include <atomic>
#include <condition_variable>
#include <map>
#include <memory>
#include <mutex>
#include <string>
#include <vector>

#include "base/kafka/log.hpp"
#include "base/kafka/login/login.hpp"
#include "base/net/task.hpp"

namespace outbox::kafka {

// Owner: the clients that use it, together. All methods can be called on any thread, and none waits for the network.
class TokenProvider {
 public:
  // The provider that clients with the same login have, or a new one. Null if outbox makes no tokens for these options.
  static std::shared_ptr<TokenProvider> of(const std::vector<Property>& properties);
  TokenProvider(Login login, Scrubber scrub);
  ~TokenProvider();
  TokenProvider(const TokenProvider&) = delete;
  TokenProvider& operator=(const TokenProvider&) = delete;

  // The client gets each token from now on. A byte is written to `wake_fd`, unless that is -1, when status() changes.
  void attach(rd_kafka_t* client, int wake_fd);
  // Before the client is destroyed.
  void detach(rd_kafka_t* client);

  // Kafka has not taken the token. The next one is fetched sooner, since somebody may be correcting its claims.
  void note_refusal();

  struct Status {
    bool has_token = false;  // one that has not ended
    std::string failure;     // of the last try, without secrets; empty: it has succeeded, or the first is under way
  };
  [[nodiscard]] Status status() const;

 private:
  void run();
  Clock::duration try_to_renew();
  Clock::duration renew();
  void wake_clients() const;
  void give(rd_kafka_t* client);

  const Login login_;
  const Scrubber scrub_;
  std::atomic<bool> stopped_ = false;
  int failures_ = 0;  // in a row; only the thread uses it

  mutable std::mutex mutex_;  // for the four below
  std::map<rd_kafka_t*, int> clients_;
  Token token_;
  std::string failure_;
  bool refused_ = false;  // Kafka or librdkafka has not taken the newest token

  std::condition_variable stop_;
  net::Task<> task_;
};

}  // namespace outbox::kafka
