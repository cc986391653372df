// Who waits for the first record of a partition, and for how long. What becomes of a partition that is stuck.
#include <gtest/gtest.h>

#include <set>

#include "publish/partitions.hpp"
#include "publish/refusing.hpp"

namespace outbox::publish::test {
namespace {

using namespace std::chrono_literals;

constexpr auto route = Route::batches;

Placed placed(std::string_view key, std::int32_t count) {
  return {rd_kafka_msg_partitioner_murmur2(nullptr, key.data(), key.size(), count, nullptr, nullptr), count};
}

class PartitionsTest : public testing::Test {
 protected:
  Clock::time_point now = Clock::now();
  Partitions partitions;
};

TEST(BatchSizes, TheFirstFourLimitsGetTheirOwnAndOthersTheLargestThatFits) {
  BatchSizes sizes;
  sizes.usual_is(1'000'000);
  EXPECT_EQ(sizes.route_for(INT64_MAX), Route::batches);
  EXPECT_EQ(sizes.route_for(8'000'000), Route::batches);
  EXPECT_EQ(sizes.route_for(1000), Route::alone);
  for (const std::int64_t limit : {900'000, 10'000, 900'000, 100'000, 500'000})
    EXPECT_EQ(sizes.of(sizes.route_for(limit)), limit);
  EXPECT_EQ(sizes.of(sizes.route_for(300'000)), 100'000);
  EXPECT_EQ(sizes.route_for(5000), Route::tiny);
}

TEST_F(PartitionsTest, OthersWaitUntilTheFirstOneIsReported) {
  const auto first = placed("a", 1);
  EXPECT_FALSE(partitions.waits("a", route, 1));
  EXPECT_EQ(partitions.sent(first, route, now), 0);
  EXPECT_TRUE(partitions.waits("b", route, 2));
  EXPECT_TRUE(partitions.waits("a", route, 3));
  EXPECT_FALSE(partitions.waits("a", Route::alone, 4)) << "another producer";
  EXPECT_EQ(partitions.first_reported(0, route, true), (std::vector<SlotId>{2, 3}));
  EXPECT_FALSE(partitions.waits("a", route, 3));
  partitions.acknowledged(0, route, 1, now);
  EXPECT_EQ(partitions.sent(first, route, now), -1);
}

TEST_F(PartitionsTest, AfterAFirstOneThatFailedTheNextOneIsTheFirst) {
  partitions.sent(placed("a", 1), route, now);
  partitions.first_reported(0, route, false);
  EXPECT_EQ(partitions.sent(placed("a", 1), route, now), 0);
}

TEST_F(PartitionsTest, AfterAPauseAndWithANewProducerAPartitionBeginsAnew) {
  const auto first = placed("a", 1);
  partitions.acknowledged(0, route, 1, now);
  EXPECT_EQ(partitions.sent(first, route, now + Partitions::pause / 2), -1);
  EXPECT_EQ(partitions.sent(first, route, now + Partitions::pause), 0);
  partitions.first_reported(0, route, true);
  partitions.acknowledged(0, route, 2, now + Partitions::pause);
  partitions.forget(route);
  EXPECT_EQ(partitions.sent(first, route, now), 0);
}

TEST_F(PartitionsTest, WherePartitionsAreAddedAKeyStaysBehindWhatWaitsOfIt) {
  std::string key = "a";
  while (placed(key, 8).partition < 2 || placed(key, 8).partition == 7) key += "a";
  const std::int32_t old = placed(key, 2).partition;
  partitions.sent({old, 2}, route, now);
  ASSERT_TRUE(partitions.waits(key, route, 1));
  partitions.sent({7, 8}, route, now);  // librdkafka has heard of them
  EXPECT_TRUE(partitions.waits(key, route, 2));
  EXPECT_EQ(partitions.first_reported(old, route, true), (std::vector<SlotId>{1, 2}));
  EXPECT_FALSE(partitions.waits(key, route, 1));
}

TEST_F(PartitionsTest, WithoutAKeyARecordWaitsOnlyWhereThereIsOnePartition) {
  partitions.sent({0, 1}, route, now);
  EXPECT_TRUE(partitions.waits({}, route, 1));
  Partitions several;
  several.sent({0, 2}, route, now);
  EXPECT_FALSE(several.waits({}, route, 1));
}

TEST_F(PartitionsTest, ARecordWithoutAPartitionIsNoFirstOne) {
  EXPECT_EQ(partitions.sent({}, route, now), -1);
  EXPECT_FALSE(partitions.waits("a", route, 1));
}

TEST_F(PartitionsTest, WithoutAKeyARecordGoesToOneThatIsNotStuck) {
  partitions.count_is(4);
  partitions.set_stuck(0, true);
  partitions.set_stuck(2, true);
  std::set<std::int32_t> found;
  for (std::uint64_t ticket = 0; ticket < 10'000; ++ticket) found.insert(partitions.not_stuck(ticket));
  EXPECT_EQ(found, (std::set<std::int32_t>{1, 3}));
  EXPECT_EQ(partitions.not_stuck(1), partitions.not_stuck(2)) << "or there were no batches";
  partitions.set_stuck(1, true);
  partitions.set_stuck(3, true);
  EXPECT_EQ(partitions.not_stuck(1), -1);
  partitions.set_stuck(3, false);
  EXPECT_EQ(partitions.not_stuck(1), 3);
}

class StuckPartitionTest : public testing::Test {
 protected:
  void SetUp() override {
    topic.sent.partitions.count_is(3);
    refusing.begin_stuck(topic, {0}, now);
  }

  Clock::time_point now = Clock::now();
  kafka::Scrubber scrub{{}};
  Topics topics;
  Records records{topics, scrub};
  RefusingTopics refusing{topics, records, scrub, 30s};
  Topic& topic = topics.get("t");
  const Partitions& partitions = topic.sent.partitions;
};

TEST_F(StuckPartitionTest, ItMayGetStuckAgainBeforeAllOfItIsSent) {
  Topic& part = topics.stuck(topic, 0);
  refusing.end(part);
  EXPECT_FALSE(partitions.any_stuck());
  refusing.begin_stuck(part, now);
  EXPECT_TRUE(partitions.any_stuck());
}

TEST_F(StuckPartitionTest, ItIsUsedAgainWhenNobodyHasWaitedForItForLong) {
  topics.rejoin_partitions(now + 9min);
  EXPECT_TRUE(partitions.any_stuck());
  topics.rejoin_partitions(now + 11min);
  EXPECT_FALSE(partitions.any_stuck());
}

}  // namespace
}  // namespace outbox::publish::test
