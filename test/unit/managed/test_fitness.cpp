// Which of two relays is fitter, and what the other one lacks.
#include <gtest/gtest.h>

#include <vector>

#include "managed/relay/fitness.hpp"

namespace outbox::relay {
namespace {

enum TopicKey : std::uint8_t { orders = 1, mistyped };

Fitness reaching(std::map<std::int32_t, std::string> unreadable = {}) {
  return {Kafka::reached, 0, std::move(unreadable)};
}

Peer shown(const Fitness& fitness) {
  Peer peer{.is_ranked = true, .rank = Rank::of_key(fitness.rank().key())};
  for (const auto& [key, topic] : fitness.unreadable) peer.unreadable.insert(key);
  return peer;
}

TEST(Fitness, KafkaCountsBeforeRulesAndRulesBeforeTopics) {
  const std::vector<Rank> ascending{{Kafka::barred, 0, 0},  {Kafka::away, 20'000, 100}, {Kafka::away, 0, 0},
                                    {Kafka::reached, 2, 0}, {Kafka::reached, 1, 100},   {Kafka::reached, 0, 100},
                                    {Kafka::reached, 0, 1}, {Kafka::reached, 0, 0}};
  for (std::size_t i = 1; i < ascending.size(); i++) EXPECT_LT(ascending[i - 1].key(), ascending[i].key()) << i;
}

// Relays of other versions and the script read these numbers.
TEST(Fitness, TheKeyOfARankKeepsItsForm) {
  EXPECT_EQ(Rank{}.key(), 299'999'999);
  EXPECT_EQ((Rank{Kafka::away, 2, 3}.key()), 199'979'996);
  EXPECT_EQ(Rank::of_key(199'979'996).key(), 199'979'996);
  EXPECT_EQ(Rank::of_key(INT32_MAX).key(), Rank{}.key());
  EXPECT_EQ(Rank::of_key(-1).kafka, Kafka::barred);
}

TEST(Fitness, ATopicThatNoRelayMayReadMakesNoneUnfit) {
  const Fitness both = reaching({{mistyped, "odrers"}});
  EXPECT_FALSE(both.is_outranked_by(shown(both)));
  EXPECT_EQ(shortfall_of(both, shown(both)).code, Code::other_relay);
}

TEST(Fitness, ARelayThatLacksAnotherTopicFallsShortAlthoughItHasTheSameRank) {
  const Fitness own = reaching({{orders, "orders"}});
  const Peer working = shown(reaching({{mistyped, "odrers"}}));
  EXPECT_FALSE(own.is_outranked_by(working));
  EXPECT_EQ(shortfall_of(own, working).code, Code::lacks_topics);
  EXPECT_NE(shortfall_of(own, working).reason.find("\"orders\""), std::string::npos);
}

TEST(Fitness, DuringAnOutageARelayOfAnotherClusterOutranksNobody) {
  const Fitness production{Kafka::away, 1, {{orders, "orders"}}};
  const Fitness staging{Kafka::barred};
  EXPECT_FALSE(production.is_outranked_by(shown(staging)));
  EXPECT_TRUE(staging.is_outranked_by(shown(production)));
  EXPECT_EQ(shortfall_of(staging, shown(production)).code, Code::other_cluster);
  EXPECT_EQ(shortfall_of({Kafka::away}, shown(production)).code, Code::other_relay);
}

TEST(Fitness, ABarredRelayNamesTheStatementThatAdmitsIt) {
  const auto reason = [](const Fitness& own) { return bar_of(own).value_or(Shortfall{}).reason; };
  EXPECT_FALSE(bar_of(reaching()));
  EXPECT_TRUE(reason({.kafka = Kafka::barred, .cluster = "it's"}).ends_with("SELECT outbox.adopt('it''s');"));
  const Fitness of_copy{.kafka = Kafka::barred, .unreadable = {{orders, "orders"}}, .is_of_copy = true};
  EXPECT_NE(reason(of_copy).find("SELECT outbox.adopt();"), std::string::npos);
  EXPECT_EQ(shortfall_of(of_copy, shown(reaching())).code, Code::copy);
}

TEST(Fitness, ARelayThatShowsNoRankYetOutranksNobodyButIsTakenToLackNothing) {
  const Peer unranked{.has_source = true};
  EXPECT_FALSE(Fitness{}.is_outranked_by(unranked));
  EXPECT_EQ(shortfall_of(Fitness{}, unranked).code, Code::lacks_kafka);
  EXPECT_EQ(shortfall_of(reaching({{orders, "orders"}}), unranked).code, Code::lacks_topics);
  EXPECT_EQ(shortfall_of(reaching(), unranked).code, Code::other_relay);
}

}  // namespace
}  // namespace outbox::relay
