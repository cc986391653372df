// When a lane reads on past messages that get no answer.
#include <gtest/gtest.h>

#include "deliver/stall.hpp"

namespace outbox::deliver {
namespace {

constexpr Stall::Clock::time_point start{};

TEST(Stall, IsPutOffByEachAnswerAndWakesNoIdleWorker) {
  Stall stall;
  stall.wait_anew(start);
  EXPECT_TRUE(stall.is_due(start + Stall::after));
  stall.answered(start + Stall::after / 2);
  EXPECT_FALSE(stall.is_due(start + Stall::after));
  stall.nothing_waits();
  stall.answered(start);
  EXPECT_FALSE(stall.next_check());
}

TEST(Stall, NeedsAnotherBrokerAndLastsUntilTheOldestMessageHasItsOutcome) {
  Stall stall;
  stall.wait_anew(start);
  stall.check(false, start + Stall::after);
  EXPECT_FALSE(stall.is_stalled());
  stall.check(true, start + 2 * Stall::after);
  stall.answered(start + 3 * Stall::after);
  EXPECT_TRUE(stall.is_stalled());
  stall.wait_anew(start + 4 * Stall::after);
  EXPECT_FALSE(stall.is_stalled());
}

}  // namespace
}  // namespace outbox::deliver
