// The sources that the relay processes of this server serve: what operators see of each, and its lease. Server code.
//
// A lease lets the workers send the messages that were fetched from a source. It runs out unless the source keeps answering, and a lease
// that has run out is never renewed: the next one covers only messages that are fetched after its beginning.
#pragma once

#include <chrono>
#include <cstdint>
#include <optional>
#include <string>
#include <string_view>

#include "base/pg/postgres.hpp"
#include "code.hpp"

namespace outbox::shared {

constexpr int max_sources = 256;
// The header by which a message in the log names its source. Kafka does not get it.
constexpr const char* source_header = "outbox-source";

enum class SourceState : std::uint8_t { connecting, running, waiting, backing_off, unconfigured, awaiting_adoption };

// The messages that wait at the source. Times are by this server's clock, and 0 stands for none.
struct SourceBacklog {
  int64 waiting;
  TimestampTz waiting_since;
  TimestampTz stalled_since;  // the oldest message has not left since then, and this relay does not have it
  TimestampTz fresh_until;
};

// Messages are published, but a failover could lose their rows.
inline bool is_without_standby(Code code) { return code == Code::standby_gone || code == Code::standby_unseen; }

struct SourceStatus {
  SourceState state;
  Code code;
  char reason[512];
  TimestampTz since;
  int64 fetched;
  int64 pending;
  TimestampTz oldest;  // enqueued_at of the oldest pending message, by this server's clock; 0: none
  double rate;
  SourceBacklog backlog;
  bool is_behind;             // the relay has yet to fetch a backlog
  TimestampTz settled_until;  // the source knows of all parked messages that were published before then
  TimestampTz fresh_until;

  [[nodiscard]] bool is_up() const { return state == SourceState::running || state == SourceState::waiting; }
  // This relay may not work for the source, or it waits for another one and could not do all of its work.
  [[nodiscard]] bool stands_back() const {
    return state == SourceState::awaiting_adoption || (state == SourceState::waiting && code != Code::other_relay);
  }
  // A source that is up answers or fails within outbox.source_timeout, so the process has stopped working.
  [[nodiscard]] bool is_stale() const { return is_up() && fresh_until < GetCurrentTimestamp(); }
};

struct Lease {
  using Clock = std::chrono::steady_clock;
  int64 first_id;  // in the log
  Clock::time_point until;
};

// All members are under Shared::lock.
struct Source {
  Oid database;  // InvalidOid: the entry is free
  char name[NAMEDATALEN];
  Lease lease;
  std::optional<int32> cluster;  // the key of the source's Kafka cluster, or 0 for any; none: it may use none
  SourceStatus status;
};

// max_sources of them.
Source* sources();
// nullptr if all entries are in use.
Source* add_source(const char* name);
void remove_source(Source* source);
void show_source(Source* source, const SourceStatus& status);
// Whether a source of this database cannot be fetched from, is stalled, lacks a standby, or is left to a fitter relay.
// The caller has Shared::lock.
bool any_source_has_trouble();
// Whether this relay leaves a source of this database to a fitter one.
bool stands_back_from(const char* name);
// Whether another relay has a source of this database.
bool waits_for_any_source();
// Whether all sources of this database know of the parked messages that were published before then.
bool have_sources_settled(TimestampTz time);

// Stands for the name of a cluster or a topic in an advisory lock at a source. It is positive, and the same in all versions.
int32 key_of(std::string_view name);

// The default Kafka server's cluster and state, as last seen by the first worker of this database. C++ code.
struct ReachedKafka {
  std::string cluster;  // the id of the last one that has answered; empty: none has
  bool is_up = false;

  bool operator==(const ReachedKafka&) const = default;
  [[nodiscard]] int32 key() const { return cluster.empty() ? 0 : key_of(cluster); }
};
// An empty cluster leaves the last one.
void show_reached_kafka(const ReachedKafka& reached);
ReachedKafka reached_kafka();

void bind_to_cluster(Source* source, std::optional<int32> cluster);
// Whether a relay with this default Kafka may publish and read for a source of this database.
bool may_use_kafka(const char* name, const ReachedKafka& kafka);

void begin_lease(Source* source, Lease lease);
inline void end_lease(Source* source) { begin_lease(source, {}); }
// False if it has run out.
bool renew_lease(Source* source, Lease::Clock::time_point until);
// Of a source of this database; none if it has run out.
std::optional<Lease> lease_of(const char* name);

}  // namespace outbox::shared
