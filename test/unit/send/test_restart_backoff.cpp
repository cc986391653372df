// How soon a producer follows one that ended in a fatal error.
#include <gtest/gtest.h>

#include "send/publish/restart_backoff.hpp"

namespace outbox::publish {
namespace {

using namespace std::chrono_literals;
using Clock = RestartBackoff::Clock;

constexpr Clock::time_point begin{1h};

// One producer, from its start to its fatal error and to the start of the next: how long there was none.
Clock::duration pause_after(RestartBackoff& backoff, Clock::time_point& now, Clock::duration life, bool progress) {
  backoff.started(now);
  if (progress) backoff.acknowledged();
  now += life;
  const Clock::time_point next = backoff.failed(now);
  const Clock::duration pause = next - now;
  now = next;
  return pause;
}

TEST(RestartBackoff, ProducersThatSendNothingFollowEachOtherMoreAndMoreSlowly) {
  RestartBackoff backoff;
  Clock::time_point now = begin;
  for (const auto expected : {200ms, 400ms, 800ms, 1600ms, 3200ms, 6400ms, 12800ms, 25600ms, 25600ms, 25600ms})
    EXPECT_EQ(pause_after(backoff, now, 1ms, false), expected);
}

TEST(RestartBackoff, AProducerThatHadSomethingAcknowledgedIsFollowedAtOnceHoweverManyFailed) {
  RestartBackoff backoff;
  Clock::time_point now = begin;
  for (int i = 0; i < 100; ++i) EXPECT_EQ(pause_after(backoff, now, 1s, true), 0ms) << i;
  for (int i = 0; i < 5; ++i) pause_after(backoff, now, 1ms, false);
  EXPECT_EQ(pause_after(backoff, now, 1s, true), 0ms);
  EXPECT_EQ(pause_after(backoff, now, 1ms, false), RestartBackoff::least) << "the doubling begins anew";
}

TEST(RestartBackoff, ProducersThatFailAtOnceDoNotSpinAlthoughEachHadSomethingAcknowledged) {
  RestartBackoff backoff;
  Clock::time_point now = begin;
  constexpr int producers = 100;
  for (int i = 0; i < producers; ++i) pause_after(backoff, now, 1ms, true);
  EXPECT_EQ(now - begin, producers * RestartBackoff::least);
}

TEST(RestartBackoff, AgeAloneIsNoProgress) {
  RestartBackoff backoff;
  Clock::time_point now = begin;
  pause_after(backoff, now, 1ms, false);
  EXPECT_EQ(pause_after(backoff, now, 1h, false), 2 * RestartBackoff::least);
}

TEST(RestartBackoff, WhatWasAcknowledgedBeforeTheLastRestartDoesNotCount) {
  RestartBackoff backoff;
  Clock::time_point now = begin;
  pause_after(backoff, now, 1s, true);
  EXPECT_EQ(pause_after(backoff, now, 1s, false), RestartBackoff::least);
  EXPECT_EQ(pause_after(backoff, now, 1s, false), 2 * RestartBackoff::least);
}

}  // namespace
}  // namespace outbox::publish
