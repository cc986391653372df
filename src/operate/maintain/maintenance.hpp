// What maintenance does to the segments of the log: an object for each thing, with its own state and pauses.
//
//   open ──Closing──► rolled ──Draining──► quiet ──Draining──► drained ──ArchiveStart──► archived
//                                                                 └─────────Expiry─────► dropped, detached
//
// The maintenance process (maintenance.cpp) owns them and calls their turn() one after the other: it does what is due, in short
// transactions that wait for nobody, and returns when it wants to be called again. C++ code.
#pragma once

#include <chrono>
#include <cstdint>
#include <map>
#include <string>
#include <vector>

#include "base/process/retry.hpp"
#include "base/shared/shared.hpp"
#include "write/log/log.hpp"

namespace outbox::maintain {

using Clock = process::Retry::Clock;
constexpr Clock::time_point never = Clock::time_point::max();

// The log as of the last look at the catalogs, which every change of it brings about.
struct Overview {
  std::vector<log::Entry> segments;        // ascending; `moment` says only whether there is one
  std::int32_t generation = 0;             // the present one: only its segments are closed, and judged as published
  bool any_gone = false;                   // there are rows of segments that are gone
  TimestampTz function_registered_at = 0;  // the archive function; 0: there is none
  std::int32_t unknown = 0;                // see find_unknown(); 0: none
  std::int32_t removal_rules = 0;          // see payload_removal.hpp

  // Pointers to segments are null if there is none.
  [[nodiscard]] const log::Entry* open() const;
  [[nodiscard]] const log::Entry* first_to_keep() const;
  // Closed, and its writers may not all have ended; they have, and it may not all be published.
  [[nodiscard]] bool is_rolled(const log::Entry& entry) const;
  [[nodiscard]] bool is_quiet(const log::Entry& entry) const;
  [[nodiscard]] bool any(bool (Overview::*is)(const log::Entry&) const) const;
};
// In a transaction with a snapshot.
Overview read_overview(std::int32_t generation);
// outbox.archive_mode is function, and it has not taken this drained segment.
bool is_left_to_function(const log::Entry& entry);
// The archive process has to remove its payloads or to freeze it, once no snapshot is in the way.
bool is_to_keep(const log::Entry& entry, std::int32_t removal_rules);
// The archive process has to create its indexes. A rewrite would have to build them again, so that comes first.
bool is_to_index(const log::Entry& entry, std::int32_t removal_rules);
// DT_NOEND: never.
Clock::time_point clock_at(TimestampTz when);
// When `seconds` have passed since an event that is stored with the time `stored_at`, and that this process has known
// since `seen_at`. The stored time may be from a clock that was ahead, but the event is at least as old as our knowledge
// of it. The stored time is not corrected: if the present clock were the wrong one, that would cut the retention short.
Clock::time_point passed_at(int seconds, TimestampTz stored_at, Clock::time_point seen_at);

// Closes the open segment when it is old or large enough.
class Closing {
 public:
  // Something may have been enqueued since the segment was measured.
  void measure_again() { measure_ = true; }
  Clock::time_point turn(const Overview& log);
  // The number of the open segment if somebody has locked the log, so that it cannot be closed; else 0.
  [[nodiscard]] std::int32_t blocked() const { return open_.blocked ? open_.segment : 0; }

 private:
  void measure(const log::Entry& open);
  void close();

  struct {
    std::int32_t segment = 0;
    Clock::time_point seen_at{};
    bool empty = true;
    bool large = false;
    bool blocked = false;
  } open_;
  bool measure_ = true;
  Clock::time_point next_measure_{};
  process::Retry close_{std::chrono::milliseconds{200}, std::chrono::seconds{5}};
};

// Notes which closed segments have no writer left, and then which of them are published: see drained.hpp.
class Draining {
 public:
  explicit Draining(shared::Database* database) : database_(database) {}
  // Something has changed in the log.
  void recheck();
  // The workers have written how far they are, as they were asked to.
  void note_progress() { drained_.at_once(); }
  Clock::time_point turn(const Overview& log);

 private:
  void mark_quiet(const Overview& known);
  void mark_drained(const Overview& known);

  shared::Database* database_;
  process::Retry quiet_{std::chrono::milliseconds{100}, std::chrono::seconds{5}};
  process::Retry drained_{std::chrono::milliseconds{100}, std::chrono::seconds{5}};
  process::Retry ask_{std::chrono::milliseconds{100}, std::chrono::seconds{5}};  // for progress
};

// Drops or detaches the segments that have expired, and deletes the rows of those that are gone.
class Expiry {
 public:
  Clock::time_point turn(const Overview& log);
  // Why a segment could not be dropped; empty: nothing is wrong.
  [[nodiscard]] const std::string& error() const { return error_; }
  [[nodiscard]] std::int32_t error_segment() const { return error_segment_; }
  // The first expired segment that somebody uses; 0: none.
  [[nodiscard]] std::int32_t blocked() const { return blocked_; }

 private:
  void note_drained(const Overview& log);
  [[nodiscard]] Clock::time_point expiry_of(const Overview& log, const log::Entry& entry) const;
  [[nodiscard]] Clock::time_point next_expiry(const Overview& log) const;
  void drop_expired(const Overview& log);
  bool drop(std::int32_t segment, const std::string& known_error);
  bool save_parked(std::int32_t segment);
  bool save_missing_acks(std::int32_t segment);
  void forget_caches();
  void forget_gone();

  std::map<std::int32_t, Clock::time_point> seen_drained_at_;  // by segment
  std::int32_t blocked_ = 0;
  std::string error_;
  std::int32_t error_segment_ = 0;
  struct {
    std::int32_t segment = 0;
    std::int64_t upto = 0;  // the last parked message that was looked at
  } saved_;
  struct Ids {
    std::int64_t next = 0;
    std::int64_t last = 0;
  };
  std::map<std::int32_t, Ids> unsaved_acks_;  // by segment
  int dropped_ = 0;                           // since the caches were emptied
  process::Retry drop_{std::chrono::milliseconds{200}, std::chrono::seconds{5}};
  process::Retry forget_{std::chrono::seconds{10}, std::chrono::minutes{5}};
};

// Has the log searched for acknowledgements that are missing (receive/ack/walk.sql).
class AckWalk {
 public:
  void set_needed(bool is_needed) { is_needed_ = is_needed; }
  Clock::time_point turn();

 private:
  bool is_needed_ = false;
  Clock::time_point next_{};
};

// Starts the archive process (archive_process.cpp) when a segment can be frozen or the archive function is due.
class ArchiveStart {
 public:
  explicit ArchiveStart(shared::Database* database) : database_(database) {}
  Clock::time_point turn(const Overview& log);
  // What was in its way is gone.
  void at_once() { retry_.at_once(); }
  // There is no slot of max_worker_processes for the process.
  [[nodiscard]] bool blocked() const { return blocked_; }
  // The process was there, and nothing has been archived since.
  [[nodiscard]] bool was_in_vain() const { return in_vain_; }

 private:
  void note_changes(const Overview& log);
  void start();
  [[nodiscard]] bool is_running() const;

  shared::Database* database_;
  BackgroundWorkerHandle* process_ = nullptr;
  bool blocked_ = false;
  bool in_vain_ = false;
  std::int64_t archived_ = 0;  // how often something was archived or has failed
  TimestampTz function_registered_at_ = 0;
  process::Retry retry_{std::chrono::milliseconds{200}, std::chrono::seconds{60}};
};

// Keeps the BRIN indexes up by which messages and receipts are found.
class Summaries {
 public:
  Summaries(shared::Database* database, shared::Worker* self) : database_(database), self_(self) {}
  // Something was enqueued.
  void recheck() { wanted_ = true; }
  Clock::time_point turn(const Overview& log);

 private:
  bool summarize_all(const Overview& log);
  bool summarize(Oid table, BlockNumber range, BlockNumber left_out);
  bool is_publishing();

  shared::Database* database_;
  shared::Worker* self_;
  std::map<Oid, BlockNumber> summarized_;  // up to this block of each table
  std::int64_t backlog_ = 0;               // at the last turn
  bool wanted_ = true;
  Clock::time_point next_{};
};
// Server code. The last range of a drained segment, which VACUUM leaves out as it is not full.
void summarize_rest(Oid table);

// Deletes the keys of dedup_key and consume_once whose retention is over. Their calls do that too, but only a few keys each.
class OldKeys {
 public:
  Clock::time_point turn();

 private:
  Clock::time_point next_{};
};

// Says in words what the others wait for, or what is wrong: the reason in outbox.workers.
class WaitsFor {
 public:
  Clock::time_point turn(const Overview& log, const Closing& closing, const Expiry& expiry, ArchiveStart& archive);
  // Empty: nothing is in the way.
  [[nodiscard]] const std::string& reason() const { return reason_; }
  [[nodiscard]] Code code() const { return code_; }
  // Something is wrong that does not pass by itself.
  [[nodiscard]] bool is_trouble() const {
    return code_ != Code::none && code_ != Code::segment_waits && code_ != Code::log_locked;
  }

 private:
  Clock::time_point say(std::string reason, Code code);
  Clock::time_point look_up(std::int32_t segment, Code code);

  std::string reason_;
  Code code_ = Code::none;
  Clock::time_point next_{};  // not each time: it takes a query
};

}  // namespace outbox::maintain
