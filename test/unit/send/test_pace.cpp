// When the worker takes its next snapshot.
#include <gtest/gtest.h>

#include <algorithm>
#include <cmath>
#include <utility>
#include <vector>

#include "send/deliver/pace.hpp"

namespace outbox::deliver {
namespace {

using namespace std::chrono_literals;
using Clock = Pace::Clock;

// A worker that reads whenever its pace allows it, on a machine where a turn and a message cost a given processor time.
struct Simulation {
  explicit Simulation(Pace::Seconds cost) : turn(cost) {}

  // Commits come at an even rate. Returns the usual time between two reads.
  Clock::duration run(double messages_a_second, Clock::duration length) {
    std::vector<Clock::duration> gaps;
    Clock::time_point read_at = now;
    double waiting = 0;
    for (const Clock::time_point end = now + length; now < end; now += 10us) {
      waiting += messages_a_second / 100'000;
      if (waiting < 1 || pace.next() > now) continue;
      const double messages = std::floor(waiting);
      used += turn + messages * Pace::Seconds(2us);
      pace.read(static_cast<std::size_t>(messages), now);
      waiting -= messages;
      gaps.push_back(now - std::exchange(read_at, now));
    }
    std::ranges::sort(gaps);
    return gaps.at(gaps.size() / 2);
  }

  // The same, once the pace has got used to the rate.
  Clock::duration settle(double messages_a_second) {
    (void)run(messages_a_second, 1s);
    return run(messages_a_second, 1s);
  }

  Pace::Seconds turn;
  Pace::Seconds used{};
  Clock::time_point now{1h};
  Pace pace{[this] { return used; }};
};

TEST(Pace, ReadsACommitAtOnceWhileTurnsTakeLittleOfACore) {
  Simulation worker(200us);
  EXPECT_LE(worker.pace.next(), worker.now);
  (void)worker.settle(1'000);
  EXPECT_FALSE(worker.pace.gathers());
  EXPECT_LE(worker.pace.next(), worker.now);
}

TEST(Pace, LetsCommitsGatherTheLongerTheMoreTheirTurnsWouldTake) {
  Simulation worker(200us);
  (void)worker.settle(1'000);
  const auto some = worker.settle(1'800);
  EXPECT_GT(some, 2ms);
  EXPECT_LT(some, 8ms);
  const auto longest = worker.settle(5'000);
  EXPECT_GT(longest, 9ms);
  EXPECT_LT(longest, 11ms);
}

TEST(Pace, GathersAtALowerRateWhereATurnCostsMore) {
  Simulation slow(800us);
  (void)slow.settle(500);
  EXPECT_TRUE(slow.pace.gathers());
  Simulation fast(40us);
  (void)fast.settle(1'000);
  (void)fast.settle(4'000);
  EXPECT_FALSE(fast.pace.gathers());
}

TEST(Pace, FindsOutWhileItGathersThatTurnsHaveBecomeCheap) {
  Simulation worker(800us);
  (void)worker.settle(1'000);
  ASSERT_TRUE(worker.pace.gathers());
  worker.turn = 100us;
  (void)worker.run(1'000, 30s);
  EXPECT_LT(worker.settle(1'000), 1100us);
  EXPECT_FALSE(worker.pace.gathers());
}

TEST(Pace, DoesNotGatherBecauseOfOtherWorkInOnePeriod) {
  Simulation worker(150us);
  (void)worker.settle(1'000);
  worker.used += 1s;
  (void)worker.run(1'000, 100ms);
  EXPECT_FALSE(worker.pace.gathers());
}

TEST(Pace, ReadsRarelyWhenItIsToSlowDown) {
  Simulation worker(200us);
  worker.pace.read(1, worker.now);
  worker.pace.slow_down(true);
  EXPECT_EQ(worker.pace.next(), worker.now + Pace::slow_wait);
  worker.pace.slow_down(false);
  EXPECT_EQ(worker.pace.next(), worker.now);
}

TEST(Pace, DoesNotLetMoreGatherThanIsWorthARequest) {
  Simulation worker(200us);
  EXPECT_LE(worker.settle(500'000), 2ms);
}

TEST(Pace, ReadsAtOnceAgainWhenTheRushIsOver) {
  Simulation worker(200us);
  (void)worker.settle(5'000);
  worker.now += 1s;
  EXPECT_LE(worker.pace.next(), worker.now);
  worker.pace.read(1, worker.now);
  EXPECT_LE(worker.pace.next(), worker.now);
}

}  // namespace
}  // namespace outbox::deliver
