// What a refusal tells of later records, and how many records a group of the search takes.
#include <gtest/gtest.h>

#include <string>

#include "publish/doubt.hpp"
#include "publish/topic.hpp"

namespace outbox::publish {
namespace {

Record sized(std::size_t bytes, std::optional<std::string_view> key = "k") {
  static const std::string filling(10'000, 'x');
  Record record;
  record.key = key;
  record.payload = std::string_view(filling).substr(0, bytes);
  return record;
}

TEST(Verdicts, DoubtWhatIsAsLargeAsARefusedRecordUntilOneIsTaken) {
  Verdicts verdicts;
  verdicts.refused(sized(500), RD_KAFKA_RESP_ERR_MSG_SIZE_TOO_LARGE);
  verdicts.taken(sized(499));
  EXPECT_TRUE(verdicts.doubt(sized(500)));
  EXPECT_FALSE(verdicts.doubt(sized(499, std::nullopt)));
  verdicts.taken(sized(600));
  verdicts.refused(sized(600), RD_KAFKA_RESP_ERR_MSG_SIZE_TOO_LARGE);
  EXPECT_FALSE(verdicts.doubt(sized(700)));
}

TEST(Verdicts, DoubtFromHalfTheRefusedSize) {
  Verdicts verdicts;
  verdicts.refused(sized(500), RD_KAFKA_RESP_ERR_MSG_SIZE_TOO_LARGE);
  EXPECT_TRUE(verdicts.doubt(sized(251)));
  EXPECT_FALSE(verdicts.doubt(sized(250)));
}

TEST(SizeGuess, IsNeverAboveTheLimitAndEndsAtThePowerOfTwoBelowIt) {
  SizeGuess guess;
  guess.taken(500);
  EXPECT_FALSE(guess.safe());
  for (const std::int64_t limit : {900'000, 100'000, 20'000, 3000}) {
    guess.refused(guess.safe().value_or(1'000'000));
    for (int turn = 0; turn < 10; ++turn) {
      if (const auto bytes = guess.to_try(); bytes <= limit)
        guess.taken(bytes);
      else
        guess.refused(bytes);
      EXPECT_LE(guess.safe().value_or(0), limit);
    }
    EXPECT_GT(guess.safe().value_or(0), limit / 2);
    EXPECT_LE(guess.to_try(), limit);
  }
}

TEST(SizeGuess, NeverSendsEachRecordAlone) {
  SizeGuess guess;
  guess.refused(2100);
  guess.taken(2047);
  EXPECT_FALSE(guess.safe());
  guess.taken(2048);
  BatchSizes sizes;
  sizes.usual_is(1'000'000);
  EXPECT_EQ(sizes.route_for(guess.safe().value_or(0)), Route::tiny);
}

TEST(Topic, WithOnePartitionLetsRecordsPassOnlyOneThatLacksItsKey) {
  Topic topic("t");
  topic.policy.emplace();
  topic.sent.partitions.count_is(1);
  const Slot keyless{sized(500, std::nullopt)};
  topic.limits.verdicts.refused(keyless.record, RD_KAFKA_RESP_ERR_MSG_SIZE_TOO_LARGE);
  EXPECT_FALSE(topic.sets_aside(keyless));
  topic.limits.verdicts.refused(keyless.record, RD_KAFKA_RESP_ERR_INVALID_RECORD);
  EXPECT_TRUE(topic.sets_aside(keyless));
}

TEST(Verdicts, DoubtRecordsWithoutAKeyOnlyWhereNoneWasTaken) {
  const Record keyless = sized(1, std::nullopt);
  Verdicts verdicts;
  verdicts.refused(sized(1), RD_KAFKA_RESP_ERR_INVALID_RECORD);
  verdicts.refused(keyless, RD_KAFKA_RESP_ERR_INVALID_TIMESTAMP);
  EXPECT_FALSE(verdicts.doubt(keyless));
  verdicts.refused(keyless, RD_KAFKA_RESP_ERR_INVALID_RECORD);
  EXPECT_TRUE(verdicts.doubt(keyless));
  EXPECT_FALSE(verdicts.doubt(sized(1)));
  verdicts.taken(keyless);
  verdicts.refused(keyless, RD_KAFKA_RESP_ERR_INVALID_RECORD);
  EXPECT_FALSE(verdicts.doubt(keyless));
}

TEST(GroupRoom, IsOneBatchForEachPartition) {
  GroupRoom room(10'000);
  EXPECT_TRUE(room.take(sized(6000), 0));
  EXPECT_TRUE(room.take(sized(6000), 1));
  EXPECT_FALSE(GroupRoom(room).take(sized(6000), 1));
  EXPECT_FALSE(room.take(sized(6000, std::nullopt), -1));
}

}  // namespace
}  // namespace outbox::publish
