// A backfill and a repair both commit step after step, hold back for Kafka, and give way to locks. Server code.
#pragma once

#include "base/process/errand.hpp"
#include "table/capture/attempt.hpp"

namespace outbox::capture {

// Writers wait for a step: for its locks, and on a small server for its core. Nobody has asked for an errand, so while
// others work its steps are about as short as one of their transactions.
inline int most_rows(int while_others_work = 32) {
  return process::Errand::current && process::Errand::current->holds_back() ? while_others_work : 1000;
}
constexpr int64 most_bytes = int64{4} * 1024 * 1024;

// An error unless the procedure may commit.
void require_commits(FunctionCallInfo fcinfo, const char* name, const char* hint);
// Checks the first argument, a table, and that the procedure may commit. `name` is like "outbox.backfill()".
Oid begin_steps(FunctionCallInfo fcinfo, const char* name);
void set_up_step();
// The same once and for all, for a process whose steps are those of errands.
void set_up_steps_in_background();
// Until the step ends. nullptr: the value that the session began with.
void set_for_step(const char* setting, const char* value);

// Runs `step` in one transaction after the other, until it returns false. What it allocates ends with its transaction.
template <class F>
void run_steps(F step) {
  if (process::Errand* errand = process::Errand::current) {
    do errand->next_step();
    while (step());
    return;
  }
  if (SPI_connect_ext(SPI_OPT_NONATOMIC) != SPI_OK_CONNECT) elog(ERROR, "SPI_connect failed");
  for (bool goes_on = true;;) {
    SPI_commit();
    SPI_start_transaction();
    if (!goes_on) break;
    MemoryContext before = MemoryContextSwitchTo(TopTransactionContext);
    set_up_step();
    PushActiveSnapshot(GetTransactionSnapshot());
    goes_on = step();
    PopActiveSnapshot();
    MemoryContextSwitchTo(before);
  }
  SPI_finish();
}

// Runs the steps of a repair. Its temporary files outlast transactions, so they are closed after an error too.
template <class Run>
void run_and_close(Run& run) {
  PG_TRY();
  {
    run_steps([&run] { return run.step(); });
  }
  PG_CATCH();
  {
    run.close();
    PG_RE_THROW();
  }
  PG_END_TRY();
  run.close();
}

// Both return why the step has to wait, as the detail of a notice, or nullptr. The application's messages queue behind ours, and must not
// be refused for them.
const char* waits_for_backlog();
template <class F>
const char* waits_for_lock(F body) {
  const bool was_in_vain = attempt(is_lock_timeout, body) != nullptr;
  if (process::Errand::current) process::Errand::current->note_lock_wait(was_in_vain);
  return was_in_vain ? "It waits for a transaction that has locked the next row, or the table." : nullptr;
}

void pause_steps(long ms = 20);

// True at most once in five seconds.
class NoticeTimer {
 public:
  bool is_due();

 private:
  TimestampTz told_at_ = GetCurrentTimestamp();
};

// Waits until what is committed has left the lanes of the topic, so that a refusal of Kafka is known. It gives up after ten seconds,
// and as soon as no worker is well.
bool await_outcomes(const char* topic);

}  // namespace outbox::capture
