// Which of several relays is to have a source. No server calls.
//
// A relay is *fitter* than another if it reaches Kafka, then if it can use more of the saved rules, and then if it may read
// more of the topics to which the source subscribes. This is a rank and no test, or one mistyped subscription would make all
// relays unfit. Each relay ranks itself, by things that do not depend on who has the source. So all relays agree on the
// order, and a source that has passed to a fitter one stays there.
#pragma once

#include <algorithm>
#include <cstdint>
#include <map>
#include <optional>
#include <set>
#include <string>

#include "code.hpp"

namespace outbox::relay {

// A relay that is *barred* comes last, and never takes the source: it reaches another cluster than the source's, or the source may be
// a copy (source/admit.sql). Only outbox.adopt() at the source ends that.
enum class Kafka : std::uint8_t { barred, away, reached };

struct Rank {
  Kafka kafka = Kafka::reached;
  std::size_t unusable_rules = 0;
  std::size_t unreadable_topics = 0;

  // As the key of an advisory lock, which other versions read too. A fitter relay has a larger one.
  [[nodiscard]] std::int32_t key() const {
    const auto rest = [](std::size_t count) { return static_cast<std::int32_t>(most - std::min(count, most)); };
    return static_cast<std::int32_t>(kafka) * 100'000'000 + rest(unusable_rules) * 10'000 + rest(unreadable_topics);
  }
  static Rank of_key(std::int32_t key) {
    const auto number = static_cast<std::size_t>(std::clamp(key, 0, Rank{}.key()));
    return {static_cast<Kafka>(number / 100'000'000), most - number / 10'000 % 10'000, most - number % 10'000};
  }

 private:
  static constexpr std::size_t most = 9'999;
};

// Another relay, as its advisory locks at the source describe it.
struct Peer {
  bool has_source = false;
  bool is_ranked = false;  // It shows its rank a moment after it has taken the source.
  Rank rank{};
  std::set<std::int32_t> unreadable = {};  // the keys of topics
};

// This relay's own rank, with the names of the rule and the topics that lower it.
struct Fitness {
  Kafka kafka = Kafka::away;
  std::size_t unusable_rules = 0;
  std::map<std::int32_t, std::string> unreadable{};  // topics, by their keys
  std::string first_unusable{};
  std::string cluster{};  // the id of the one that it has reached last
  bool is_of_copy = false;

  [[nodiscard]] bool has_ever_reached_kafka() const { return !cluster.empty(); }
  [[nodiscard]] Rank rank() const { return {kafka, unusable_rules, unreadable.size()}; }
  [[nodiscard]] bool has_top_rank() const { return rank().key() == Rank{}.key(); }
  [[nodiscard]] bool is_outranked_by(const Peer& peer) const {
    return peer.is_ranked && peer.rank.key() > rank().key();
  }
};

// Why this relay should not replace another one. With Code::other_relay it may.
struct Shortfall {
  Code code = Code::other_relay;
  std::string reason{};

  [[nodiscard]] bool is_bar() const { return code == Code::copy || code == Code::other_cluster; }
};

// The statement names the cluster, or whichever relay came first after it would decide.
inline std::optional<Shortfall> bar_of(const Fitness& own) {
  if (own.kafka != Kafka::barred) return std::nullopt;
  std::string literal;
  for (const char c : own.cluster) literal.append(c == '\'' ? 2 : 1, c);
  const std::string adopt = "SELECT outbox.adopt(" + (literal.empty() ? "" : '\'' + literal + '\'') + ");";
  if (own.is_of_copy)
    return Shortfall{Code::copy,
                     "the source may be a copy, since it has started anew and does not know this address. If it is the "
                     "original, run there: " +
                         adopt +
                         " If its address often changes, give it an identity. A copy for staging or tests must first "
                         "drop all its messages: SELECT outbox.allow_data_loss(true), outbox.reset_for_tests(), "
                         "outbox.allow_data_loss(false);"};
  return Shortfall{Code::other_cluster,
                   "this relay reaches another Kafka cluster than that of the source: correct its Kafka. If you have "
                   "recreated Kafka "
                   "or are moving to this cluster, run in the source: " +
                       adopt};
}

// This compares each kind by itself. So a relay that lacks other topics than the peer falls short, although it has the same rank.
// A peer that has not shown its rank yet is taken to lack nothing.
inline Shortfall shortfall_of(const Fitness& own, const Peer& peer) {
  if (const auto bar = bar_of(own)) return *bar;
  if (own.kafka == Kafka::away && peer.rank.kafka == Kafka::reached)
    return {Code::lacks_kafka,
            "this relay does not reach Kafka, and leaves the source to another one: see outbox.workers"};
  if (own.unusable_rules > peer.rank.unusable_rules)
    return {Code::lacks_rules,
            "another relay can use more of the saved rules: give this one what they need, reset them, or stop "
            "the other relay. It cannot use the " +
                own.first_unusable};
  for (const auto& [key, topic] : own.unreadable)
    if (!peer.unreadable.contains(key))
      return {
          Code::lacks_topics,
          "another relay may read topic \"" + topic +
              "\" for this source, and this one may not: add it to OUTBOX_READ_TOPICS or outbox.allow_reading(). To "
              "take it away on purpose, unsubscribe or stop the other relay"};
  return {};
}

}  // namespace outbox::relay
