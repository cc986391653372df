// What a client needs of us while it lives: the functions that librdkafka calls, which share one pointer, and tokens.
#pragma once

#include <librdkafka/rdkafka.h>
#include <netdb.h>

#include <atomic>
#include <memory>
#include <vector>

#include "base/kafka/health.hpp"

namespace outbox::kafka {

// Owner: whoever owns the client that is made with the configuration, until that is destroyed.
class Callbacks {
 public:
  explicit Callbacks(HealthWatch& health) : health_(health) {}
  Callbacks(const Callbacks&) = delete;
  Callbacks& operator=(const Callbacks&) = delete;

  void use_in(rd_kafka_conf_t* conf);
  // After the client was made. `wake_fd`: as for TokenProvider::attach().
  void begin(rd_kafka_t* client, const std::vector<Property>& properties, int wake_fd = -1);
  // Before the client is destroyed: it gets no more tokens, and does not wait for a name server.
  void end();

 private:
  // No exception may leave these two, since librdkafka is written in C.
  // On librdkafka's threads. What getaddrinfo() returns, or without a name, freeaddrinfo().
  static int resolve(const char* name, const char* service, const addrinfo* hints, addrinfo** found, void* callbacks);
  // On the thread that polls the client's events: librdkafka has no event for that.
  static void throttle(rd_kafka_t* client, const char* broker, std::int32_t id, int pause_ms, void* callbacks);

  HealthWatch& health_;
  rd_kafka_t* client_ = nullptr;
  std::shared_ptr<TokenProvider> tokens_;
  std::atomic<bool> ended_ = false;
};

}  // namespace outbox::kafka
