// Which WAL senders are standbys, and for how long they are waited for.
#include <gtest/gtest.h>

#include <vector>

#include "send/deliver/gates/standby_rule.hpp"

namespace outbox::deliver::standby {
namespace {

using namespace std::chrono_literals;

class Standbys : public testing::Test {
 protected:
  static constexpr std::uint64_t segment = 1000;

  State look(Memory::Clock::duration later, const std::vector<Sender>& senders, std::uint64_t wal_end,
             std::uint64_t overdue = 0) {
    now_ += later;
    verdict_ = judge(verdict_.memory, {now_, senders, segment, wal_end, overdue});
    return verdict_.memory.state;
  }

  Memory::Clock::time_point now_{100h};
  Verdict verdict_{{State::none}};
};

TEST_F(Standbys, AnArchiverThatReportsTheStartOfItsSegmentIsNoStandby) {
  EXPECT_EQ(look(1s, {{7, 1000}}, 1500), State::none);
  EXPECT_EQ(look(1s, {{7, 2000}}, 2000), State::none);
  EXPECT_EQ(look(1s, {{7, 2000}, {8, 1900}}, 2100), State::present);
  EXPECT_EQ(verdict_.flushed, 1900U);
}

TEST_F(Standbys, AKnownStandbyMayStandAtTheStartOfASegmentUntilItsSenderEnds) {
  EXPECT_EQ(look(1s, {{7, 1500}}, 1500), State::present);
  EXPECT_EQ(look(1h, {{7, 2000}}, 2000), State::present);
  EXPECT_EQ(look(1s, {}, 2000), State::awaited);
  EXPECT_EQ(look(1s, {{7, 2000}}, 2000), State::awaited);
}

TEST_F(Standbys, TheLastOneIsAwaitedThenMissedForAnHourAndThenForgotten) {
  look(1s, {{7, 1500}}, 1500);
  EXPECT_EQ(look(10min, {}, 1500), State::awaited);
  EXPECT_EQ(look(29s, {}, 1500), State::awaited);
  EXPECT_EQ(look(1s, {}, 1500), State::gone);
  EXPECT_EQ(look(59min, {}, 1500), State::gone);
  EXPECT_EQ(look(1min, {}, 1500), State::none);
}

TEST_F(Standbys, OneThatKeepsAMessageWaitingIsGoneForAsLongAsItLagsHoweverLongThatIs) {
  look(1s, {{7, 1500}}, 1500);
  EXPECT_EQ(look(30s, {{7, 1500}}, 1600, 1600), State::gone);
  for (int hour = 0; hour < 3; hour++) EXPECT_EQ(look(1h, {{7, 1500}}, 1600), State::gone);
  EXPECT_EQ(look(1s, {{7, 1600}}, 1600), State::present);
}

TEST_F(Standbys, OneThatHangsAndThenDisconnectsGetsNoSecondGracePeriod) {
  look(1s, {{7, 1500}}, 1500);
  EXPECT_EQ(look(25s, {}, 1600), State::awaited);
  EXPECT_EQ(look(5s, {}, 1600, 1600), State::gone);
}

TEST_F(Standbys, OneThatHasJustConfirmedTheOverduePositionStays) {
  look(1s, {{7, 1500}}, 1500);
  EXPECT_EQ(look(30s, {{7, 1600}}, 1700, 1600), State::present);
}

TEST_F(Standbys, UnderLoadOneCountsAgainWhenItReachesARecentEndOfTheWal) {
  look(1s, {{7, 1100}}, 1100);
  look(30s, {{7, 1100}}, 1200, 1200);
  EXPECT_EQ(look(1s, {{7, 1150}}, 1300), State::gone);
  EXPECT_EQ(look(40s, {{7, 1300}}, 1400), State::gone);
  EXPECT_EQ(look(1s, {{7, 1350}}, 1500), State::gone);
  EXPECT_EQ(look(1s, {{7, 1450}}, 1600), State::present);
}

}  // namespace
}  // namespace outbox::deliver::standby
