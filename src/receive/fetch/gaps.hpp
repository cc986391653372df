// Finds out whether a mirror may have missed deletes. Owner: a subscription. C++ code.
//
// Kafka removes a tombstone when it is older than the topic's delete.retention.ms, and leaves a gap in the offsets. Compaction and
// transactions leave gaps too, so a gap counts only if the record before it is that old.
#pragma once

#include <memory>

#include "base/kafka/configs.hpp"
#include "receive/fetch/reader.hpp"

namespace outbox::consume {

class Gaps {
 public:
  explicit Gaps(const Definition& subscription) : subscription_(subscription) {}

  // Stores what a gap means, before the records behind it are applied. `after_ms` is the time of the record before it. False: Kafka's
  // answer is awaited. Outside of a transaction.
  bool note(std::int64_t after_ms, rd_kafka_t* client);

 private:
  bool knows_retention(rd_kafka_t* client);

  const Definition& subscription_;
  std::unique_ptr<kafka::ConfigQuestion> question_;
  std::optional<std::int64_t> retention_ms_;
  Clock::time_point known_until_{};
};

}  // namespace outbox::consume
