#include "table/capture/backfill/steps.hpp"

#include <algorithm>

#include "base/shared/shared.hpp"
#include "settings.hpp"
#include "table/capture/state.hpp"
#include "write/enqueue/message.hpp"

namespace outbox::capture {

namespace {

const char* short_lock_timeout() { return psprintf("%d", std::clamp(DeadlockTimeout / 4, 1, 100)); }

}  // namespace

void set_for_step(const char* setting, const char* value) {
  (void)set_config_option(setting, value, PGC_USERSET, PGC_S_SESSION, GUC_ACTION_LOCAL, true, 0, false);
}

void require_commits(FunctionCallInfo fcinfo, const char* name, const char* hint) {
  if (!fcinfo->context || !IsA(fcinfo->context, CallContext) || castNode(CallContext, fcinfo->context)->atomic)
    ereport(ERROR, (errcode(ERRCODE_ACTIVE_SQL_TRANSACTION), errmsg("%s cannot run inside a transaction block", name),
                    errdetail("The procedure commits after each batch of rows."), errhint("%s", hint)));
}

Oid begin_steps(FunctionCallInfo fcinfo, const char* name) {
  if (PG_ARGISNULL(0))
    ereport(ERROR, (errcode(ERRCODE_NULL_VALUE_NOT_ALLOWED), errmsg("source must not be null"),
                    errdetail("It is the table whose rows are published."), errhint("See outbox.captures.")));
  require_commits(fcinfo, name, "Send the CALL by itself, with autocommit, after outbox.capture() is committed.");
  enqueue::check_transaction(name);
  require_ownership(PG_GETARG_OID(0));
  return PG_GETARG_OID(0);
}

// The lock timeout ends a wait before anybody's deadlock check can find it. The commit does not wait for the disk with its rows locked:
// the position is in the same transaction, and the worker sends nothing that is not on the disk.
void set_up_step() {
  set_for_step("transaction_isolation", "read committed");
  set_for_step("search_path", "pg_catalog, pg_temp");
  set_for_step("lock_timeout", short_lock_timeout());
  set_for_step("synchronous_commit", "off");
}

void set_up_steps_in_background() {
  SetConfigOption("lock_timeout", short_lock_timeout(), PGC_SUSET, PGC_S_OVERRIDE);
  SetConfigOption("synchronous_commit", "off", PGC_SUSET, PGC_S_OVERRIDE);
  SetConfigOption("jit", "off", PGC_SUSET, PGC_S_OVERRIDE);
}

// Nobody has chosen the time of an errand, so it keeps the queue shorter.
const char* waits_for_backlog() {
  const int64 most = process::Errand::current ? 10'000 : 100'000;
  shared::Database* database = shared::get() ? shared::find(MyDatabaseId) : nullptr;
  const int64 limit = settings::backlog_limit > 0 ? std::min<int64>(most, settings::backlog_limit / 2) : most;
  if (!database || shared::backlog_of(database).messages <= limit) return nullptr;
  return "It waits until Kafka has taken more of the backlog; see outbox.workers.";
}

void pause_steps(long ms) {
  process::wait_outside_transaction(
      [ms] { (void)WaitLatch(MyLatch, WL_LATCH_SET | WL_TIMEOUT | WL_EXIT_ON_PM_DEATH, ms, PG_WAIT_EXTENSION); });
  ResetLatch(MyLatch);
  CHECK_FOR_INTERRUPTS();
}

bool NoticeTimer::is_due() {
  constexpr int every_ms = 5000;
  const TimestampTz now = GetCurrentTimestamp();
  if (!TimestampDifferenceExceeds(told_at_, now, every_ms)) return false;
  told_at_ = now;
  return true;
}

bool await_outcomes(const char* topic) { return call_state("SELECT outbox._await_outcomes($1)", topic)[0].boolean(1); }

}  // namespace outbox::capture
