// Sends the processes of a database away for a transaction that needs the database without them. Server code.
#include "base/process/process.hpp"
#include "base/shared/shared.hpp"

namespace outbox::process {

namespace {

// False if none is left. The worker that updates the extension is the caller itself.
bool terminate_others(shared::Database* database) {
  bool any = false;
  for (int i = 0; i < shared::processes_each(); i++) {
    shared::Worker* worker = shared::worker_at(database, i);
    const auto pid = static_cast<pid_t>(pg_atomic_read_u32(&worker->pid));
    if (pid == 0 || pid == MyProcPid) continue;
    pg_atomic_write_u32(&worker->healthy, 1);  // one that we end before its first turn is not one that failed to start
    kill(pid, SIGTERM);
    any = true;
  }
  return any;
}

// A process sees the eviction count after it has shown its pid, and we read the pids after raising the count: one of the
// two notices the other.
void send_away(shared::Database* database) {
  constexpr long timeout_ms = 10'000;
  const TimestampTz give_up = TimestampTzPlusMilliseconds(GetCurrentTimestamp(), timeout_ms);
  ConditionVariablePrepareToSleep(&database->moved);
  while (terminate_others(database) && GetCurrentTimestamp() < give_up)
    (void)ConditionVariableTimedSleep(&database->moved, 100, PG_WAIT_EXTENSION);
  ConditionVariableCancelSleep();
}

// Databases that this transaction wants for itself. Our processes come back when it has ended: before the commit the
// launcher would still see the old pg_database, and a rename may be followed by more in the same transaction.
List* wanted = NIL;
bool databases_touched = false;

void let_back(ResourceReleasePhase phase, bool, bool is_top_level, void*) {
  if (phase != RESOURCE_RELEASE_AFTER_LOCKS || !is_top_level || !databases_touched) return;
  ListCell* cell;
  foreach (cell, wanted) pg_atomic_fetch_sub_u32(&static_cast<shared::Database*>(lfirst(cell))->evictions, 1);
  list_free(wanted);
  wanted = NIL;
  databases_touched = false;
  pg_atomic_write_u32(&shared::get()->databases_changed, 1);
  shared::wake_launcher();
}

}  // namespace

void take_alone(Oid oid) {
  databases_touched = true;
  shared::Database* database = OidIsValid(oid) ? shared::find(oid) : nullptr;
  if (!database) return;
  MemoryContext before = MemoryContextSwitchTo(TopMemoryContext);
  wanted = lappend(wanted, database);
  MemoryContextSwitchTo(before);
  pg_atomic_fetch_add_u32(&database->evictions, 1);
  send_away(database);
}

void define_eviction_callback() { RegisterResourceReleaseCallback(let_back, nullptr); }

}  // namespace outbox::process
