// outbox.wait_consumed(), in a client's session. wait.sql says how it gets exact end offsets. Server code.
#include "receive/consume/wait.hpp"

#include "base/pg/error.hpp"
#include "base/pg/role.hpp"
#include "base/pg/sql.hpp"
#include "base/shared/shared.hpp"

namespace outbox::consume {

void tell_consumers(std::uint32_t of) {
  shared::Database* database = shared::get() ? shared::find(MyDatabaseId) : nullptr;
  if (!database) return;  // just after a start the launcher may not have come to this database yet
  for (int process = shared::place_of(shared::Role::consumer); process <= shared::last_consumer(); process++) {
    shared::Worker* worker = shared::worker_at(database, process);
    (void)pg_atomic_fetch_or_u32(&worker->told, of);
    if (Latch* latch = worker->latch) SetLatch(latch);
  }
}

namespace {

// The view decides which subscriptions are the caller's. The result is the first argument of outbox._still_awaited(), or nullptr.
const char* find_awaited(const char* name) {
  constexpr const char* select =
      "SELECT pg_catalog.jsonb_object_agg(s.name, NULL::pg_catalog.jsonb) FROM outbox.subscriptions s "
      "WHERE $1 IS NULL OR s.name OPERATOR(pg_catalog.=) $1";
  const char* awaited = pg::sql(GetLatestSnapshot(), select, name)[0].text(1);
  if (name && !awaited)
    ereport(ERROR,
            (errcode(ERRCODE_UNDEFINED_OBJECT), errmsg("there is no subscription \"%s\"", name),
             errdetail("A subscriber waits only for its own subscriptions."), errhint("See outbox.subscriptions.")));
  return awaited;
}

void refuse_uncommitted(const char* awaited) {
  constexpr const char* select =
      "SELECT s.name, s.xmin FROM outbox._subscription s WHERE $1::pg_catalog.jsonb OPERATOR(pg_catalog.?) s.name";
  for (const pg::Row& row : pg::as_owner([awaited] { return pg::sql(GetLatestSnapshot(), select, awaited); }))
    if (TransactionIdIsCurrentTransactionId(DatumGetTransactionId(row.datum(2, XIDOID))))
      ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
                      errmsg("subscription \"%s\" was changed by the current transaction", row.text(1)),
                      errdetail("It consumes nothing before the commit."),
                      errhint("Call outbox.wait_consumed() after the COMMIT.")));
}

bool wait_for(const char* all, bool by_name, TimestampTz deadline) {
  constexpr const char* select = "SELECT * FROM outbox._still_awaited($1::pg_catalog.jsonb, $2, $3)";
  const uint64 called = U64FromFullTransactionId(ReadNextFullTransactionId());
  char* awaited = pstrdup(all);
  MemoryContext poll = AllocSetContextCreate(CurrentMemoryContext, "outbox wait", ALLOCSET_DEFAULT_SIZES);
  TimestampTz asked_at = 0;
  for (long pause_ms = 5;; pause_ms = Min(pause_ms + 5, 100)) {
    MemoryContext before = MemoryContextSwitchTo(poll);
    const pg::Row row = pg::as_owner([&] { return pg::sql(GetLatestSnapshot(), select, awaited, called, by_name)[0]; });
    const char* left = row.text(1);
    MemoryContextSwitchTo(before);
    const TimestampTz now = GetCurrentTimestamp();
    if (!left || now >= deadline) {
      MemoryContextDelete(poll);
      return !left;
    }
    // Again each second: a process may have ended, or Kafka may not have told all ends.
    if (row.boolean(2) && TimestampDifferenceExceeds(asked_at, now, 1000)) {
      tell_consumers(told_of_wait);
      asked_at = now;
    }
    pfree(std::exchange(awaited, pstrdup(left)));
    MemoryContextReset(poll);
    (void)WaitLatch(MyLatch, WL_LATCH_SET | WL_TIMEOUT | WL_EXIT_ON_PM_DEATH, pause_ms, PG_WAIT_EXTENSION);
    ResetLatch(MyLatch);
    CHECK_FOR_INTERRUPTS();
  }
}

Datum wait_consumed(PG_FUNCTION_ARGS) {
  PreventCommandDuringRecovery("outbox.wait_consumed()");
  const char* name = PG_ARGISNULL(0) ? nullptr : text_to_cstring(PG_GETARG_TEXT_PP(0));
  const TimestampTz deadline =
      PG_ARGISNULL(1) ? DT_NOEND
                      : DatumGetTimestampTz(DirectFunctionCall2(
                            timestamptz_pl_interval, TimestampTzGetDatum(GetCurrentTimestamp()), PG_GETARG_DATUM(1)));
  CommandCounterIncrement();  // this very statement may have subscribed
  const char* awaited = find_awaited(name);
  if (!awaited) PG_RETURN_BOOL(true);
  refuse_uncommitted(awaited);
  PG_RETURN_BOOL(wait_for(awaited, name != nullptr, deadline));
}

}  // namespace
}  // namespace outbox::consume

OUTBOX_SERVER_FUNCTION(outbox_wait_consumed, outbox::consume::wait_consumed);
