// Commits the progress of a subscription under its consumer group, for lag tools. outbox never reads it back.
// Owner: a subscription. C++ code, outside of transactions.
#pragma once

#include "base/kafka/committer.hpp"
#include "receive/fetch/reader.hpp"

namespace outbox::consume {

class Report {
 public:
  explicit Report(const Definition& subscription)
      : subscription_(subscription), committer_(subscription.properties, subscription.consumer_group) {}

  void send_if_due();
  [[nodiscard]] Clock::time_point next() const { return next_; }

 private:
  const Definition& subscription_;
  kafka::Committer committer_;
  kafka::Committer::Offsets committed_;
  int failures_ = 0;  // in a row
  Clock::time_point next_{};
  Clock::time_point renew_at_{};
};

}  // namespace outbox::consume
