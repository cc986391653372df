// When a lane reads on past messages that get no answer.
#include <gtest/gtest.h>

#include "deliver/standstill.hpp"
#include "publish/busy_brokers.hpp"

namespace outbox::deliver {
namespace {

using publish::BusyBrokers;
using publish::IdleBroker;

constexpr Standstill::Clock::time_point start{};
constexpr auto after = Standstill::after;

TEST(Standstill, IsPutOffByEachAnswerAndCheckedRarelyWhenItLasts) {
  Standstill standstill;
  standstill.wait_anew(start);
  EXPECT_EQ(standstill.next_check(), start + after);
  standstill.answered(start + after);
  EXPECT_EQ(standstill.next_check(), start + 2 * after);
  standstill.checked(IdleBroker::none, start + 100 * after);
  EXPECT_EQ(standstill.next_check(), start + 110 * after);
}

TEST(Standstill, LastsUntilTheOldestMessageHasItsOutcome) {
  Standstill standstill;
  standstill.wait_anew(start);
  standstill.checked(IdleBroker::some, start + after);
  standstill.answered(start + 2 * after);
  EXPECT_EQ(standstill.idle_broker(), IdleBroker::some);
  standstill.wait_anew(start + 3 * after);
  EXPECT_EQ(standstill.idle_broker(), IdleBroker::none);
}

// Of three brokers, with `keys` different keys on their way, or a record without one.
IdleBroker idle(const std::vector<int>& leaders, int keys, Standstill::Clock::time_point now = start) {
  publish::Sent topic;
  topic.partitions.count_is(static_cast<int>(leaders.size()));
  for (int partition = 0; const int leader : leaders) topic.partitions.leader_is(partition++, leader);
  BusyBrokers busy(3, now);
  if (keys == 0) busy.add(topic, publish::Record{});
  for (int i = 0; i < keys; ++i) {
    const std::string key = std::to_string(i);
    publish::Record record;
    record.key = key;
    busy.add(topic, record);
  }
  return busy.idle();
}

TEST(BusyBrokers, AreTheLeadersOfPartitionsWithRecords) {
  EXPECT_EQ(BusyBrokers(3, start).idle(), IdleBroker::none);
  EXPECT_EQ(idle({1, 2, 3}, 100), IdleBroker::none);
  EXPECT_EQ(idle({1, 2, 3}, 1), IdleBroker::some);
  EXPECT_EQ(idle({1, 2, 1}, 100), IdleBroker::some);
}

TEST(BusyBrokers, MayBeAnyOfTheTopicForARecordWithoutAKey) {
  EXPECT_EQ(idle({1, 2, 3}, 0), IdleBroker::perhaps);
  EXPECT_EQ(idle({1, 2, 1}, 0), IdleBroker::some);
}

TEST(BusyBrokers, GetTimeForTheirFirstAnswer) {
  EXPECT_EQ(idle({-1}, 100), IdleBroker::none);
  EXPECT_EQ(idle({-1}, 100, start + BusyBrokers::to_connect), IdleBroker::some);
  EXPECT_EQ(idle({-1, -1, -1}, 100, start + BusyBrokers::to_connect), IdleBroker::none);
}

}  // namespace
}  // namespace outbox::deliver
