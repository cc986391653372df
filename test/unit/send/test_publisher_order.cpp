// Order per key when something fails: what overtook is counted, what is to wait waits, strict topics allow none of it.
#include <algorithm>
#include <random>
#include <string_view>

#include "kafka_fixture.hpp"
#include "send/publish/order.hpp"
#include "sizes.hpp"

namespace outbox::publish::test {
namespace {

constexpr auto fine = RD_KAFKA_RESP_ERR_NO_ERROR;

Settings with_policy(const MockKafka& kafka, TopicPolicy policy, std::vector<Property> more = {}) {
  Settings settings;
  settings.properties = std::move(more);
  settings.properties.emplace_back("bootstrap.servers", kafka.bootstrap());
  settings.policy = [policy](std::string_view) { return policy; };
  return settings;
}

void open_topic_without_key(Driver& driver, const std::string& topic) {
  driver.submit({topic, std::nullopt, "0"});
  ASSERT_TRUE(driver.poll_until_all_done());
}

// Payloads are tickets. Every acknowledgement is where it says; returns how many later ones of its key stand before each.
std::map<std::uint64_t, std::uint32_t> compare(const Driver& driver, const std::vector<Received>& records) {
  std::map<std::pair<int, std::int64_t>, std::uint64_t> at;
  for (const auto& record : records) at[{record.partition, record.offset}] = std::stoull(*record.payload);
  for (const auto& [ticket, outcome] : driver.outcomes()) {
    if (outcome.kind != Outcome::Kind::published || ticket == 1) continue;
    const auto found = at.find({outcome.partition, outcome.offset});
    EXPECT_TRUE(found != at.end() && found->second == ticket) << ticket;
  }
  std::map<std::uint64_t, std::uint32_t> overtaken;
  std::map<std::string, std::vector<std::uint64_t>> before;
  for (const auto& record : records) {
    if (!record.key) continue;
    const std::uint64_t ticket = std::stoull(*record.payload);
    auto& tickets = before[*record.key];
    overtaken[ticket] = static_cast<std::uint32_t>(std::ranges::count_if(tickets, [&](auto t) { return t > ticket; }));
    tickets.push_back(ticket);
  }
  return overtaken;
}

std::string next_ticket(const Driver& driver) { return std::to_string(driver.last_ticket() + 1); }

TEST(PublisherOrder, WhatOvertookAFailedRecordIsCounted) {
  MockKafka kafka;
  kafka.create_topic("t", 1);
  Driver driver({{"bootstrap.servers", kafka.bootstrap()}, {"batch.num.messages", "10"}, {"linger.ms", "20"}});
  open_topic_without_key(driver, "t");
  kafka.delay(50ms);
  kafka.fail_next(produce_api, {RD_KAFKA_RESP_ERR_INVALID_RECORD});
  for (int i = 0; i < 40; ++i) driver.submit({"t", std::to_string(i % 2), next_ticket(driver)});
  ASSERT_TRUE(driver.poll_until_all_done());
  EXPECT_EQ(driver.published(), 41U);
  std::uint32_t sum = 0;
  for (const auto& [ticket, overtaken] : compare(driver, consume_all(kafka.bootstrap(), "t"))) {
    EXPECT_EQ(driver.outcome(ticket)->overtaken_by, overtaken) << ticket;
    sum += overtaken;
  }
  EXPECT_GT(sum, 0U) << "nothing overtook, so this shows nothing";
}

std::vector<std::string> one_key_for_each(int partitions) {
  std::map<std::int32_t, std::string> keys;
  for (int i = 0; std::cmp_less(keys.size(), partitions); ++i) {
    const auto key = std::to_string(i);
    keys.emplace(rd_kafka_msg_partitioner_murmur2(nullptr, key.data(), key.size(), partitions, nullptr, nullptr), key);
  }
  std::vector<std::string> all;
  all.reserve(keys.size());
  for (const auto& [partition, key] : keys) all.push_back(key);
  return all;
}

// A broker takes whatever batch comes first from a producer that it does not know.
TEST(PublisherOrder, NothingPassesTheFirstRecordOfAPartitionWhenItsLeaderIsJustChanging) {
  constexpr int partitions = 6;
  for (int round = 0; round < 3; ++round) {
    MockKafka kafka;
    kafka.create_topic("t", partitions);
    Driver driver({{"bootstrap.servers", kafka.bootstrap()}, {"batch.num.messages", "10"}});
    kafka.delay(20ms);
    for (const auto& key : one_key_for_each(partitions)) {
      kafka.fail_next(produce_api, {RD_KAFKA_RESP_ERR_NOT_LEADER_FOR_PARTITION});
      for (int i = 0; i < 100; ++i) driver.submit({"t", key, next_ticket(driver)});
      ASSERT_TRUE(driver.poll_until_all_done());
    }
    const auto records = consume_all(kafka.bootstrap(), "t");
    ASSERT_EQ(records.size(), 100U * partitions);
    for (const auto& [ticket, overtaken] : compare(driver, records)) EXPECT_EQ(overtaken, 0U) << ticket;
  }
}

TEST(PublisherOrder, APartitionWithoutLeaderKeepsNoOtherOneOfItsTopicWaiting) {
  MockKafka kafka;
  kafka.create_topic("t", 2);
  kafka.set_leader("t", 0, MockKafka::no_broker);
  Driver driver({{"bootstrap.servers", kafka.bootstrap()}});
  const auto keys = one_key_for_each(2);
  for (int i = 0; i < 100; ++i)
    for (const auto& key : keys) driver.submit({"t", key, next_ticket(driver)});
  EXPECT_TRUE(driver.poll_until([&] { return driver.published() == 100; }));
  kafka.set_leader("t", 0, 1);
  EXPECT_TRUE(driver.poll_until_all_done());
  const auto records = consume_all(kafka.bootstrap(), "t");
  ASSERT_EQ(records.size(), 200U);
  for (const auto& [ticket, overtaken] : compare(driver, records)) EXPECT_EQ(overtaken, 0U) << ticket;
}

class BlockKey : public testing::Test {
 protected:
  void SetUp() override {
    kafka.create_topic("t", 1);
    open_topic_without_key(driver, "t");
  }
  // The first of a batch is refused alone.
  void refuse_first() {
    kafka.fail_next(produce_api, {RD_KAFKA_RESP_ERR_INVALID_TIMESTAMP, RD_KAFKA_RESP_ERR_INVALID_TIMESTAMP});
  }

  MockKafka kafka;
  Driver driver{with_policy(kafka, {.block_key = true}, {{"linger.ms", "50"}})};
};

TEST_F(BlockKey, LaterRecordsOfTheKeyAreBehindAndOthersGoOn) {
  refuse_first();
  const auto bad = driver.submit({"t", "a", "bad"});
  for (int i = 0; i < 10; ++i) {
    driver.submit({"t", "a", "x"});
    driver.submit({"t", "b", "x"});
    driver.submit({"t", std::nullopt, "x"});
  }
  ASSERT_TRUE(driver.poll_until_all_done());
  EXPECT_EQ(driver.outcome(bad)->kind, Outcome::Kind::refused);
  EXPECT_EQ(driver.behind(), 10U);
  EXPECT_EQ(driver.published(), 21U);
  for (const auto& record : consume_all(kafka.bootstrap(), "t")) EXPECT_NE(record.key, "a");
  EXPECT_NE(driver.outcome(bad + 1)->reason.find("is a dead letter"), std::string::npos);
}

TEST_F(BlockKey, WhatIsSubmittedAfterTheOutcomeIsTheCallersDecision) {
  refuse_first();
  const auto bad = driver.submit({"t", "a", "bad"});
  kafka.delay(10ms);
  // Never idle, so that the topic's keys are not simply forgotten.
  ASSERT_TRUE(driver.poll_until([&] {
    if (driver.publisher().outstanding() < 20) driver.submit({"t", "b", "x"});
    return driver.outcome(bad) != nullptr;
  }));
  driver.submit({"t", "b", "x"});
  const auto resent = driver.submit({"t", "a", "good"});
  ASSERT_TRUE(driver.poll_until_all_done());
  EXPECT_EQ(driver.outcome(resent)->kind, Outcome::Kind::published);
  EXPECT_EQ(driver.behind(), 0U);
}

TEST(BlockedKeys, OnlyThoseAreForgottenThatNoRecordCanBeBehind) {
  BlockedKeys keys;
  keys.block("over", 1);
  keys.handed_over(9);
  keys.block("needed", 2);
  keys.handed_over(10);
  keys.block("unknown to the caller", 3);
  keys.forget_before(10);
  EXPECT_EQ(keys.size(), 2U);
  Record record;
  record.ticket = 10;
  for (const char* key : {"needed", "unknown to the caller"}) {
    record.key = key;
    EXPECT_TRUE(keys.behind(record)) << key;
  }
}

TEST_F(BlockKey, OtherTopicsWithTheKeyGoOn) {
  kafka.create_topic("other", 1);
  open_topic_without_key(driver, "other");
  refuse_first();
  driver.submit({"t", "a", "bad"});
  driver.submit({"t", "a", "x"});
  ASSERT_TRUE(driver.poll_until_all_done());
  driver.submit({"other", "a", "x"});
  ASSERT_TRUE(driver.poll_until_all_done());
  EXPECT_EQ(driver.behind(), 1U);
  EXPECT_EQ(driver.published(), 3U);
}

TEST(PublisherOrder, ByDefaultLaterRecordsGoOnWhenOneIsRefused) {
  MockKafka kafka;
  kafka.create_topic("t", 1);
  Driver driver({{"bootstrap.servers", kafka.bootstrap()}, {"linger.ms", "50"}});
  open_topic_without_key(driver, "t");
  kafka.fail_next(produce_api, {RD_KAFKA_RESP_ERR_INVALID_RECORD, RD_KAFKA_RESP_ERR_INVALID_RECORD});
  for (int i = 0; i < 10; ++i) driver.submit({"t", "a", "x"});
  ASSERT_TRUE(driver.poll_until_all_done());
  EXPECT_EQ(driver.refused(), 1U);
  EXPECT_EQ(driver.published(), 10U);
}

// Errors for about one of `one_of` requests.
std::vector<rd_kafka_resp_err_t> scattered(const std::vector<rd_kafka_resp_err_t>& errors, unsigned one_of,
                                           std::size_t count, unsigned seed) {
  std::mt19937 random(seed);
  std::vector<rd_kafka_resp_err_t> answers;
  for (std::size_t i = 0; i < count; ++i)
    answers.push_back(random() % one_of == 0 ? errors[random() % errors.size()] : fine);
  return answers;
}

// After a fatal error librdkafka may still send the one batch that it has ready, even with max.in.flight=1. Kafka would refuse it for
// the gap in its sequence, but the embedded one takes it, unless it is told to refuse the next request too.
void repeat_each_error(std::vector<rd_kafka_resp_err_t>& answers) {
  for (std::size_t i = answers.size() - 1; i > 0; --i)
    if (answers[i] == fine) answers[i] = answers[i - 1];
}

struct Chaos {
  const char* name;
  TopicPolicy policy;
  std::vector<rd_kafka_resp_err_t> errors;
  unsigned one_of;
  const char* in_flight;  // the embedded Kafka takes what comes behind a batch that it has refused
  bool in_order;
};

const std::vector<rd_kafka_resp_err_t> broker_trouble{
    RD_KAFKA_RESP_ERR_NOT_LEADER_FOR_PARTITION, RD_KAFKA_RESP_ERR_REQUEST_TIMED_OUT, RD_KAFKA_RESP_ERR__TRANSPORT};
const std::vector<rd_kafka_resp_err_t> out_of_order{RD_KAFKA_RESP_ERR_OUT_OF_ORDER_SEQUENCE_NUMBER};
const std::vector<rd_kafka_resp_err_t> refusals{RD_KAFKA_RESP_ERR_INVALID_RECORD};

// The embedded Kafka refuses requests, not records: a record is refused when its batch was and then it alone is, too. A run of
// refusals makes sure that some are.
void expect_refusals(const Driver& driver) {
  const std::size_t judged = driver.published() + driver.refused();
  EXPECT_GT(driver.refused(), 0U);
  EXPECT_LT(driver.refused(), judged / outbox::test::size(20, 50));
  testing::Test::RecordProperty("refused", std::to_string(driver.refused()));
}

class InjectedErrors : public testing::TestWithParam<Chaos> {};

TEST_P(InjectedErrors, LoseNothingAndKeepTheOrderOfEachKey) {
  const std::size_t count = outbox::test::size(10'000, 100'000);
  const Chaos& chaos = GetParam();
  const bool refuses = chaos.errors == refusals;
  const std::size_t answers = refuses ? 2 * count : 2000;
  const std::size_t most = refuses ? 1000 : count;  // at a time: a refused record is to have few of its key behind it
  MockKafka kafka;
  kafka.create_topic("t", static_cast<int>(outbox::test::size(3, 20)));  // it keeps 5 MB a partition
  Driver driver(with_policy(kafka, chaos.policy,
                            {{"batch.num.messages", "50"},
                             {"linger.ms", "1"},
                             {"max.in.flight", chaos.in_flight},
                             {"reconnect.backoff.ms", "10"},
                             {"retry.backoff.ms", "10"}}));
  open_topic_without_key(driver, "t");
  auto planned = scattered(chaos.errors, chaos.one_of, answers, outbox::test::seed());
  if (refuses) std::fill_n(planned.begin() + 50, 60, refusals.front());
  if (chaos.errors == out_of_order) repeat_each_error(planned);
  kafka.fail_next(produce_api, planned);
  for (std::size_t i = 1; i <= count; ++i) {
    ASSERT_TRUE(driver.poll_until([&] { return driver.publisher().outstanding() < most; }));
    driver.submit({"t", std::to_string(i % 97), next_ticket(driver)});
  }
  ASSERT_TRUE(driver.poll_until_all_done(240s));
  EXPECT_EQ(driver.repeated(), 0U);
  EXPECT_EQ(driver.published() + driver.refused() + driver.behind(), count + 1);
  if (refuses) expect_refusals(driver);
  const auto records = consume_all(kafka.bootstrap(), "t");
  // The embedded Kafka does not notice that it has a batch already, of which the answer was lost.
  std::set<std::string> distinct;
  for (const auto& record : records) distinct.insert(*record.payload);
  EXPECT_EQ(distinct.size(), driver.published()) << "what is on the topic has its report";
  for (const auto& [ticket, overtaken] : compare(driver, records)) {
    if (chaos.in_order) {
      ASSERT_EQ(overtaken, 0U) << ticket;
    }
    ASSERT_EQ(driver.outcome(ticket)->overtaken_by, overtaken) << ticket;
  }
}

INSTANTIATE_TEST_SUITE_P(
    Publisher, InjectedErrors,
    testing::Values(Chaos{"BrokerTrouble", {}, broker_trouble, 10, "1", true},
                    Chaos{"BrokerTroubleStrict", {.strict = true}, broker_trouble, 10, "5", true},
                    Chaos{"OutOfOrder", {}, out_of_order, 100, "1", true},
                    Chaos{"OutOfOrderStrict", {.strict = true}, out_of_order, 100, "5", true},
                    Chaos{"Refusals", {}, refusals, 20, "5", false},
                    Chaos{"RefusalsStrict", {.strict = true}, refusals, 50, "5", true},
                    Chaos{"RefusalsBlocking", {.block_key = true}, refusals, 20, "5", false},
                    Chaos{"RefusalsBlockingStrict", {.block_key = true, .strict = true}, refusals, 50, "5", true}),
    [](const auto& chaos) { return std::string(chaos.param.name); });

TEST(PublisherOrder, AStrictTopicHasOneRecordOfAKeyOnItsWayAndOthersDoNotWaitForIt) {
  MockKafka kafka;
  kafka.create_topic("t", 1);
  Driver driver(with_policy(kafka, {.strict = true}));
  open_topic_without_key(driver, "t");
  kafka.delay(100ms);
  for (int i = 0; i < 3; ++i) driver.submit({"t", "a", "x"});
  const auto first = driver.last_ticket() - 2;
  const auto other = driver.submit({"t", "b", "x"});
  const auto keyless = driver.submit({"t", std::nullopt, "x"});
  ASSERT_TRUE(driver.poll_until([&] { return driver.outcome(other) != nullptr; }));
  EXPECT_EQ(driver.outcome(first + 1), nullptr);
  ASSERT_TRUE(driver.poll_until_all_done());
  EXPECT_EQ(driver.published(), 6U);
  EXPECT_NE(driver.outcome(keyless), nullptr);
}

TEST(PublisherOrder, AMessageThatIsTooOldGoesWithThePresentTimeWhereThePolicySaysSo) {
  constexpr std::int64_t long_ago = 1'000'000'000'123;
  MockKafka kafka;
  kafka.create_topic("t", 1);
  Driver driver(with_policy(kafka, {.retime = true}, {{"linger.ms", "50"}}));
  open_topic_without_key(driver, "t");
  // The batch, then the first record alone; with the present time it is taken.
  kafka.fail_next(produce_api, {RD_KAFKA_RESP_ERR_INVALID_TIMESTAMP, RD_KAFKA_RESP_ERR_INVALID_TIMESTAMP});
  driver.submit({"t", "k", "old", {{"id", "x"}}, long_ago});
  driver.submit({"t", "k", "new"});
  ASSERT_TRUE(driver.poll_until_all_done());
  EXPECT_EQ(driver.published(), 3U);
  const auto records = consume_all(kafka.bootstrap(), "t");
  EXPECT_EQ(records[1].payload, "old");
  EXPECT_GT(records[1].timestamp_ms, long_ago);
  ASSERT_EQ(records[1].headers.size(), 2U);
  EXPECT_EQ(records[1].headers[1],
            std::pair(std::string("outbox-original-timestamp"), std::optional<std::string>("1000000000123")));
  EXPECT_EQ(records[2].payload, "new");
  EXPECT_EQ(records[2].headers.size(), 0U);
}

TEST(PublisherOrder, AMessageOfTheFutureIsRefusedWhateverThePolicySays) {
  constexpr std::int64_t far_away = 4'000'000'000'000;
  MockKafka kafka;
  kafka.create_topic("t", 1);
  Driver driver(with_policy(kafka, {.retime = true}));
  open_topic_without_key(driver, "t");
  kafka.fail_next(produce_api, {RD_KAFKA_RESP_ERR_INVALID_TIMESTAMP, RD_KAFKA_RESP_ERR_INVALID_TIMESTAMP});
  const auto ticket = driver.submit({"t", "k", "x", {}, far_away});
  ASSERT_TRUE(driver.poll_until_all_done());
  EXPECT_EQ(driver.outcome(ticket)->kind, Outcome::Kind::refused);
}

TEST(PublisherOrder, APolicyMayChangeWhileRecordsAreOnTheirWay) {
  MockKafka kafka;
  kafka.create_topic("t", 3);
  TopicPolicy policy;
  Settings settings = with_policy(kafka, {});
  settings.policy = [&policy](std::string_view) { return policy; };
  Driver driver(std::move(settings));
  open_topic_without_key(driver, "t");
  kafka.delay(2ms);
  for (int i = 0; i < 2000; ++i) {
    driver.submit({"t", std::to_string(i % 7), next_ticket(driver)});
    if (i % 100 != 0) continue;
    policy.strict = !policy.strict;
    driver.publisher().policies_changed();
    driver.poll_once();
  }
  ASSERT_TRUE(driver.poll_until_all_done());
  EXPECT_EQ(driver.published(), 2001U);
  for (const auto& [ticket, overtaken] : compare(driver, consume_all(kafka.bootstrap(), "t")))
    EXPECT_EQ(overtaken, 0U) << ticket;
}

TEST(PublisherOrder, AStrictTopicThatIsRefusingGivesBackAllInOrder) {
  MockKafka kafka;
  kafka.create_topic("t", 1);
  Driver driver(with_policy(kafka, {.strict = true}));
  open_topic_without_key(driver, "t");
  kafka.fail_next(produce_api, std::vector(1000, RD_KAFKA_RESP_ERR_TOPIC_AUTHORIZATION_FAILED));
  for (int i = 0; i < 100; ++i) driver.submit({"t", std::to_string(i % 3), next_ticket(driver)});
  ASSERT_TRUE(driver.poll_until_all_done());
  EXPECT_EQ(driver.given_back(), 100U);
}

}  // namespace
}  // namespace outbox::publish::test
