// A topic that is stuck while others are acknowledged, and a cluster that is silent as a whole.
#include <algorithm>
#include <cctype>

#include "kafka_fixture.hpp"

namespace outbox::publish::test {
namespace {

class Stuck : public testing::Test {
 protected:
  void SetUp() override {
    kafka.create_topic("t", 1);
    kafka.set_leader("t", 0, 2);
    kafka.create_topic("other", 1);
    kafka.set_leader("other", 0, 1);
    for (const char* topic : {"t", "other"}) driver.submit({topic, "k", "0"});
    ASSERT_TRUE(driver.poll_until_all_done());
  }
  static Settings settings(const MockKafka& kafka) {
    Settings settings;
    settings.properties = {{"bootstrap.servers", kafka.bootstrap()},
                           {"topic.metadata.refresh.interval.ms", "100"},
                           {"reconnect.backoff.max.ms", "200"}};
    settings.stall_timeout = 1s;
    return settings;
  }
  // Another topic is acknowledged all the time.
  bool poll_until(const std::function<bool()>& done, std::chrono::milliseconds limit = at_the_latest) {
    return driver.poll_until(
        [&] {
          if (driver.publisher().outstanding() < 100) others.push_back(driver.submit({"other", "k", "x"}));
          return done();
        },
        limit);
  }
  // From a certain version on the embedded Kafka dies of a request for a partition without leader; there its leader is away.
  static bool may_be_without_leader() { return rd_kafka_version() < 0x020400ff; }
  void lose_leader(const char* topic) {
    if (may_be_without_leader())
      kafka.set_leader(topic, 0, MockKafka::no_broker);
    else
      kafka.down(2);
  }
  void regain_leader(const char* topic) {
    if (may_be_without_leader())
      kafka.set_leader(topic, 0, 2);
    else
      kafka.up(2);
  }
  void get_stuck(int records) {
    lose_leader("t");
    for (int i = 0; i < records; ++i) driver.submit({"t", "k", "x"});
    ASSERT_TRUE(poll_until([&] { return driver.given_back() >= static_cast<std::size_t>(records); }));
  }

  MockKafka kafka{2};
  Driver driver{settings(kafka)};
  std::vector<std::uint64_t> others;
};

TEST_F(Stuck, ATopicWithoutLeaderIsGivenBackWhileOthersGoOn) {
  get_stuck(10);
  const auto stuck = driver.submit({"t", "k", "x"});
  ASSERT_TRUE(poll_until([&] { return driver.outcome(stuck) != nullptr; }));
  const Outcome& outcome = *driver.outcome(stuck);
  EXPECT_EQ(outcome.kind, Outcome::Kind::refusing);
  EXPECT_EQ(outcome.error_code, RD_KAFKA_RESP_ERR__TIMED_OUT);
  for (const auto* part : {"topic \"t\"", "may be on the topic already", "outbox.topic_stall_timeout"})
    EXPECT_NE(outcome.reason.find(part), std::string::npos) << outcome.reason;
  EXPECT_EQ(driver.given_back(), 11U);
  ASSERT_TRUE(driver.poll_until_all_done());
  std::int64_t last = 0;
  for (const auto ticket : others) {
    ASSERT_EQ(driver.outcome(ticket)->kind, Outcome::Kind::published);
    EXPECT_GT(driver.outcome(ticket)->offset, last);
    last = driver.outcome(ticket)->offset;
  }
}

TEST_F(Stuck, WhatIsTriedAgainGoesAloneUntilOneIsAcknowledged) {
  get_stuck(3);
  const auto ordinary_goes_on = others.size();
  auto again = driver.submit({.topic = "t", .key = "k", .payload = "again", .again = true});
  ASSERT_TRUE(poll_until([&] { return driver.outcome(again) != nullptr; }));
  EXPECT_EQ(driver.outcome(again)->kind, Outcome::Kind::refusing);
  EXPECT_GT(others.size(), ordinary_goes_on);
  EXPECT_TRUE(driver.publisher().take_working().empty());

  regain_leader("t");
  again = driver.submit({.topic = "t", .key = "k", .payload = "again", .again = true});
  ASSERT_TRUE(poll_until([&] { return driver.outcome(again) != nullptr; }));
  EXPECT_EQ(driver.outcome(again)->kind, Outcome::Kind::published);
  EXPECT_EQ(driver.publisher().take_working(), std::vector<std::string>{"t"});
  for (int i = 0; i < 100; ++i) driver.submit({"t", "k", "new"});
  ASSERT_TRUE(driver.poll_until_all_done());
  EXPECT_EQ(driver.given_back(), 4U);
  EXPECT_EQ(driver.repeated(), 0U);
}

// A topic of three partitions, of which one loses its leader.
class StuckPartition : public Stuck {
 protected:
  void SetUp() override {
    Stuck::SetUp();
    kafka.create_topic("three", 3);
    for (int partition = 0; partition < 3; ++partition) kafka.set_leader("three", partition, partition == 0 ? 2 : 1);
    for (int i = 0; i < 30; ++i) driver.submit({"three", std::to_string(i), "first"});
    ASSERT_TRUE(driver.poll_until_all_done());
    lose_leader("three");
  }
  static int partition_of(const std::string& key) {
    return rd_kafka_msg_partitioner_murmur2(nullptr, key.data(), key.size(), 3, nullptr, nullptr);
  }
  // Records of all keys until one is given back.
  void get_partition_stuck() {
    ASSERT_TRUE(driver.poll_until([&] {
      if (driver.publisher().outstanding() < 300) submit_any();
      return driver.given_back() > 0;
    }));
  }
  void submit_any() {
    const std::string key = std::to_string(driver.last_ticket() % 30);
    keys[driver.submit({"three", key, "x"})] = key;
  }

  std::map<std::uint64_t, std::string> keys;  // by ticket
};

TEST_F(StuckPartition, OnlyItsKeysAreGivenBack) {
  get_partition_stuck();
  ASSERT_TRUE(driver.poll_until_all_done());
  const auto since = driver.last_ticket();
  for (int i = 0; i < 300; ++i) submit_any();
  // Those of the silent one come back at once, without a request.
  ASSERT_TRUE(driver.poll_until_all_done());
  std::size_t given_back = 0;
  for (const auto& [ticket, key] : keys) {
    const Outcome& outcome = *driver.outcome(ticket);
    const int partition = partition_of(key);
    if (partition != 0) {
      EXPECT_EQ(outcome.kind, Outcome::Kind::published) << "partition " << partition;
    } else if (ticket > since) {
      EXPECT_EQ(outcome.kind, Outcome::Kind::refusing);
      EXPECT_TRUE(outcome.untried);
      EXPECT_NE(outcome.reason.find("topic \"three\": partition 0 is stuck"), std::string::npos) << outcome.reason;
      ++given_back;
    }
  }
  EXPECT_GT(given_back, 0U);
  EXPECT_EQ(driver.repeated(), 0U);
}

TEST_F(StuckPartition, RecordsWithoutAKeyGoToTheOthers) {
  get_partition_stuck();
  ASSERT_TRUE(driver.poll_until_all_done());
  const auto since = driver.last_ticket();
  for (int i = 0; i < 3000; ++i) driver.submit({"three", {}, "x"});
  ASSERT_TRUE(driver.poll_until_all_done());
  std::set<int> partitions;
  for (auto ticket = since + 1; ticket <= driver.last_ticket(); ++ticket) {
    ASSERT_EQ(driver.outcome(ticket)->kind, Outcome::Kind::published);
    partitions.insert(driver.outcome(ticket)->partition);
  }
  EXPECT_EQ(partitions, (std::set{1, 2}));
}

TEST_F(StuckPartition, TheOthersGoOnWhileItIsTriedAgainAndAllIsInOrderAfterwards) {
  get_partition_stuck();
  ASSERT_TRUE(driver.poll_until_all_done());
  std::string silent = "0";
  while (partition_of(silent) != 0) silent += "0";
  auto again = driver.submit({.topic = "three", .key = silent, .payload = "again", .again = true});
  const auto before = driver.published();
  ASSERT_TRUE(driver.poll_until([&] {
    if (driver.publisher().outstanding() < 100) submit_any();
    return driver.outcome(again) != nullptr;
  }));
  EXPECT_EQ(driver.outcome(again)->kind, Outcome::Kind::refusing);
  EXPECT_GT(driver.published(), before + 100);

  regain_leader("three");
  again = driver.submit({.topic = "three", .key = silent, .payload = "0", .again = true});
  ASSERT_TRUE(driver.poll_until([&] { return driver.outcome(again) != nullptr; }));
  EXPECT_EQ(driver.outcome(again)->kind, Outcome::Kind::published);
  EXPECT_EQ(driver.publisher().take_working(), std::vector<std::string>{"three"});
  const auto returned = driver.given_back();
  for (int i = 1; i <= 1000; ++i) driver.submit({"three", silent, std::to_string(i)});
  ASSERT_TRUE(driver.poll_until_all_done());
  EXPECT_EQ(driver.given_back(), returned);
  std::vector<int> numbers;
  for (const auto& record : consume_all(kafka.bootstrap(), "three"))
    if (record.key == silent && std::isdigit(record.payload->front()) != 0)
      numbers.push_back(std::stoi(*record.payload));
  EXPECT_EQ(numbers.size(), 1001U);
  EXPECT_TRUE(std::ranges::is_sorted(numbers));
}

TEST_F(Stuck, ASlowPartitionIsNotStuck) {
  kafka.delay(300ms);
  for (int i = 0; i < 100; ++i) driver.submit({"other", "k", "x"});
  EXPECT_FALSE(poll_until([&] { return driver.given_back() > 0; }, 4s));
  kafka.delay(0ms);
  ASSERT_TRUE(driver.poll_until_all_done());
  EXPECT_EQ(driver.given_back(), 0U);
}

TEST_F(Stuck, ALeaderThatIsBackBeforeTheTimeIsUpCostsNothing) {
  lose_leader("t");
  for (int i = 1; i <= 100; ++i) driver.submit({"t", "k", std::to_string(i)});
  EXPECT_FALSE(poll_until([&] { return driver.given_back() > 0; }, 600ms));
  regain_leader("t");
  ASSERT_TRUE(driver.poll_until_all_done());
  EXPECT_EQ(driver.given_back(), 0U);
  const auto records = consume_all(kafka.bootstrap(), "t");
  ASSERT_EQ(records.size(), 101U);
  for (std::size_t i = 0; i < records.size(); ++i) EXPECT_EQ(records[i].payload, std::to_string(i));
}

TEST_F(Stuck, WhenAllAreSilentNothingIsGivenBack) {
  kafka.down(1);
  kafka.down(2);
  for (int i = 0; i < 100; ++i) {
    driver.submit({"t", "k", "x"});
    driver.submit({"other", "k", "x"});
  }
  EXPECT_FALSE(driver.poll_until([&] { return driver.given_back() > 0; }, 4s));
  kafka.up(1);
  kafka.up(2);
  // The topics are not served in the same moment.
  ASSERT_TRUE(driver.poll_until_all_done());
  EXPECT_EQ(driver.given_back(), 0U);
  EXPECT_EQ(driver.published(), 202U);
}

TEST_F(Stuck, WhileReplicasAreMissingEverywhereNothingIsGivenBackAlthoughBrokersAnswer) {
  lose_leader("t");
  driver.submit({"t", "k", "x"});
  const auto last = driver.submit({"other", "k", "x"});
  ASSERT_TRUE(driver.poll_until([&] { return driver.outcome(last) != nullptr; }));
  kafka.fail_next(produce_api, std::vector(1000, RD_KAFKA_RESP_ERR_NOT_ENOUGH_REPLICAS));
  driver.submit({"other", "k", "x"});
  EXPECT_FALSE(driver.poll_until([&] { return driver.given_back() > 0; }, 4s));
  kafka.stop_failing(produce_api);
  regain_leader("t");
  ASSERT_TRUE(driver.poll_until_all_done());
  EXPECT_EQ(driver.given_back(), 0U);
}

TEST_F(Stuck, ATopicAloneIsNeverStuck) {
  lose_leader("t");
  driver.submit({"t", "k", "x"});
  EXPECT_FALSE(driver.poll_until([&] { return driver.given_back() > 0; }, 4s));
  regain_leader("t");
  ASSERT_TRUE(driver.poll_until_all_done());
  EXPECT_EQ(driver.published(), 3U);
}

}  // namespace
}  // namespace outbox::publish::test
