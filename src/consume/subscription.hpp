// A subscription in the consumer process: fetches its partitions from their stored positions and hands the records to batches. The
// tables say everything that lasts (position.sql). C++ code.
#pragma once

#include <deque>

#include "consume/source.hpp"

namespace outbox::consume {

class Subscription final : public Source {
 public:
  using Source::Source;

 private:
  static constexpr std::size_t largest_batch = 1000;

  kafka::Times question() override;
  void note(const std::string& offsets, const kafka::Health& health) override;
  void work() override;
  [[nodiscard]] Clock::time_point next_work() const override;
  void start_partitions();
  void stop_partition(std::int32_t partition);
  void fetch();

  std::deque<kafka::Fetched> records_;
  std::size_t most_ = largest_batch;  // of the next batch
  std::string asked_;                 // the positions when Kafka was asked, as JSON
  // Nothing is fetched before an answer has shown that the positions still exist.
  Clock::time_point start_at_ = Clock::time_point::max();
  Clock::time_point batch_at_{};
};

}  // namespace outbox::consume
