// What the first worker does about its heartbeat, and who waits meanwhile.
#include <gtest/gtest.h>

#include <string_view>
#include <vector>

#include "send/deliver/gates/heartbeat_rule.hpp"

namespace outbox::deliver::heartbeat {
namespace {

using namespace std::chrono_literals;

std::vector<Facts> all_facts() {
  std::vector<Facts> all;
  for (const auto shown : {OtherServer::unknown, OtherServer::cannot_ask, OtherServer::seen, OtherServer::none})
    for (const auto doubt : {Doubt::none, Doubt::promoted, Doubt::has_seen_other})
      for (const auto kafka : {Kafka::not_configured, Kafka::away, Kafka::connecting, Kafka::lets_in})
        for (const auto cluster : {Cluster::same, Cluster::unknown, Cluster::other})
          for (const auto unanswered_for : {0s, 61s}) {
            all.push_back({shown, doubt, kafka, cluster, std::nullopt, unanswered_for});
            for (const auto state : {State::asking, State::other_beats, State::other_goes_on, State::alone,
                                     State::beating, State::refused})
              all.push_back({shown, doubt, kafka, cluster, state, unanswered_for});
          }
  return all;
}

bool waits_after(const Facts& facts) { return log::stops_all(decide(facts).shown, facts.doubt); }

TEST(HeartbeatRule, APlainRestartGoesOnWithoutKafka) {
  for (const Kafka kafka : {Kafka::not_configured, Kafka::away}) {
    EXPECT_EQ(decide({.kafka = kafka}).shown, OtherServer::cannot_ask);
    EXPECT_FALSE(waits_after({.kafka = kafka}));
    EXPECT_EQ(reason_for({.shown = OtherServer::cannot_ask, .kafka = kafka}), nullptr);
  }
  EXPECT_EQ(decide({.cluster = Cluster::other}).act, Act::begin);
}

TEST(HeartbeatRule, AServerWithADoubtNeitherBeatsNorGoesOnWithAnotherClusterOrNone) {
  for (const Facts& facts : all_facts()) {
    if (facts.doubt == Doubt::none || facts.shown == OtherServer::none) continue;
    EXPECT_TRUE(decide(facts).act != Act::begin || facts.cluster == Cluster::same);
    if (facts.cluster != Cluster::other && facts.kafka != Kafka::not_configured) continue;
    EXPECT_EQ(decide(facts), (Decision{facts.thread ? Act::end : Act::nothing, OtherServer::cannot_ask}));
    EXPECT_TRUE(waits_after(facts));
  }
}

TEST(HeartbeatRule, OnceAnotherServerWasSeenOnlyItsSilenceEndsTheWait) {
  for (const Facts& facts : all_facts()) {
    if (facts.doubt != Doubt::has_seen_other || facts.shown == OtherServer::none || waits_after(facts)) continue;
    EXPECT_TRUE(facts.thread == State::alone || facts.thread == State::beating);
    EXPECT_EQ(decide(facts).act, Act::store);
  }
  EXPECT_EQ(decide({.doubt = Doubt::has_seen_other, .thread = State::refused}).act, Act::ask_later);
}

TEST(HeartbeatRule, AKafkaThatWillNeverTellEndsTheWaitAfterAPromotion) {
  const Decision goes_on{Act::give_up, OtherServer::none};
  EXPECT_EQ(decide({.doubt = Doubt::promoted, .thread = State::refused}), goes_on);
  EXPECT_EQ(decide({.doubt = Doubt::promoted, .thread = State::asking, .unanswered_for = 61s}), goes_on);
  EXPECT_TRUE(waits_after({.doubt = Doubt::promoted, .thread = State::asking, .unanswered_for = 59s}));
}

TEST(HeartbeatRule, AnotherServerIsNotedOnceAndMakesThisOneACopyIfItGoesOn) {
  EXPECT_EQ(decide({.thread = State::other_beats}), (Decision{Act::note_other, OtherServer::seen}));
  EXPECT_EQ(decide({.doubt = Doubt::has_seen_other, .thread = State::other_beats}).act, Act::nothing);
  EXPECT_EQ(decide({.thread = State::other_goes_on}).act, Act::become_copy);
}

// Its thread does not watch.
TEST(HeartbeatRule, AServerThatPublishesNeverStops) {
  for (const Facts& facts : all_facts()) {
    if (facts.shown != OtherServer::none || facts.thread == State::other_beats || facts.thread == State::other_goes_on)
      continue;
    EXPECT_EQ(decide(facts).shown, OtherServer::none);
    EXPECT_EQ(reason_for(facts), nullptr);
  }
}

TEST(HeartbeatRule, EachWaitWithoutALimitNamesAdopt) {
  for (const Facts& facts : all_facts()) {
    if (facts.shown == OtherServer::unknown || !log::stops_all(facts.shown, facts.doubt)) continue;
    const std::string_view reason = reason_for(facts);
    const bool has_limit = facts.doubt == Doubt::promoted && reason.ends_with("within a minute");
    EXPECT_TRUE(has_limit || reason.ends_with("SELECT outbox.adopt()")) << reason;
  }
}

}  // namespace
}  // namespace outbox::deliver::heartbeat
