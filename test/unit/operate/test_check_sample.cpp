// What outbox.check_kafka() concludes from a topic's newest records.
#include <gtest/gtest.h>

#include "operate/check/sample.hpp"

namespace outbox::check {
namespace {

using kafka::Partitioner;
constexpr Partitioner of_java = Partitioner::murmur2_random;
constexpr Partitioner of_librdkafka = Partitioner::consistent_random;

// Adds records with new keys, each later than the one before. Without a partitioner they take turns.
Sample with_keys(Sample sample, int keys, std::optional<Partitioner> partitioner, Writer writer = Writer::other,
                 std::int32_t partitions_then = 0) {
  const std::int32_t partitions = partitions_then > 0 ? partitions_then : sample.partitions;
  for (int i = 0; i < keys; i++) {
    const auto number = static_cast<std::int32_t>(sample.records.size());
    const std::string key = sample.topic + std::to_string(number);
    const auto partition = partitioner ? kafka::partition_of(*partitioner, key, partitions) : number % partitions;
    sample.records.push_back({partition.value_or(0), number, key, writer});
  }
  return sample;
}

testing::AssertionResult mentions(const std::string& text, std::string_view part) {
  return text.find(part) != std::string::npos ? testing::AssertionSuccess() : testing::AssertionFailure() << text;
}

TEST(CheckPlacement, NamesEachPartitionerThatIsNotTheRule) {
  for (const std::int32_t partitions : {2, 3, 12, 2000})
    for (const Partitioner used : kafka::partitioners)
      for (const Partitioner rule : kafka::partitioners) {
        const Finding found = judge_placement(with_keys({"t", partitions}, 30, used), rule);
        EXPECT_EQ(found.ok, used == rule) << found.seen;
        const std::string statement =
            "SELECT outbox.set_record_format('t', partitioner => '" + std::string(kafka::name_of(used)) + "');";
        EXPECT_TRUE(used == rule ? found.advice.empty() : found.advice.ends_with(statement)) << found.advice;
      }
}

TEST(CheckPlacement, PointsToTheHeaderIfNoPartitionerFits) {
  for (const std::int32_t partitions : {2, 12}) {
    const Finding found = judge_placement(with_keys({"t", partitions}, 200, std::nullopt), of_java);
    EXPECT_EQ(found.ok, false);
    EXPECT_TRUE(mentions(found.advice, "outbox-partition"));
  }
}

// Sarama takes the absolute value of a signed hash. Among three partitions that agrees with librdkafka for two keys in three.
TEST(CheckPlacement, IsNotMisledByAPartitionerThatAgreesForMostKeys) {
  Sample sample{"t", 3};
  for (std::int64_t i = 0; i < 500; i++) {
    const std::string key = "k" + std::to_string(i);
    const std::int32_t of_crc = kafka::partition_of(of_librdkafka, key, 3).value_or(0);
    sample.records.push_back({i % 2 == 0 ? of_crc : (4 - of_crc) % 3, i, key, Writer::other});
  }
  EXPECT_EQ(judge_placement(sample, of_java).ok, false);
}

TEST(CheckPlacement, ConcludesNothingFromLittleEvidence) {
  EXPECT_EQ(judge_placement(with_keys({"t", 1}, 50, of_librdkafka), of_java).ok, true);
  EXPECT_EQ(judge_placement(with_keys({"t", 2}, 8, of_librdkafka), of_java).ok, std::nullopt);
  EXPECT_EQ(judge_placement({"t", 12, std::vector<SampledRecord>(100, {3, 0, "one key"})}, of_java).ok, std::nullopt);
  EXPECT_EQ(judge_placement({"t", 12, std::vector<SampledRecord>(100)}, of_java).ok, std::nullopt);
  EXPECT_EQ(judge_placement(with_keys({"t", 12}, 100, of_librdkafka, Writer::other, 1), of_java).ok, std::nullopt);
}

TEST(CheckPlacement, RecognizesKeysFromBeforeTheTopicGainedPartitions) {
  const Sample old = with_keys({"t", 12}, 100, of_librdkafka, Writer::other, 5);
  for (const Sample& sample :
       {old, with_keys(with_keys(old, 50, of_librdkafka, Writer::other, 8), 50, of_librdkafka)}) {
    EXPECT_EQ(judge_placement(sample, of_librdkafka).ok, true);
    EXPECT_TRUE(mentions(judge_placement(sample, of_librdkafka).seen, "number of partitions was 5"));
    EXPECT_TRUE(mentions(judge_placement(sample, of_java).advice, "'consistent_random'"));
  }
}

TEST(CheckPlacement, NeverBlamesTheRightRuleWhateverTheKeysAndTheGrowth) {
  for (int keys = 1; keys <= 25; keys++)
    for (std::int32_t before = 1; before <= 6; before++)
      for (std::int32_t now = before; now <= 12; now++) {
        const Sample old = with_keys({"t" + std::to_string(now), now}, keys, of_java, Writer::unknown, before);
        const Finding found = judge_placement(with_keys(old, keys / 2, of_java, Writer::unknown), of_java);
        EXPECT_NE(found.ok, false) << keys << " keys, " << before << " and " << now << ": " << found.seen;
      }
}

TEST(CheckPlacement, IgnoresAFewStrayRecords) {
  EXPECT_EQ(judge_placement(with_keys(with_keys({"t", 12}, 100, of_java), 5, std::nullopt), of_java).ok, true);
}

TEST(CheckPlacement, FindsNoFaultInTheRecordsOfOutbox) {
  EXPECT_EQ(judge_placement(with_keys({"t", 12}, 100, of_java, Writer::outbox), of_java).ok, true);
  EXPECT_EQ(judge_placement(with_keys({"t", 12}, 100, of_librdkafka, Writer::outbox), of_java).ok, std::nullopt);
  for (const Writer writer : {Writer::outbox, Writer::unknown})
    EXPECT_EQ(judge_placement(with_keys({"t", 12}, 100, std::nullopt, writer), of_java).ok, std::nullopt);
  EXPECT_EQ(judge_placement(with_keys({"t", 12}, 100, of_librdkafka, Writer::unknown), of_java).ok, false);
}

TEST(CheckPlacement, JudgesTheOtherProducerUntilOutboxHasTakenOver) {
  const Sample before = with_keys({"t", 12}, 50, of_librdkafka);
  EXPECT_EQ(judge_placement(with_keys(before, 3, of_java, Writer::outbox), of_java).ok, false);
  const Sample after = with_keys(before, 200, of_java, Writer::outbox);
  EXPECT_EQ(judge_placement(after, of_java).ok, std::nullopt);
  EXPECT_TRUE(mentions(judge_placement(after, of_java).advice, "moved already"));
  EXPECT_EQ(judge_placement(with_keys(after, 1, of_librdkafka), of_java).ok, false);
}

std::string advice_on_keys(const std::vector<std::string>& keys, Writer writer = Writer::other) {
  Sample sample{"t", 1};
  for (const std::string& key : keys) sample.records.push_back({0, 0, key, writer});
  return judge_keys(sample).value_or(Finding{}).advice;
}

TEST(CheckKeys, RecognizesJavasNumbersButNotTextOfTheSameLength) {
  const std::string long_42("\0\0\0\0\0\0\0*", 8);
  EXPECT_TRUE(mentions(advice_on_keys({long_42, "", std::string(8, '\xff')}), "int8send"));
  EXPECT_TRUE(mentions(advice_on_keys({long_42.substr(4)}), "int4send"));
  EXPECT_EQ(advice_on_keys({"12345678", "größer"}), "");
  EXPECT_EQ(advice_on_keys({long_42, long_42.substr(4)}), "");
  EXPECT_EQ(advice_on_keys({long_42}, Writer::outbox), "");
  EXPECT_EQ(advice_on_keys({""}), "");
}

TEST(CheckHeaders, NamesThoseThatAllRecordsOfOthersHave) {
  Sample sample = with_keys(with_keys({"t", 1}, 2, of_java), 1, of_java, Writer::outbox);
  EXPECT_FALSE(judge_headers(sample));
  sample.records[0].headers = {{"__TypeId__", 1}, {"ce_id", 2}, {"id", 3}, {"rare", 4}};
  sample.records[1].headers = {{"__TypeId__", 1}, {"ce_id", 5}, {"id", 3}};
  const Finding found = judge_headers(sample).value_or(Finding{});
  EXPECT_TRUE(found.seen.ends_with(": __TypeId__, ce_id")) << found.seen;
  EXPECT_TRUE(mentions(found.advice, "Pass ce_id to enqueue"));
  EXPECT_TRUE(mentions(found.advice, R"(set_record_format('t', headers => '{"__TypeId__": "VALUE"}');)"));
}

TEST(CheckHeaders, BoundsAndCleansTheNames) {
  Sample sample = with_keys({"t", 1}, 1, of_java);
  sample.records[0].headers = {{"'); \x1b\xff", 0}};
  for (int i = 0; i < 100; i++) sample.records[0].headers[std::to_string(i) + std::string(1000, 'x')] = 0;
  const Finding found = judge_headers(sample).value_or(Finding{});
  EXPECT_TRUE(mentions(found.seen, ": ??????, 0xxx"));
  EXPECT_TRUE(found.seen.ends_with("x... and 81 more") && found.seen.size() < 1500) << found.seen;
  EXPECT_FALSE(mentions(found.advice, "SELECT"));
}

}  // namespace
}  // namespace outbox::check
