// What the first worker does about its heartbeat (heartbeat_gate.hpp), as a function of what it knows. No server calls.
//
// A plain restart goes on where Kafka cannot be asked. A server with a *doubt* goes on only once the cluster that had the
// heartbeat has shown it to be alone. A Kafka that refuses the group, or has no coordinator, would never show that. It
// ends the wait too, unless another server was seen.
#pragma once

#include <chrono>
#include <optional>

#include "write/log/other_server_state.hpp"

namespace outbox::deliver::heartbeat {

using kafka::Doubt;
using log::OtherServer;
using State = kafka::HeartbeatState;

// The default Kafka server, as its producer finds it.
enum class Kafka : std::uint8_t { not_configured, away, connecting, lets_in };
// Compared with the cluster that had the heartbeat. Any is the same if that is not recorded.
enum class Cluster : std::uint8_t { same, unknown, other };

struct Facts {
  OtherServer shown = OtherServer::unknown;
  Doubt doubt = Doubt::none;
  Kafka kafka = Kafka::lets_in;
  Cluster cluster = Cluster::same;
  std::optional<State> thread{};
  // For how long Kafka has let the producer in, while the thread has got no answer.
  std::chrono::steady_clock::duration unanswered_for{};
};

enum class Act : std::uint8_t {
  nothing,
  begin,
  end,
  note_other,  // so that the wait outlasts a restart
  store,       // that this server is alone, and where it beats
  ask_later,
  give_up,  // and go on without a heartbeat
  become_copy,
};

struct Decision {
  Act act = Act::nothing;
  OtherServer shown = OtherServer::unknown;  // after the act
  bool operator==(const Decision&) const = default;
};

// A Kafka that takes messages may have no coordinator: for some seconds after the loss of a broker, or for good if it has
// too few brokers for the topic of offsets.
constexpr std::chrono::minutes coordinator_awaited{1};

constexpr Decision decide(const Facts& facts) {
  const bool is_alone = facts.shown == OtherServer::none;
  const Doubt doubt = is_alone ? Doubt::none : facts.doubt;
  const Cluster cluster = doubt == Doubt::none ? Cluster::same : facts.cluster;
  const OtherServer without_answer = is_alone ? OtherServer::none : OtherServer::cannot_ask;
  const OtherServer meanwhile = facts.kafka == Kafka::away ? without_answer : facts.shown;
  const bool may_give_up = doubt != Doubt::has_seen_other;
  const bool lacks_coordinator = may_give_up && facts.unanswered_for > coordinator_awaited;

  if (facts.kafka == Kafka::not_configured || cluster == Cluster::other)
    return {facts.thread ? Act::end : Act::nothing, without_answer};
  if (!facts.thread) return {cluster == Cluster::same ? Act::begin : Act::nothing, meanwhile};
  switch (*facts.thread) {
    case State::asking:
      if (lacks_coordinator) return {Act::give_up, OtherServer::none};
      return {Act::nothing, facts.shown == OtherServer::seen ? without_answer : meanwhile};
    case State::other_beats:
      return {doubt == Doubt::has_seen_other ? Act::nothing : Act::note_other, OtherServer::seen};
    case State::other_goes_on:
      return {Act::become_copy, OtherServer::seen};
    case State::alone:
      return {!is_alone ? Act::store : lacks_coordinator ? Act::give_up : Act::nothing, OtherServer::none};
    case State::beating:
      return {Act::store, OtherServer::none};
    case State::refused:
      return may_give_up ? Decision{Act::give_up, OtherServer::none} : Decision{Act::ask_later, without_answer};
  }
  return {Act::nothing, facts.shown};
}

// Why messages wait, for operators; else nullptr. The first seconds of a question are not worth telling.
constexpr const char* reason_for(const Facts& facts) {
  if (facts.shown == OtherServer::seen)
    return "another server has just published for this database, so this one waits until that has been silent for 7 "
           "seconds. If it goes on for a minute, this database is a copy. To publish from here all the same, SELECT "
           "outbox.adopt()";
  if (facts.shown != OtherServer::cannot_ask) return nullptr;
  if (facts.doubt != Doubt::none && facts.cluster == Cluster::other)
    return "this server may be a copy, since it was promoted or has seen another one. Only the Kafka cluster that had "
           "the heartbeat can tell, and this is another one. To publish from here, SELECT outbox.adopt()";
  if (facts.doubt != Doubt::has_seen_other && facts.unanswered_for > std::chrono::seconds(5))
    return "Kafka does not say whether another server publishes for this database, since the group of its heartbeat "
           "has "
           "no coordinator. This one goes on within a minute";
  if (facts.doubt == Doubt::none) return nullptr;
  return "this server may be a copy, since it was promoted or has seen another one. It waits until Kafka shows that no "
         "other server publishes for this database. To publish from here all the same, SELECT outbox.adopt()";
}

}  // namespace outbox::deliver::heartbeat
