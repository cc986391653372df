#include "base/process/job.hpp"

#include "base/pg/error.hpp"
#include "base/pg/invalidation.hpp"
#include "base/process/process.hpp"
#include "base/process/transaction.hpp"
#include "base/process/waiter.hpp"

namespace outbox::process {

bool control_changed = true;
Oid watched_table = InvalidOid;
Oid watched_events = InvalidOid;
Oid watched_topics = InvalidOid;
Oid watched_dead_letters = InvalidOid;

namespace {

Place mine;
Job* running = nullptr;  // a raw pointer: an exit callback deletes it, as an exit runs no destructors

void leave_place(int, Datum) {
  LWLockAcquire(shared::get()->lock, LW_EXCLUSIVE);
  mine.slot->latch = nullptr;
  pg_atomic_write_u32(&mine.slot->pid, 0);
  LWLockRelease(shared::get()->lock);
  ConditionVariableBroadcast(&mine.database->moved);
  if (mine.process < shared::workers_each()) shared::share_lanes_anew(mine.database);
  if (mine.process == shared::place_of(shared::Role::archive))
    shared::wake_maintenance(mine.database, shared::told_of_archive);
  shared::wake_launcher();
}

// librdkafka's threads must be gone before shared memory is.
void end_job(int, Datum) {
  Job* job = running;
  running = nullptr;
  delete job;
}

void recheck() {
  control_changed = true;
  known_owner = InvalidOid;
}

void note_relation(Oid relation) {
  if (relation == InvalidOid || relation == watched_table || relation == watched_events || relation == watched_topics ||
      relation == watched_dead_letters)
    recheck();
}

void note_catalog(Datum, pg::CacheId, uint32) { recheck(); }

// Nobody else may be in this place, and nobody may need the database without us. See evict.cpp, send_away().
bool take_place(const Given& given) {
  mine.database = shared::database_at(given.slot);
  mine.slot = shared::worker_at(mine.database, given.process);
  mine.process = given.process;
  if (pg_atomic_read_u32(&mine.database->oid) != given.database) return false;
  LWLockAcquire(shared::get()->lock, LW_EXCLUSIVE);
  const bool free = pg_atomic_read_u32(&mine.slot->pid) == 0;
  if (free) {
    mine.slot->latch = MyLatch;
    mine.slot->batch_since = 0;
    pg_atomic_write_u32(&mine.slot->pid, static_cast<uint32>(MyProcPid));
  }
  LWLockRelease(shared::get()->lock);
  if (!free) return false;
  on_shmem_exit(leave_place, 0);
  if (mine.process < shared::workers_each()) shared::share_lanes_anew(mine.database);
  pg_memory_barrier();
  if (pg_atomic_read_u32(&mine.database->evictions) != 0) {
    pg_atomic_write_u32(&mine.slot->healthy, 1);  // sent away, not failed
    return false;
  }
  return pg_atomic_read_u32(&mine.database->oid) == given.database;
}

void set(const char* name, const char* value) { SetConfigOption(name, value, PGC_SUSET, PGC_S_OVERRIDE); }

// What ALTER DATABASE and ALTER ROLE may have set does not apply here.
void fix_settings() {
  set("role", "none");
  set("search_path", "pg_catalog, pg_temp");
  set("statement_timeout", "0");
  set("idle_in_transaction_session_timeout", "0");
  set("transform_null_equals", "off");
  set("exit_on_error", "off");
  set("client_min_messages", "error");
  set("lock_timeout", "1s");
  // Functions of the users expect the settings of their database.
  if (shared::is_consumer(mine.process) || mine.process == shared::place_of(shared::Role::follower)) return;
  set("row_security", "off");
  // No trigger of a user runs in the process that holds lanes; our own are ENABLE ALWAYS.
  set("session_replication_role", "replica");
  set("synchronous_commit", "off");
  set("enable_seqscan", "off");
  // Never-analyzed tables would be hashed as a whole.
  set("enable_hashjoin", "off");
  set("enable_mergejoin", "off");
  set("default_tablespace", "");
  set("default_table_access_method", "heap");
  set("jit", "off");
  // It would log each statement of ours. An archive function is somebody else's.
  if (mine.process != shared::place_of(shared::Role::archive) && GetConfigOption("pgaudit.log", true, false))
    set("pgaudit.log", "none");
}

void connect(Oid database) {
  take_signals();
  fix_transactions();
  BackgroundWorkerInitializeConnectionByOid(database, InvalidOid, 0);
  fix_settings();
  pg::on_relation_change(note_relation);
  for (const pg::CacheId cache : {FOREIGNSERVEROID, USERMAPPINGOID, FOREIGNDATAWRAPPEROID, AUTHOID})
    CacheRegisterSyscacheCallback(cache, note_catalog, 0);
}

void reload() {
  if (!ConfigReloadPending) return;
  ConfigReloadPending = false;
  pg::call([] { ProcessConfigFile(PGC_SIGHUP); });
  control_changed = true;
}

// The loop hears of them at once; a wait for a lock inside the turn resets the latch that they have set.
bool signalled() { return ShutdownRequestPending != 0 || ConfigReloadPending != 0; }

// SIGTERM: writes down what Kafka has acknowledged, then dies of it.
void finish_and_die(Job& job) {
  ShutdownRequestPending = 0;
  ProcDiePending = 0;
  InterruptPending = 0;
  try {
    job.finish();
  } catch (const pg::ErrorInFlight&) {
    pg::recover();
  }
  ProcDiePending = 1;
  InterruptPending = 1;
  pg::call([] { CHECK_FOR_INTERRUPTS(); });
}

void take_turns(Job& job) {
  Waiter waiter;
  bool woken = true;
  for (;;) {
    try {
      if (ProcDiePending || ShutdownRequestPending) finish_and_die(job);
      // As in an idle session, a cancel between two turns has nothing to cancel. As an error it would double the pause of a process
      // that backs off.
      QueryCancelPending = 0;
      pg::call([] {
        CHECK_FOR_INTERRUPTS();
        AcceptInvalidationMessages();
      });
      reload();
      if (!job.turn(woken)) return;
      pg_atomic_write_u32(&mine.slot->healthy, 1);
      pgstat_report_stat(false);
      woken = signalled() || waiter.wait({job.wake_fd(), job.wake_fd_generation()}, job.sleep_ms());
    } catch (const pg::ErrorInFlight&) {
      char text[512];
      int sqlstate = 0;
      pg::error_message(text, sizeof text, &sqlstate);
      if (ShutdownRequestPending && sqlstate == ERRCODE_ADMIN_SHUTDOWN) {  // the turn ends early, as it was asked to
        pg::recover(false);
        continue;
      }
      pg::recover(!job.says(text));
      job.back_off(text);
      woken = true;
    }
  }
}

}  // namespace

Place begin() {
  const Given place = given();
  if (!take_place(place)) proc_exit(1);
  connect(place.database);
  before_shmem_exit(end_job, 0);
  return mine;
}

void live(const Place& place, Job* (*make)(const Place& place)) {
  pg::CatchesExceptions mark;
  try {
    running = make(place);
    take_turns(*running);
  } catch (const pg::ErrorInFlight&) {
    pg::recover();
    proc_exit(1);
  } catch (...) {  // What leaves a process's main function aborts the process, and with it every session.
    pg_atomic_write_u32(&mine.slot->healthy, 0);
    elog(LOG, "%s ends: %s", MyBgworkerEntry->bgw_type, pg::exception_text());
    proc_exit(1);
  }
  end_job(0, 0);
  error_context_stack = mark.previous;
}

}  // namespace outbox::process
