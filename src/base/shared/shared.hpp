// What all sessions of the server share: which databases use the extension, whom to wake, how much is pending.
// Lives in shared memory, so it starts empty after a crash; nothing that must survive is kept here.
#pragma once

#include <algorithm>
#include <cstddef>
#include <cstdint>

#include "base/pg/postgres.hpp"
#include "base/shared/committed_keys.hpp"
#include "base/shared/roles.hpp"
#include "base/shared/standby_memory.hpp"
#include "base/shared/topic_counts.hpp"
#include "code.hpp"

namespace outbox::shared {

// Counters of one lane. How `pending` stays exact without a lock:
//   a committing session adds to `started` before its commit is visible and to `finished` after it (or after an abort);
//   the worker reads `finished`, then takes its snapshot: whatever is in that number is visible in the snapshot.
//   It adds what the snapshot shows to `unacknowledged`, then stores the number in `seen`.
//   pending = unacknowledged + started - seen.
// So a message counts from before it can be seen until Kafka has acknowledged it, and is never left out in between.
// A prepared transaction passes the first two by; it counts once the worker has read it.
struct Lane {
  pg_atomic_uint64 started;
  pg_atomic_uint64 finished;
  pg_atomic_uint64 first_waiting;  // when the oldest message since the newest snapshot was committed; 0: none
  pg_atomic_uint64 seen;
  pg_atomic_uint64 unacknowledged;
  pg_atomic_uint32 recounts;  // odd while the worker moves messages from the first two numbers to unacknowledged
  pg_atomic_uint64 oldest;    // enqueued_at of the oldest message read and not acknowledged; 0: none
  pg_atomic_uint32 counted;
  pg_atomic_uint32 worker_pid;
  pg_atomic_uint32 worker;  // number of its worker, from 1; 0: not claimed
  pg_atomic_uint64 published;
  pg_atomic_uint64 bytes;
  pg_atomic_uint64 failures;
  pg_atomic_uint64 repeated;
  pg_atomic_uint64 parked;
  pg_atomic_uint64 unwritten;  // acknowledged, and not in the progress log
  // Messages with a smaller xid may be in Kafka without a receipt (send/deliver/gates/crash_check.cpp).
  pg_atomic_uint64 check_before;
  // A message does not say when it was committed. That was not before its enqueued_at, nor before the first commit of its window.
  pg_atomic_uint64 next_window_from;    // the first commit since a window was opened; 0: none
  pg_atomic_uint64 oldest_window_from;  // the same of the oldest open window; 0: there is none
  pg_atomic_uint64 last_published_at;
  pg_atomic_uint64 completed_sync;  // the newest Database::requested_sync that this lane has fulfilled
  // Under Shared::lock.
  TimestampTz last_error_since;
  Code last_error_code;
  char last_error[512];
  char server[NAMEDATALEN];  // to which it goes; empty: the default one
  char trouble[512];         // why that takes nothing now; empty: it does
};

enum class WorkerState : uint32_t {
  not_running,
  running,
  idle,
  backing_off,
  paused,
  unconfigured,
  awaiting_adoption,
  incompatible
};
const char* state_name(WorkerState state);

// The place of one process of a database.
struct Worker {
  pg_atomic_uint32 pid;      // 0: nobody
  Latch* latch;              // of a PGPROC, which outlives the process; under Shared::lock for writing
  pg_atomic_uint32 told;     // of something that it has not read yet; further commits do not wake it
  pg_atomic_uint32 healthy;  // it has done a whole turn: its end is no failure to start
  // Of a process that publishes (send/deliver/hold.cpp): the newest Database::requested_hold that it has fulfilled, and the
  // time of the newest pause of a topic that it holds.
  pg_atomic_uint64 completed_hold;
  pg_atomic_uint64 newest_pause;
  // Of a process that publishes: 0 only if it has ended with an answer to all that it had sent. It outlasts the process.
  pg_atomic_uint32 may_be_sending;
  // Under Shared::lock.
  WorkerState state;
  TimestampTz since;
  Code code;
  int32 segment;  // that the reason is about; 0: none
  char reason[512];
  TimestampTz batch_since;  // of a consumer: when its transaction for a subscription began; 0: it has none
  char subscription[256];
};

// Whether a consumer has been in one batch for so long that what it last wrote of any subscription is stale. Under Shared::lock.
constexpr int long_call_s = 5;
inline bool is_in_long_call(Worker* worker) {
  return worker->batch_since != 0 && pg_atomic_read_u32(&worker->pid) != 0 &&
         TimestampDifferenceExceeds(worker->batch_since, GetCurrentTimestamp(), long_call_s * 1000);
}

// Times from commit to acknowledgement, in microseconds.
struct Latency {
  static constexpr int64 bounds[] = {1'000,     2'500,     5'000,      10'000,     25'000,
                                     50'000,    100'000,   250'000,    500'000,    1'000'000,
                                     2'500'000, 5'000'000, 10'000'000, 60'000'000, 600'000'000};
  pg_atomic_uint64 messages[std::size(bounds) + 1];  // above the bound before, up to this one
  pg_atomic_uint64 sum;

  // Of one turn of a worker, so that there is no atomic addition for each message.
  struct Part {
    int64 messages[std::size(bounds) + 1] = {};
    int64 sum = 0;
    void add(int64 took) {
      messages[std::ranges::lower_bound(bounds, took) - std::begin(bounds)]++;
      sum += std::max<int64>(took, 0);
    }
  };
  void add(const Part& part) {
    for (std::size_t i = 0; i < std::size(messages); i++)
      if (part.messages[i] > 0) pg_atomic_fetch_add_u64(&messages[i], part.messages[i]);
    pg_atomic_fetch_add_u64(&sum, part.sum);
  }
};

// A database that has the extension. Not moved while the server runs; the oid says whether the slot is in use.
struct Database {
  pg_atomic_uint32 oid;
  pg_atomic_uint32 evictions;        // > 0: somebody needs the database without our processes (DROP, RENAME, TEMPLATE)
  pg_atomic_uint32 abandoned;        // a process of ours found no extension: to be released when all have left
  pg_atomic_uint32 consumer_wanted;  // maintenance has found subscriptions or watched groups
  pg_atomic_uint32 relay_wanted;     // maintenance has found sources
  pg_atomic_uint32 other_server;     // see write/log/other_server.hpp
  pg_atomic_uint32 heartbeat_error;  // librdkafka's code for why Kafka takes no heartbeat; 0: it does
  // Of a relay, under Shared::lock; see sources.hpp.
  char reached_cluster[256];
  bool is_kafka_up;
  pg_atomic_uint32 follower_wanted;  // maintenance has found a followed schema
  pg_atomic_uint32 segment_wanted;   // an enqueuer waits for the first segment
  pg_atomic_uint32
      workers_changed;  // raised when a worker comes, leaves, or gives a lane up: lanes are shared out anew
  // Maintenance raises it: each publishing worker shall write down how far its lanes are, though nothing was published.
  pg_atomic_uint32 progress_wanted;
  pg_atomic_uint64 requested_sync;  // outbox.drain() raises it
  pg_atomic_uint64 completed_sync;  // fulfilled while there was no lane at all
  pg_atomic_uint64 requested_hold;  // outbox.withdraw() raises it
  pg_atomic_uint64 doubtful_id;     // messages up to this id may be in Kafka without a receipt
  pg_atomic_uint64 counted_since;
  pg_atomic_uint64 enqueued;
  pg_atomic_uint64 acks_ignored;
  Latency latency;
  TopicCounts topics;
  pg_atomic_uint32 lanes_used;         // lanes below this number may have something pending
  pg_atomic_uint64 awaiting_adoption;  // messages in lane -1 since the start of the server
  pg_atomic_uint64 backlog_warned_at;  // outbox.backlog_limit_action = warn; 0: never
  pg_atomic_uint64 unparked_at;        // when a parked message was last sent; 0: never
  pg_atomic_uint64 announced_due;      // the earliest publish_at of commits since the last release; DT_NOEND: none
  pg_atomic_uint32 scheduling;         // transactions that have announced a time and not ended
  ConditionVariable moved;             // broadcast when progress was made or a segment opened
};

struct Shared {
  LWLock* lock;
  Latch* launcher;
  pg_atomic_uint32 launcher_pid;
  pg_atomic_uint32 databases_changed;  // the launcher shall read pg_database again
  pg_atomic_uint32 probed;             // the newest database that a probe has looked into
  pg_atomic_uint32 probe_lacks_slot;   // of max_worker_processes, so new databases are not found
  pg_atomic_uint32 claims_refused;     // a database found no slot: to be asked again when one is free
  pg_atomic_uint64 replayed_at;        // the newest time that a call of outbox.replay() has; see replay.cpp
  pg_atomic_uint64 first_xid;          // the next one when recovery had ended
  pg_atomic_uint64 writable_at;        // when recovery had ended; see write/log/other_server.cpp
  StandbyMemory standbys;              // under the lock
  pg_atomic_uint32
      commits_are_local;             // the server's synchronous_commit is off or local; a worker has a value of its own
  TimestampTz initialized_at;        // later than the start of the postmaster: after a crash
  pg_atomic_uint64 receivers[1024];  // the sessions that wait in outbox.receive(), see receive/inbox/waiters.hpp
  int databases;
  int lanes_each;
  CommittedKeys keys;
};

// In shared_preload_libraries: asks for the memory; to be called from _PG_init.
void request();
// nullptr without shared_preload_libraries.
Shared* get();

Database* database_at(int index);
// The slot of a database, or nullptr. Lock-free, for the commit of an enqueuer.
Database* find(Oid database);
// The slot, taken if there is none; nullptr if outbox.max_databases are in use.
Database* claim(Oid database);
void release(Database* database);
// Unless the extension was created again meanwhile. True: it is free now.
bool release_abandoned(Database* database);

// Whether the place should have a process all the time.
inline bool is_expected(Database* database, int process) {
  if (process < workers_each()) return process < settings::workers_per_database;
  if (process == place_of(Role::relay)) return pg_atomic_read_u32(&database->relay_wanted) != 0;
  if (process == place_of(Role::follower)) return pg_atomic_read_u32(&database->follower_wanted) != 0;
  if (is_consumer(process))
    return process - place_of(Role::consumer) < settings::consumers_per_database &&
           pg_atomic_read_u32(&database->consumer_wanted) != 0;
  return !role_at(process).on_demand;
}
Worker* worker_at(Database* database, int index);
// A process has its place and may still be about to leave it.
bool someone_there(Database* database);
Lane* lane_at(Database* database, int lane);
// To be called before the first message of a lane is counted.
void use_lane(Database* database, int lane);

// What is committed and not acknowledged in all lanes, and what waits for outbox.adopt().
struct Backlog {
  int64 messages;
  TimestampTz oldest;  // enqueued_at; 0: not known
  bool exact;          // false: read while the worker counted; some may be in it twice
};
Backlog backlog_of(Database* database);
// The extension was dropped and created again: what was pending is gone.
void forget_backlog(Database* database);

// The message was handed to librdkafka, and no receipt says what became of it.
void note_doubt(Database* database, int64 id);

// All processes that look at the database.
void wake_worker(Database* database);
// The worker that has the lane, for a commit; cheap when many come at a time.
void wake_worker_for_commit(Database* database, int lane);
// Before a scheduled message can be seen. The first worker is woken only for a time earlier than those announced so far.
void announce_due(Database* database, TimestampTz publish_at);
// A worker came or left, or gave a lane up.
void share_lanes_anew(Database* database);
// For maintenance: raises Database::progress_wanted.
void ask_for_progress(Database* database);
// What Worker::told of maintenance says: something was enqueued; progress that it had asked for was written; the archive
// process has ended; messages are parked or dead.
constexpr uint32 told_of_messages = 1;
constexpr uint32 told_of_progress = 2;
constexpr uint32 told_of_archive = 4;
constexpr uint32 told_of_failures = 8;
// Cheap when many come at a time.
void wake_maintenance(Database* database, uint32 of);
// What Worker::told of the follower says: a followed table has other columns; there is a new table.
constexpr uint32 told_of_columns = 16;
constexpr uint32 told_of_tables = 32;
constexpr uint32 told_of_migration = told_of_columns | told_of_tables;
void wake_follower(Database* database, uint32 of);
void wake_launcher();
// The numbers of messages that were enqueued, published or have failed. Under Shared::lock.
void reset_counters(Database* database);
// A worker has claimed it, and its number may have been that of a lane of another server.
void begin_lane(Lane* lane, const char* server);
void set_lane_trouble(Lane* lane, const char* trouble);

void set_worker_state(Worker* worker, WorkerState state, Code code, const char* reason, int32 segment = 0);
// A consumer begins a batch of this subscription; nullptr: it has ended it.
void set_batch(Worker* worker, const char* subscription);

// True once the postmaster has started as a standby: then a changed identity is a promotion, not a copy.
bool started_as_standby();
void set_started_as_standby(bool value);

}  // namespace outbox::shared
