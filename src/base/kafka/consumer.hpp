// A librdkafka client that reads. It joins no group. offsets.hpp asks through it, fetcher.hpp fetches, and committer.hpp commits.
#pragma once

#include <atomic>
#include <cstdint>
#include <functional>
#include <string>
#include <vector>

#include "base/kafka/callbacks.hpp"
#include "base/kafka/client.hpp"
#include "base/kafka/handles.hpp"
#include "base/kafka/health.hpp"
#include "base/kafka/log.hpp"

namespace outbox::kafka {

// Owner: a FetchClient, an AskingClient, a Committer, or the publisher's lookups. Thread: the one that has made it; handle() may be
// used on any.
class Consumer {
 public:
  // `defaults` give way to the operator's `properties`, and these to `fixed`. Nothing is thrown for a bad configuration: health() says
  // so, and there is no handle.
  Consumer(const std::vector<Property>& defaults, const std::vector<Property>& properties,
           const std::vector<Property>& fixed);
  ~Consumer() { callbacks_.end(); }
  Consumer(const Consumer&) = delete;
  Consumer& operator=(const Consumer&) = delete;

  [[nodiscard]] rd_kafka_t* handle() const { return client_.get(); }
  // Null if the configuration is bad.
  TopicHandle open(const std::string& topic);
  // To be called after each wake-up. `on_error` hears of each error that goes into health(), with a text without secrets.
  using OnError = std::function<void(rd_kafka_resp_err_t code, const std::string& text)>;
  std::vector<LogLine> poll(const OnError& on_error = {});
  [[nodiscard]] HealthWatch& health() { return health_; }
  [[nodiscard]] const HealthWatch& health() const { return health_; }
  // Grows when a connection fails or is made after a fetch, or when a topic was recreated. The next records may come from another log.
  [[nodiscard]] std::uint64_t reconnects() const { return reconnects_; }
  // How many were answered.
  [[nodiscard]] std::uint64_t fetches() const { return fetches_; }

 private:
  void watch_connections(rd_kafka_conf_t* conf);

  Scrubber scrub_;
  bool wants_debug_;  // the operator has set that option
  Log log_;
  HealthWatch health_;
  Callbacks callbacks_{health_};
  std::atomic<std::uint64_t> fetches_ = 0;
  std::atomic<std::uint64_t> reconnects_ = 0;
  KafkaHandle client_;
  QueueHandle events_;
};

// An error of a reader as operators see it. `what` has failed, where the error says too little.
Health trouble_of(rd_kafka_resp_err_t error, const std::string& what);

}  // namespace outbox::kafka
