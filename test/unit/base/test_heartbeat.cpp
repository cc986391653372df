// How a server learns from Kafka that another one is alive.
#include <gtest/gtest.h>

#include "base/kafka/heartbeat.hpp"
#include "kafka_fixture.hpp"

namespace outbox::publish::test {
namespace {

using State = Heartbeat::State;

constexpr std::int16_t offset_commit_api = 8;
constexpr std::int16_t find_coordinator_api = 10;

class Heartbeats : public testing::Test {
 protected:
  Heartbeats() { broker_.create_topic("t", 1); }

  // Unless a test says otherwise, no beat becomes stale.
  [[nodiscard]] Heartbeat::Settings of(const char* server, Clock::duration stale_after = 1h) const {
    return {{{"bootstrap.servers", broker_.bootstrap()}}, "group", "t", server, true, 50ms, stale_after, 1h};
  }

  static bool reaches(const Heartbeat& heartbeat, State state) {
    const auto deadline = Clock::now() + at_the_latest;
    while (heartbeat.state() != state && Clock::now() < deadline) std::this_thread::sleep_for(1ms);
    return heartbeat.state() == state;
  }

  void beat_and_crash(const char* server) const { ASSERT_TRUE(reaches(Heartbeat(of(server)), State::beating)); }

  MockKafka broker_;
};

TEST_F(Heartbeats, AServerWaitsForAnotherOneAndGivesUpIfThatGoesOn) {
  const Heartbeat original(of("original"));
  ASSERT_TRUE(reaches(original, State::beating));
  EXPECT_TRUE(reaches(Heartbeat(of("patient")), State::other_beats));
  Heartbeat::Settings impatient = of("impatient");
  impatient.patience = 200ms;
  EXPECT_TRUE(reaches(Heartbeat(impatient), State::other_goes_on));
  EXPECT_EQ(original.state(), State::beating);
}

TEST_F(Heartbeats, NobodyWaitsAfterACleanEnd) {
  {
    Heartbeat first(of("first"));
    ASSERT_TRUE(reaches(first, State::beating));
    first.end_cleanly();
  }
  EXPECT_TRUE(reaches(Heartbeat(of("second")), State::beating));
}

TEST_F(Heartbeats, AfterACrashOnlyAnotherServerWaitsAndOnlyUntilTheBeatIsStale) {
  beat_and_crash("first");
  beat_and_crash("first");
  EXPECT_TRUE(reaches(Heartbeat(of("firs")), State::other_beats));
  EXPECT_TRUE(reaches(Heartbeat(of("second", 200ms)), State::beating));
}

TEST_F(Heartbeats, AnOutageOfKafkaDoesNotMakeADeadServerSeemAlive) {
  beat_and_crash("first");
  Heartbeat::Settings settings = of("second");
  settings.patience = 1ms;
  const Heartbeat second(settings);
  ASSERT_TRUE(reaches(second, State::other_beats));
  broker_.down();
  ASSERT_TRUE(reaches(second, State::asking));
  broker_.up();
  EXPECT_TRUE(reaches(second, State::other_beats));
}

TEST_F(Heartbeats, ABeatIsFoundOnAnyTopicAndTakenOverThere) {
  broker_.create_topic("moved", 1);
  Heartbeat::Settings settings = of("original");
  settings.topic = "moved";
  {
    const Heartbeat original(settings);
    ASSERT_TRUE(reaches(original, State::beating));
    EXPECT_TRUE(reaches(Heartbeat(of("test")), State::other_beats));
  }
  const Heartbeat next(of("next", 200ms));
  ASSERT_TRUE(reaches(next, State::beating));
  EXPECT_EQ(next.topic(), "moved");
}

TEST_F(Heartbeats, ABeatMovesToTheMostSimilarTopicIfItsOwnIsDeleted) {
  for (const char* topic : {"a", "t.v2", "z"}) broker_.create_topic(topic, 1);
  const Heartbeat heartbeat(of("first"));
  ASSERT_TRUE(reaches(heartbeat, State::beating));
  constexpr std::size_t tries_of_a_commit = 3;  // by librdkafka
  broker_.fail_next(offset_commit_api, std::vector(tries_of_a_commit, RD_KAFKA_RESP_ERR_UNKNOWN_TOPIC_OR_PART));
  const auto deadline = Clock::now() + at_the_latest;
  while (heartbeat.topic() == "t" && Clock::now() < deadline) std::this_thread::sleep_for(1ms);
  EXPECT_EQ(heartbeat.topic(), "t.v2");
  EXPECT_EQ(heartbeat.state(), State::beating);
}

TEST_F(Heartbeats, APromotedServerThatFindsNoBeatWaitsForOneThatIsJustMoving) {
  Heartbeat::Settings settings = of("promoted");
  settings.doubt = Doubt::promoted;
  const Heartbeat promoted(settings);
  settings = of("original");
  settings.watches = false;
  std::this_thread::sleep_for(200ms);  // Only a fault needs this time to show.
  const Heartbeat original(settings);
  EXPECT_TRUE(reaches(promoted, State::other_beats));
}

// A shutdown of the server waits for that.
TEST_F(Heartbeats, ItEndsAlthoughKafkaHangs) {
  for (const auto later : {0ms, 100ms, 700ms}) {
    {
      Heartbeat heartbeat(of("first"));
      ASSERT_TRUE(reaches(heartbeat, State::beating));
      broker_.delay(1h);
      std::this_thread::sleep_for(later);
      heartbeat.end_cleanly();
    }
    broker_.delay(0ms);
  }
}

TEST_F(Heartbeats, ARefusedGroupIsReported) {
  broker_.fail_next(find_coordinator_api, std::vector(100, RD_KAFKA_RESP_ERR_GROUP_AUTHORIZATION_FAILED));
  const Heartbeat heartbeat(of("first"));
  ASSERT_TRUE(reaches(heartbeat, State::refused));
  EXPECT_EQ(heartbeat.refusal(), RD_KAFKA_RESP_ERR_GROUP_AUTHORIZATION_FAILED);
}

TEST_F(Heartbeats, ARefusedTopicIsReported) {
  broker_.fail_next(offset_commit_api, std::vector(100, RD_KAFKA_RESP_ERR_TOPIC_AUTHORIZATION_FAILED));
  const Heartbeat heartbeat(of("first"));
  ASSERT_TRUE(reaches(heartbeat, State::refused));
  EXPECT_EQ(heartbeat.refusal(), RD_KAFKA_RESP_ERR_TOPIC_AUTHORIZATION_FAILED);
}

}  // namespace
}  // namespace outbox::publish::test
