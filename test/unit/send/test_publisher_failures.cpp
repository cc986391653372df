// What Kafka refuses, and what it only delays.
#include "kafka_fixture.hpp"

namespace outbox::publish::test {
namespace {

std::vector<std::string> payloads(const std::vector<Received>& records) {
  std::vector<std::string> texts;
  texts.reserve(records.size());
  for (const auto& record : records) texts.push_back(record.payload.value_or("<none>"));
  return texts;
}

std::vector<std::string> numbers(int from, int to) {
  std::vector<std::string> texts;
  for (int i = from; i <= to; ++i) texts.push_back(std::to_string(i));
  return texts;
}

// Publishes one record, so that the topic is open and the next records make a batch.
void open_topic(Driver& driver, const std::string& topic) {
  driver.submit({topic, "k", "0"});
  ASSERT_TRUE(driver.poll_until_all_done());
}

class PublisherFailures : public testing::Test {
 protected:
  void SetUp() override { kafka.create_topic("t", 1); }

  MockKafka kafka;
  // A little linger makes one batch of what is submitted in one go.
  Driver driver{{{"bootstrap.servers", kafka.bootstrap()}, {"linger.ms", "50"}}};
};

TEST_F(PublisherFailures, ARefusedBatchIsSentAgainInOrder) {
  open_topic(driver, "t");
  kafka.fail_next(produce_api, {RD_KAFKA_RESP_ERR_MSG_SIZE_TOO_LARGE});
  for (const auto& text : numbers(1, 20)) driver.submit({"t", "k", text});
  ASSERT_TRUE(driver.poll_until_all_done());
  EXPECT_EQ(driver.published(), 21U);
  EXPECT_EQ(driver.refused(), 0U);
  EXPECT_EQ(payloads(consume(kafka.bootstrap(), "t", 21)), numbers(0, 20));
}

// outbox.max_message_bytes was lowered after it was enqueued.
TEST(PublisherOwnLimit, WhatLibrdkafkaItselfDoesNotTakeNamesOurSetting) {
  MockKafka kafka;
  Driver small({{"bootstrap.servers", kafka.bootstrap()}}, 1000);
  small.submit({"t", "k", std::string(1'100'000, 'x')});
  const auto after = small.submit({"t", "k", "small"});
  ASSERT_TRUE(small.poll_until_all_done());
  const Outcome* outcome = small.outcome(1);
  ASSERT_EQ(outcome->kind, Outcome::Kind::refused);
  EXPECT_EQ(outcome->error_code, RD_KAFKA_RESP_ERR_MSG_SIZE_TOO_LARGE);
  for (const auto* part : {"topic \"t\"", "needs 11000", "outbox.max_message_bytes is 1000"})
    EXPECT_NE(outcome->reason.find(part), std::string::npos) << outcome->reason;
  EXPECT_EQ(small.outcome(after)->kind, Outcome::Kind::published);
}

TEST_F(PublisherFailures, OnlyWhatIsRefusedAloneIsRefused) {
  open_topic(driver, "t");
  kafka.fail_next(produce_api, {RD_KAFKA_RESP_ERR_INVALID_RECORD, RD_KAFKA_RESP_ERR_INVALID_RECORD});
  for (const auto& text : numbers(1, 20)) driver.submit({"t", "k", text});
  ASSERT_TRUE(driver.poll_until_all_done());
  EXPECT_EQ(driver.published(), 20U);
  ASSERT_EQ(driver.refused(), 1U);
  const Outcome* outcome = driver.outcome(2);
  ASSERT_EQ(outcome->kind, Outcome::Kind::refused);
  EXPECT_EQ(outcome->error_code, RD_KAFKA_RESP_ERR_INVALID_RECORD);
  EXPECT_NE(outcome->reason.find("topic \"t\""), std::string::npos) << outcome->reason;
  auto expected = numbers(0, 20);
  expected.erase(expected.begin() + 1);
  EXPECT_EQ(payloads(consume(kafka.bootstrap(), "t", 20)), expected);
}

TEST_F(PublisherFailures, WhatIsSubmittedDuringIsolationFollowsBehind) {
  open_topic(driver, "t");
  kafka.delay(20ms);
  kafka.fail_next(produce_api, {RD_KAFKA_RESP_ERR_INVALID_TIMESTAMP});
  for (const auto& text : numbers(1, 10)) driver.submit({"t", "k", text});
  ASSERT_TRUE(driver.poll_until([&] { return driver.published() >= 3; }));
  for (const auto& text : numbers(11, 30)) driver.submit({"t", "k", text});
  ASSERT_TRUE(driver.poll_until_all_done());
  EXPECT_EQ(driver.refused(), 0U);
  EXPECT_EQ(payloads(consume(kafka.bootstrap(), "t", 31)), numbers(0, 30));
}

TEST_F(PublisherFailures, OtherTopicsGoOnDuringIsolation) {
  kafka.create_topic("other", 1);
  open_topic(driver, "t");
  open_topic(driver, "other");
  kafka.fail_next(produce_api, std::vector(1000, RD_KAFKA_RESP_ERR_INVALID_RECORD));
  for (const auto& text : numbers(1, 200)) driver.submit({"t", "k", text});
  ASSERT_TRUE(driver.poll_until([&] { return driver.refused() > 1; }));
  kafka.delay(30ms);
  const auto ticket = driver.submit({"other", "k", "x"});
  ASSERT_TRUE(driver.poll_until([&] { return driver.outcome(ticket) != nullptr; }));
  EXPECT_LT(driver.refused(), 200U);
}

TEST_F(PublisherFailures, BrokerTroubleIsNeverAnOutcomeAndKeepsTheOrder) {
  open_topic(driver, "t");
  kafka.fail_next(produce_api, {RD_KAFKA_RESP_ERR_NOT_LEADER_FOR_PARTITION, RD_KAFKA_RESP_ERR_NOT_ENOUGH_REPLICAS,
                                RD_KAFKA_RESP_ERR_REQUEST_TIMED_OUT, RD_KAFKA_RESP_ERR_KAFKA_STORAGE_ERROR});
  for (const auto& text : numbers(1, 200)) driver.submit({"t", "k", text});
  ASSERT_TRUE(driver.poll_until_all_done());
  EXPECT_EQ(driver.published(), 201U);
  EXPECT_EQ(driver.refused(), 0U);
}

TEST_F(PublisherFailures, AFatalErrorMakesANewProducerAndLosesNothing) {
  open_topic(driver, "t");
  kafka.fail_next(produce_api, {RD_KAFKA_RESP_ERR_OUT_OF_ORDER_SEQUENCE_NUMBER});
  for (const auto& text : numbers(1, 500)) driver.submit({"t", "k", text});
  ASSERT_TRUE(driver.poll_until_all_done());
  EXPECT_EQ(driver.published(), 501U);
  EXPECT_EQ(driver.refused(), 0U);
  EXPECT_EQ(driver.repeated(), 0U);
  EXPECT_EQ(driver.publisher().health().state, Health::State::ok);
  EXPECT_EQ(payloads(consume(kafka.bootstrap(), "t", 501)), numbers(0, 500));
  bool said = false;
  for (const auto& line : driver.publisher().take_log())
    said |= line.text.find("producer is replaced") != std::string::npos;
  EXPECT_TRUE(said);
}

TEST_F(PublisherFailures, FatalErrorsOneAfterTheOtherDoNotSlowDownWhatIsAcknowledgedBetween) {
  constexpr int rounds = 10;
  open_topic(driver, "t");
  for (const auto& text : numbers(1, rounds)) {
    kafka.fail_next(produce_api, {RD_KAFKA_RESP_ERR_OUT_OF_ORDER_SEQUENCE_NUMBER});
    driver.submit({"t", "k", text});
    ASSERT_TRUE(driver.poll_until_all_done()) << text;
  }
  EXPECT_EQ(payloads(consume(kafka.bootstrap(), "t", rounds + 1)), numbers(0, rounds));
}

// A broker that knows nothing of a producer takes any sequence number, a real one, too: librdkafka concludes from the second
// batch that the first is stored.
TEST(PublisherFirstBatch, ThatFailsIsSentAgainAlthoughTheNextOneIsTaken) {
  constexpr int topics = 8;  // not each time is the next one on its way before the answer
  MockKafka kafka;
  Driver driver({{"bootstrap.servers", kafka.bootstrap()}, {"batch.num.messages", "10"}});
  for (const auto& topic : numbers(0, topics)) kafka.create_topic(topic, 1);
  open_topic(driver, "0");
  kafka.delay(30ms);
  for (const auto& topic : numbers(1, topics)) {
    kafka.fail_next(produce_api, {RD_KAFKA_RESP_ERR_NOT_ENOUGH_REPLICAS});
    for (const auto& text : numbers(1, 20)) driver.submit({topic, "k", text});
    ASSERT_TRUE(driver.poll_until_all_done());
    std::set<std::string> there;
    for (const auto& record : consume_all(kafka.bootstrap(), topic)) there.insert(record.payload.value_or("<none>"));
    EXPECT_EQ(there.size(), 20U);
  }
  EXPECT_EQ(driver.published(), 20U * topics + 1);
  for (const auto& [ticket, outcome] : driver.outcomes()) EXPECT_GE(outcome.offset, 0) << ticket;
}

// librdkafka counts the offsets up from the -1 that Kafka tells.
TEST_F(PublisherFailures, ABatchThatKafkaHadAlreadyIsPublishedWithoutOffsets) {
  open_topic(driver, "t");
  kafka.fail_next(produce_api, {RD_KAFKA_RESP_ERR_DUPLICATE_SEQUENCE_NUMBER});
  for (const auto& text : numbers(1, 20)) driver.submit({"t", "k", text});
  ASSERT_TRUE(driver.poll_until_all_done());
  EXPECT_EQ(driver.published(), 21U);
  std::size_t without = 0;
  for (const auto& [ticket, outcome] : driver.outcomes()) {
    if (outcome.offset < 0) ++without;
    EXPECT_TRUE(outcome.offset != 0 || ticket == 1) << "record " << ticket << " has the offset of the first";
  }
  EXPECT_GT(without, 1U);
}

// One request in flight: the embedded Kafka, other than a real one, takes what comes behind a batch that it has refused.
class ProducerErrors : public testing::TestWithParam<rd_kafka_resp_err_t> {
 protected:
  void SetUp() override { kafka.create_topic("t", 3); }

  MockKafka kafka;
  Driver driver{{{"bootstrap.servers", kafka.bootstrap()},
                 {"linger.ms", "5"},
                 {"batch.num.messages", "10"},
                 {"max.in.flight", "1"}}};
};

TEST_P(ProducerErrors, CostNothingAndEveryOutcomeIsThatOfItsRecord) {
  constexpr int count = 600;
  open_topic(driver, "t");
  kafka.delay(3ms);
  constexpr auto fine = RD_KAFKA_RESP_ERR_NO_ERROR;
  kafka.fail_next(produce_api, {fine, fine, fine, GetParam(), fine, fine, fine, fine, fine, fine, fine, GetParam()});
  for (int i = 1; i <= count; ++i) driver.submit({"t", std::to_string(i % 7), std::to_string(i)});
  ASSERT_TRUE(driver.poll_until_all_done(60s));
  EXPECT_EQ(driver.published(), count + 1U);
  EXPECT_EQ(driver.refused(), 0U);
  EXPECT_EQ(driver.repeated(), 0U);
  EXPECT_EQ(driver.publisher().health().state, Health::State::ok);

  // Behind the others librdkafka takes a new epoch and goes on by itself, until we see the report.
  const bool in_order = GetParam() == RD_KAFKA_RESP_ERR_OUT_OF_ORDER_SEQUENCE_NUMBER;
  const auto records = consume_all(kafka.bootstrap(), "t");
  EXPECT_EQ(records.size(), count + 1U) << "what was on its way and stored is not sent again";
  std::map<std::string, int> last;
  for (const auto& record : records) {
    const int number = std::stoi(*record.payload);
    const Outcome* outcome = driver.outcome(static_cast<std::uint64_t>(number) + 1);
    EXPECT_EQ(std::pair(outcome->partition, outcome->offset), std::pair(record.partition, record.offset)) << number;
    const auto [before, first] = last.try_emplace(*record.key, -1);
    const int previous = std::exchange(before->second, number);
    EXPECT_TRUE(!in_order || previous < number) << number << " after " << previous << ", key " << *record.key;
  }
}

INSTANTIATE_TEST_SUITE_P(AllKinds, ProducerErrors,
                         testing::Values(RD_KAFKA_RESP_ERR_OUT_OF_ORDER_SEQUENCE_NUMBER,
                                         RD_KAFKA_RESP_ERR_UNKNOWN_PRODUCER_ID,
                                         RD_KAFKA_RESP_ERR_INVALID_PRODUCER_EPOCH, RD_KAFKA_RESP_ERR_PRODUCER_FENCED,
                                         RD_KAFKA_RESP_ERR_INVALID_PRODUCER_ID_MAPPING),
                         [](const auto& error) { return std::string(rd_kafka_err2name(error.param)); });

TEST_F(PublisherFailures, AProducerThatFailsAgainAndAgainIsNotReplacedInAHotLoop) {
  open_topic(driver, "t");
  kafka.fail_next(produce_api, std::vector(4, RD_KAFKA_RESP_ERR_OUT_OF_ORDER_SEQUENCE_NUMBER));
  const auto begin = Clock::now();
  driver.submit({"t", "k", "1"});
  ASSERT_TRUE(driver.poll_until([&] { return driver.publisher().health().state == Health::State::backing_off; }));
  EXPECT_FALSE(driver.publisher().health().reason.empty());
  ASSERT_TRUE(driver.poll_until_all_done(60s));
  EXPECT_EQ(driver.published(), 2U);
  EXPECT_GT(Clock::now() - begin, 1s);
}

TEST_F(PublisherFailures, AProducerIdThatIsNotGivenOutBacksOffWithAReason) {
  MockKafka strict;
  strict.fail_next(init_producer_id_api, std::vector(3, RD_KAFKA_RESP_ERR_CLUSTER_AUTHORIZATION_FAILED));
  Driver fresh({{"bootstrap.servers", strict.bootstrap()}});
  fresh.submit({"t", "k", "1"});
  ASSERT_TRUE(fresh.poll_until([&] { return fresh.publisher().health().state == Health::State::backing_off; }));
  EXPECT_EQ(fresh.refused(), 0U);
  ASSERT_TRUE(fresh.poll_until_all_done(60s));
  EXPECT_EQ(fresh.published(), 1U);
  EXPECT_EQ(fresh.publisher().health().state, Health::State::ok);
}

}  // namespace
}  // namespace outbox::publish::test
