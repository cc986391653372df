// Up to when the history of a topic is merged by time.
#include <gtest/gtest.h>

#include "receive/fetch/merge.hpp"

namespace outbox::consume {
namespace {

using Times = std::vector<std::pair<std::int32_t, std::int64_t>>;  // of records, with their partition

// Each partition has more in Kafka. Returns the times of the records that may go on.
std::vector<std::int64_t> ready_of(Merge& merge, const Times& times) {
  std::deque<kafka::Record> records;
  for (const auto& [partition, time] : times) {
    records.emplace_back().partition = partition;
    records.back().timestamp_ms = time;
  }
  std::vector<std::int64_t> ready(merge.sort(
      records, [](std::int32_t partition) { return partition < 3; }, 1000));
  for (std::size_t i = 0; i < ready.size(); i++) ready[i] = records[i].timestamp_ms;
  return ready;
}

Merge of_history() {
  Merge merge(0);
  for (const std::int32_t partition : {0, 1, 2}) merge.add(partition, 0, 10);
  merge.add(3, 0, 0);
  return merge;
}

TEST(Merge, AQuietPartitionBelowTheHighestOneIsNoSignOfAddedPartitions) {
  Merge merge = of_history();
  ready_of(merge, {{0, 11}, {1, 900}, {2, 10}});
  EXPECT_FALSE(merge.is_on());
}

TEST(Merge, ItLastsUntilTheFirstRecordOfTheHighestPartitionThatHasAny) {
  Merge merge = of_history();
  EXPECT_EQ(ready_of(merge, {{2, 500}, {1, 12}, {1, 30}, {0, 11}, {0, 20}}), (std::vector<std::int64_t>{11, 12, 20}));
  EXPECT_TRUE(merge.is_on());
  ready_of(merge, {{2, 500}, {1, 900}, {0, 501}});
  EXPECT_FALSE(merge.is_on());
}

TEST(Merge, AQuietPartitionBeginsNoneAfterARestartEither) {
  Merge merge(0);
  merge.add(0, 0, 1);
  merge.add(1, 5, 10);
  EXPECT_FALSE(merge.is_on());
}

}  // namespace
}  // namespace outbox::consume
