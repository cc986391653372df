// Commits the progress of a subscription under its consumer group, for lag tools. outbox never reads it back.
// Owner: a subscription. No server calls.
#pragma once

#include "base/kafka/committer.hpp"
#include "receive/fetch/reader.hpp"

namespace outbox::consume {

class Report {
 public:
  explicit Report(const Definition& subscription)
      : subscription_(subscription), committer_(subscription.properties, subscription.consumer_group) {}

  // If so, the caller stores refusal(), finds the offsets, and calls commit().
  bool is_due();
  // Why Kafka keeps refusing the commits, once a minute; else empty.
  [[nodiscard]] const std::string& refusal() const { return refusal_; }
  // `took`: the time to find them.
  void commit(kafka::Committer::Offsets offsets, Clock::duration took);
  [[nodiscard]] Clock::time_point next() const { return next_; }

 private:
  const Definition& subscription_;
  kafka::Committer committer_;
  kafka::Committer::Offsets committed_;
  int failures_ = 0;  // in a row
  std::string refusal_;
  Clock::time_point next_{};
  Clock::time_point renew_at_{};
};

}  // namespace outbox::consume
