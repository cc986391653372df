// The C functions of withdraw.sql and pause.sql, which ask the workers and delete guarded rows. Server code.
#include "base/pg/error.hpp"
#include "base/pg/lookup.hpp"
#include "base/shared/shared.hpp"
#include "send/retry/stored_in.hpp"

namespace outbox::withdraw {

namespace {

// A worker that starts later reads the pauses before it sends anything, so only those that run now count.
int64 least_of_workers(shared::Database* database, pg_atomic_uint64 shared::Worker::*counter) {
  int64 least = PG_INT64_MAX;
  for (int i = 0; database && i < shared::workers_each(); i++) {
    shared::Worker* worker = shared::worker_at(database, i);
    if (pg_atomic_read_u32(&worker->pid) != 0)
      least = std::min(least, static_cast<int64>(pg_atomic_read_u64(&(worker->*counter))));
  }
  return least;
}

Datum newest_held_pause(PG_FUNCTION_ARGS) {
  (void)fcinfo;
  static_assert(DT_NOEND == PG_INT64_MAX);
  PG_RETURN_TIMESTAMPTZ(least_of_workers(shared::find(MyDatabaseId), &shared::Worker::newest_pause));
}

void await_workers(shared::Database* database) {
  constexpr int timeout_s = 60;
  const auto request = static_cast<int64>(pg_atomic_add_fetch_u64(&database->requested_hold, 1));
  const TimestampTz began = GetCurrentTimestamp();
  shared::wake_worker(database);
  ConditionVariablePrepareToSleep(&database->moved);
  while (least_of_workers(database, &shared::Worker::completed_hold) < request) {
    if (TimestampDifferenceExceeds(began, GetCurrentTimestamp(), timeout_s * 1000))
      ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE), errmsg("the pause does not hold yet"),
                      errdetail("A worker has not confirmed it within %d seconds. Nothing was withdrawn.", timeout_s),
                      errhint("See the reason in outbox.workers, and repeat the call.")));
    (void)ConditionVariableTimedSleep(&database->moved, 100, PG_WAIT_EXTENSION);
  }
  ConditionVariableCancelSleep();
}

// The argument is the xmin of the pause's row, which the caller has locked. A pause that was found to hold does so for as
// long as its row is there, so a statement that withdraws thousands one by one waits once.
Datum await_pause(PG_FUNCTION_ARGS) {
  static TransactionId held = InvalidTransactionId;
  const TransactionId made_by = PG_GETARG_TRANSACTIONID(0);
  if (TransactionIdIsCurrentTransactionId(made_by)) PG_RETURN_BOOL(false);
  shared::Database* database = shared::find(MyDatabaseId);
  if (database && made_by != held) await_workers(database);
  held = made_by;
  PG_RETURN_BOOL(true);
}

Datum doubt(PG_FUNCTION_ARGS) {
  shared::Database* database = shared::find(MyDatabaseId);
  const uint64 first_xid = shared::get() ? pg_atomic_read_u64(&shared::get()->first_xid) : 0;
  pg_memory_barrier();
  Datum values[] = {UInt64GetDatum(first_xid != 0 ? first_xid : PG_UINT64_MAX),
                    Int64GetDatum(database ? static_cast<int64>(pg_atomic_read_u64(&database->doubtful_id)) : 0)};
  bool nulls[lengthof(values)] = {};
  return HeapTupleGetDatum(heap_form_tuple(pg::result_columns(fcinfo), values, nulls));
}

Datum join_with_messages(PG_FUNCTION_ARGS) {
  const retry::Ids ids{static_cast<std::size_t>(PG_GETARG_INT64(1)), PG_GETARG_INT64(2), PG_GETARG_INT64(3)};
  PG_RETURN_TEXT_P(cstring_to_text(retry::join_with_messages(PG_GETARG_INT32(0), ids)));
}

// A SET clause would do only for an owner who is a superuser.
Datum delete_parked(PG_FUNCTION_ARGS) {
  const int level = NewGUCNestLevel();
  (void)set_config_option("outbox.allow_data_loss", "on", PGC_SUSET, PGC_S_SESSION, GUC_ACTION_SAVE, true, 0, false);
  retry::delete_parked({INT8ARRAYOID, PG_GETARG_DATUM(0)});
  AtEOXact_GUC(true, level);
  PG_RETURN_VOID();
}

}  // namespace
}  // namespace outbox::withdraw

OUTBOX_SERVER_FUNCTION(outbox_newest_held_pause, outbox::withdraw::newest_held_pause);
OUTBOX_SERVER_FUNCTION(outbox_await_pause, outbox::withdraw::await_pause);
OUTBOX_SERVER_FUNCTION(outbox_doubt, outbox::withdraw::doubt);
OUTBOX_SERVER_FUNCTION(outbox_join_with_messages, outbox::withdraw::join_with_messages);
OUTBOX_SERVER_FUNCTION(outbox_delete_parked, outbox::withdraw::delete_parked);
