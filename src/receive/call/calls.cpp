#include "receive/call/calls.hpp"

#include "base/pg/error.hpp"
#include "receive/call/consumed.hpp"
#include "receive/call/crash_mark.hpp"
#include "receive/call/lock_wait.hpp"
#include "receive/fetch/arguments.hpp"

namespace outbox::consume {

namespace {

// Server code.
std::array<pg::Value, record_arguments> arguments_in(const std::string& topic, const pg::Row& row) {
  using namespace retry_column;
  return {topic.c_str(),      row.value(partition), row.value(offset),   row.value(key),
          row.value(payload), row.value(headers),   row.value(timestamp)};
}

// Server code.
void send_answer(const Definition& subscription, const std::array<pg::Value, record_arguments>& record,
                 const pg::Value& result) {
  static pg::Statement send{"SELECT outbox._send_answer($1, $2, $3, $4, NULL)"};
  const auto& [topic, partition, offset, key, payload, headers, timestamp] = record;
  send(subscription.name.c_str(), key, headers, result);
}

void end_timeout() {
  disable_timeout(STATEMENT_TIMEOUT, false);
  QueryCancelPending = false;
}

}  // namespace

Failure Failure::of_error_in_flight() {
  char reason[1024];
  int sqlstate = 0;
  pg::error_message(reason, sizeof reason, &sqlstate);
  return {sqlstate, reason};
}

bool Failure::is_of_lock() const { return lock_wait::was_ended() || sqlstate == ERRCODE_T_R_DEADLOCK_DETECTED; }

Calls::Calls(const Definition& subscription, Handler& handler, int timeout_ms)
    : subscription_(subscription), handler_(handler), timeout_ms_(timeout_ms), of_call_(pg::call([] {
        return AllocSetContextCreate(CurrentMemoryContext, "outbox record", ALLOCSET_DEFAULT_SIZES);
      })) {}

// A block with EXCEPTION that writes is a subtransaction, too.
bool Calls::may_go_on() {
  const int used = MyProc->subxidStatus.count;
  most_of_a_call_ = std::max(most_of_a_call_, used - std::exchange(subtransactions_, used));
  return used + most_of_a_call_ <= PGPROC_MAX_CACHED_SUBXIDS && Clock::now() < until_;
}

void Calls::call(const Call& one) {
  if (one.is_applied) return;
  current_ = one.record;
  crash_mark::set(subscription_.version, *current_);
  consumed = {subscription_.topic, id_of(*current_), current_->key, current_->payload};
  pg::call([&] {
    MemoryContextReset(of_call_);
    enable_timeout_after(STATEMENT_TIMEOUT, timeout_ms_);
    MemoryContext before = MemoryContextSwitchTo(of_call_);
    const auto arguments =
        one.stored ? arguments_in(subscription_.topic, *one.stored) : arguments_of(subscription_.topic, *current_);
    const pg::Value result = handler_.call(arguments);
    if (subscription_.sends_answers) send_answer(subscription_, arguments, result);
    CHECK_FOR_INTERRUPTS();
    lock_wait::raise_if_ended();
    MemoryContextSwitchTo(before);
  });
  consumed.reset();
  has_refused_loop = false;
}

// A record may have failed before an earlier one of its key did, in the repetition of their group. That attempt does not count.
bool Calls::is_held(Call& one) const {
  one.is_held = one.record->key && !held_.empty() && held_.contains(*one.record->key);
  if (one.is_held) one.failure.reset();
  return one.is_held;
}

// Returns how many of the first calls are decided: 0 after a rollback. A repeated group reaches its failed record even if the time is over,
// or else a call that runs into its timeout would never be counted.
std::size_t Calls::run_group(std::span<Call> group, bool is_repeated) {
  MemoryContext memory = CurrentMemoryContext;
  ResourceOwner resources = CurrentResourceOwner;
  pg::call([] { BeginInternalSubTransaction(nullptr); });
  std::size_t done = 0;
  try {
    for (; done < group.size(); done++) {
      if (is_held(group[done])) continue;
      if (group[done].failure || (done > 0 && !is_repeated && !may_go_on())) break;
      call(group[done]);
    }
  } catch (const pg::ErrorInFlight&) {
    const Failure failure = Failure::of_error_in_flight();
    if (failure.is_of_lock() || has_refused_loop) throw;
    group[std::exchange(done, 0)].failure = failure;
    consumed.reset();
    handler_.forget_cache();
    MemoryContextSwitchTo(memory);
    FlushErrorState();
  }
  pg::call([done] {
    end_timeout();
    done > 0 ? ReleaseCurrentSubTransaction() : RollbackAndReleaseCurrentSubTransaction();
  });
  MemoryContextSwitchTo(memory);
  CurrentResourceOwner = resources;
  return done;
}

std::size_t Calls::call_in_groups(std::span<Call> calls, Keys held, bool expects_failures) {
  constexpr std::size_t small_group = largest_batch / PGPROC_MAX_CACHED_SUBXIDS + 1;
  held_ = std::move(held);
  std::size_t done = 0;
  bool is_repeated = false;
  while (done < calls.size()) {
    Call& next = calls[done];
    if (is_held(next) || next.failure) {
      if (next.record->key && subscription_.ordering == Ordering::key) held_.insert(*next.record->key);
      done++;
      is_repeated = false;
    } else if (done == 0 || is_repeated || may_go_on()) {
      const std::size_t left = calls.size() - done;
      const std::size_t decided = run_group(
          calls.subspan(done, expects_failures && !is_repeated ? std::min(small_group, left) : left), is_repeated);
      done += decided;
      is_repeated = decided == 0;
      expects_failures |= is_repeated;
    } else {
      break;
    }
  }
  return done;
}

void end_of_calls() {
  end_timeout();
  DropAllPreparedStatements();
  LockReleaseSession(USER_LOCKMETHOD);
  pgstat_report_activity(STATE_IDLE, nullptr);
}

// Message, detail and context of a function's error may all quote the record, so the log gets none of them.
void log_failure(const Definition& subscription, const kafka::Record& record, int sqlstate) {
  ereport(WARNING, (errcode(sqlstate),
                    errmsg("outbox: the function of subscription \"%s\" has failed with SQLSTATE %s",
                           subscription.name.c_str(), unpack_sql_state(sqlstate)),
                    errdetail("The record is in partition %d at offset %lld.", record.partition,
                              static_cast<long long>(record.offset)),
                    errhint("See last_error in outbox.subscriptions."), errhidestmt(true)));
}

}  // namespace outbox::consume
