// When the follower takes a deploy to be over.
#include <gtest/gtest.h>

#include "table/follow/quiet.hpp"

namespace outbox::follow {
namespace {

using namespace std::chrono_literals;

constexpr Quiet::Clock::time_point begin{1h};
constexpr auto delay = 5s;

Quiet changed_each_second_for(std::chrono::seconds length) {
  Quiet quiet;
  for (auto passed = 0s; passed <= length; passed += 1s) quiet.note_change(begin + passed, delay);
  return quiet;
}

TEST(Quiet, WithoutAChangeThereIsNoWait) { EXPECT_TRUE(Quiet().has_come(begin, delay)); }

TEST(Quiet, TheDelayCountsFromTheLastChange) {
  const Quiet quiet = changed_each_second_for(10s);
  EXPECT_FALSE(quiet.has_come(begin + 15s - 1ms, delay));
  EXPECT_TRUE(quiet.has_come(begin + 15s, delay));
}

TEST(Quiet, ChangesThatDoNotEndAreAwaitedForTwelveDelays) {
  EXPECT_FALSE(changed_each_second_for(59s).has_come(begin + 59s, delay));
  EXPECT_TRUE(changed_each_second_for(60s).has_come(begin + 60s, delay));
  EXPECT_TRUE(changed_each_second_for(70s).has_come(begin + 70s, delay));
}

TEST(Quiet, TheNextDeployIsAwaitedAgain) {
  Quiet quiet = changed_each_second_for(70s);
  quiet.note_change(begin + 75s, delay);
  EXPECT_FALSE(quiet.has_come(begin + 76s, delay));
}

TEST(Quiet, ADelayOfZeroMeansNoWait) {
  Quiet quiet;
  quiet.note_change(begin, 0s);
  EXPECT_TRUE(quiet.has_come(begin, 0s));
}

}  // namespace
}  // namespace outbox::follow
