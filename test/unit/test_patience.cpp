// How much of a worker's time the questions to one Kafka server may take, and how often one is asked about a topic.
#include <gtest/gtest.h>

#include "publish/patience.hpp"
#include "publish/topic.hpp"

namespace outbox::publish {
namespace {

using namespace std::chrono_literals;
using Clock = Patience::Clock;

// Asks whenever it may; the part of a minute that is waited for answers. `ask` says how long that took.
template <class Ask>
double part_waited(Patience& patience, Ask ask) {
  Clock::time_point now{};
  const Clock::time_point end = now + 60s;
  Clock::duration waited{};
  while ((now = std::max(now, patience.next())) < end) {
    const Clock::duration took = ask(now, patience.timeout());
    waited += took;
    now += took;
  }
  return std::chrono::duration<double>(waited) / 60s;
}

TEST(Patience, OneSilentBrokerOfSeveralCausesNoPauseButAllDo) {
  Patience patience;
  const Clock::time_point now{1h};
  for (int round = 0; round < 2; ++round) {
    for (int i = 0; i < Patience::draws; ++i) patience.silent(Patience::usual, now, 3);
    EXPECT_LE(patience.next(), now);
    patience.silent(Patience::usual, now, 3);
    EXPECT_GT(patience.next(), now);
    patience.answered(1ms);
  }
}

TEST(Patience, AServerThatIsNotThereCostsLittle) {
  Patience patience;
  EXPECT_LE(part_waited(patience,
                        [&](Clock::time_point now, Clock::duration given) {
                          patience.nobody_connected(now + given);
                          return given;
                        }),
            0.02);
  EXPECT_EQ(patience.timeout(250ms), Patience::to_see);
}

TEST(Patience, AServerThatSaysNothingCostsATenth) {
  Patience patience;
  EXPECT_LE(part_waited(patience,
                        [&](Clock::time_point now, Clock::duration given) {
                          patience.silent(given, now + given);
                          return given;
                        }),
            0.1 + 0.02);
  EXPECT_EQ(patience.timeout(), Patience::most);
}

TEST(Patience, AServerThatIsConnectedIsGivenTimeToAnswer) {
  Patience patience;
  const Clock::time_point now{};
  patience.nobody_connected(now);
  EXPECT_EQ(patience.next(), now + Patience::pause);
  patience.silent(patience.timeout(), now);  // connected since
  EXPECT_EQ(patience.timeout(), Patience::usual);
  EXPECT_EQ(patience.timeout(250ms), 250ms);
  for (const auto expected : {200ms, 400ms, 800ms, 1000ms}) {
    patience.silent(patience.timeout(), now);
    EXPECT_EQ(patience.timeout(), expected);
  }
}

TEST(Patience, AServerThatIsSlowOnceIsAskedAgainSoon) {
  Patience patience;
  const Clock::time_point now{};
  for (int times = 0; times < 2; times++) {
    patience.silent(250ms, now);
    EXPECT_EQ(patience.next(), now + Patience::pause);
    patience.silent(250ms, now);
    EXPECT_EQ(patience.next(), now + 9 * 250ms);
    patience.answered(1ms);
  }
}

TEST(Patience, AServerThatIsFarAwayIsKnownToBe) {
  Patience patience;
  patience.answered(400ms);
  EXPECT_EQ(patience.timeout(), 800ms);
  EXPECT_EQ(patience.next(), Clock::time_point{});
  patience.answered(3ms);
  EXPECT_EQ(patience.timeout(), Patience::usual);
}

TEST(Hold, IsLookedAtMoreAndMoreSeldom) {
  const Clock::time_point now{};
  Hold hold;
  for (const auto expected : {1s, 2s, 4s, 5s, 5s}) {
    hold.looked(now);
    EXPECT_EQ(hold.next_look, now + expected);
  }
}

}  // namespace
}  // namespace outbox::publish
