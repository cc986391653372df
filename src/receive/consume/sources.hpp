// The subscriptions of the managed databases for which this one is the relay. src/managed/relay/inbox/ defines this, since it is built on
// subscriptions and so stands above this folder. Owner: a consumer process; it outlives its subscriptions. C++ code.
#pragma once

#include <memory>

#include "receive/consume/definitions.hpp"
#include "receive/consume/subscription.hpp"

namespace outbox::consume {

// No call waits for a source.
class Sources {
 public:
  virtual ~Sources() = default;

  // In a transaction. Follows the sources that may read topics, and returns their subscriptions. `generation` is that of this database's
  // identity. Without one it lets go of all sources.
  virtual std::vector<Definition> reload(std::optional<std::int32_t> generation, KafkaServers& servers) = 0;
  // For one of the definitions that reload() has returned. Null if its source no longer lists it.
  virtual std::unique_ptr<Subscription> open(Definition definition, std::shared_ptr<kafka::AskingClient> client) = 0;

  // Takes the replies that have come. True if reload() would return other subscriptions now.
  virtual bool receive() = 0;
  // Makes the requests that are due, other than batches.
  virtual void send() = 0;
  [[nodiscard]] virtual Clock::time_point next() const = 0;
  // It is also readable when the pipe is.
  [[nodiscard]] virtual int wake_fd() const = 0;
};

// Both are ends of the pipe by which Kafka's clients wake the process.
std::unique_ptr<Sources> open_sources(int wake_read_end, int wake_write_end);

}  // namespace outbox::consume
