// outbox.receive() and receive_batch(): tries to lease records (receive.sql), and waits between the tries. Server code.
#include <algorithm>

#include "base/pg/amend_error.hpp"
#include "base/pg/error.hpp"
#include "base/pg/role.hpp"
#include "base/pg/text.hpp"
#include "receive/inbox/front.hpp"
#include "receive/inbox/stale_join.hpp"
#include "receive/inbox/waiters.hpp"

namespace outbox::consume {

namespace {

enum class Taking : bool { singly, as_batch };

struct Request {
  Taking taking;
  const char* name;  // of a subscription or a consumer
  int32 max_records;
  std::chrono::steady_clock::time_point deadline;
  const char* caller;
  pg::Value subscriptions;  // NULL: all of the consumer's
  bool missing_ok;
};

Request read_request(FunctionCallInfo fcinfo, Taking taking) {
  const char* function = taking == Taking::as_batch ? "outbox.receive_batch" : "outbox.receive";
  const auto refuse_argument_if = [function](bool is_wrong, int sqlstate, const char* detail) {
    if (is_wrong)
      ereport(ERROR, (errcode(sqlstate), errmsg("invalid argument of %s()", function), errdetail("%s", detail),
                      errhint("For example: SELECT * FROM %s('billing', 10, '5 s')", function)));
  };
  if (XactReadOnly) PreventCommandIfReadOnly(psprintf("%s()", function));
  refuse_argument_if(PG_ARGISNULL(0) || PG_ARGISNULL(1) || PG_ARGISNULL(2), ERRCODE_NULL_VALUE_NOT_ALLOWED,
                     "Only \"subscriptions\" may be null.");
  const int32 most = PG_GETARG_INT32(1);
  const Interval* wait = PG_GETARG_INTERVAL_P(2);
  refuse_argument_if(most < 1 || most > 10'000, ERRCODE_INVALID_PARAMETER_VALUE, "\"max_records\" is from 1 to 10000.");
  refuse_argument_if(wait->month != 0 || wait->day != 0 || wait->time < 0 || wait->time > USECS_PER_HOUR,
                     ERRCODE_INVALID_PARAMETER_VALUE, "\"wait\" is from 0 to 1 hour.");
  if (IsolationUsesXactSnapshot())
    ereport(ERROR, (errcode(ERRCODE_INVALID_TRANSACTION_STATE),
                    errmsg("%s() needs the isolation level READ COMMITTED", function),
                    errdetail("It must see what other workers have taken and finished."),
                    errhint("Call it in a transaction of its own, with default_transaction_isolation = 'read "
                            "committed'. The work and outbox.complete() can have any level.")));
  return {taking,
          text_to_cstring(PG_GETARG_TEXT_PP(0)),
          most,
          std::chrono::steady_clock::now() + std::chrono::microseconds(wait->time),
          GetUserNameFromId(GetUserId(), false),
          pg::argument(fcinfo, TEXTARRAYOID, 3),
          !PG_ARGISNULL(4) && PG_GETARG_BOOL(4)};
}

struct Try {
  pg::Result leased;
  std::chrono::milliseconds sleep{};
};

Try lease_records(const Request& request, bool will_wait) {
  static pg::Statement lease{"SELECT * FROM outbox._lease_records($1, $2, $3, $4, $5, $6, $7)"};
  const TimestampTz began = GetCurrentTimestamp();
  const pg::Result rows = lease(request.name, request.max_records, will_wait, request.caller, request.subscriptions,
                                request.missing_ok, request.taking == Taking::as_batch);
  return rows.count == 0 && will_wait ? Try{rows, until_next_due_for(request.name, began)} : Try{rows};
}

Try try_to_lease(const Request& request, bool will_wait) {
  PushActiveSnapshot(GetTransactionSnapshot());
  const Try result = pg::as_owner([&] { return lease_records(request, will_wait); });
  PopActiveSnapshot();
  return result;
}

// Only a rollback releases the locks on our tables, for which an update of the extension would wait.
Try try_before_wait(const Request& request) {
  MemoryContext memory = CurrentMemoryContext;
  ResourceOwner resources = CurrentResourceOwner;
  Try result;
  BeginInternalSubTransaction(nullptr);
  const auto end = [&](bool has_records) {
    has_records ? ReleaseCurrentSubTransaction() : RollbackAndReleaseCurrentSubTransaction();
    MemoryContextSwitchTo(memory);
    CurrentResourceOwner = resources;
  };
  MemoryContextSwitchTo(memory);
  pg::amend_error([&] { result = try_to_lease(request, true); }, [&](ErrorData&) { end(false); });
  end(result.leased.count > 0);
  return result;
}

// True for a plain "SELECT columns FROM outbox.receive(…)" in a transaction of its own. Nothing will read a table with its snapshot.
bool is_snapshot_unused(FunctionCallInfo fcinfo) {
  if (IsTransactionBlock() || IsSubTransaction() || XactHasExportedSnapshots() || !ThereAreNoReadyPortals())
    return false;
  if (!ActivePortal || !ActivePortal->queryDesc || ActivePortal->name[0] != '\0') return false;  // or a cursor
  const PlannedStmt* statement = ActivePortal->queryDesc->plannedstmt;
  const Plan* plan = statement->planTree;
  if (!IsA(plan, FunctionScan) || plan->qual != NIL || statement->subplans != NIL ||
      contain_mutable_functions(reinterpret_cast<Node*>(plan->targetlist)))
    return false;
  const List* functions = reinterpret_cast<const FunctionScan*>(plan)->functions;
  return list_length(functions) == 1 && linitial_node(RangeTblFunction, functions)->funcexpr == fcinfo->flinfo->fn_expr;
}

// Without an xmin the session does not hold back vacuum. The next snapshot sets a new one.
void sleep_without_records(FunctionCallInfo fcinfo, std::chrono::milliseconds time) {
  if (is_snapshot_unused(fcinfo)) {
    InvalidateCatalogSnapshot();
    MyProc->xmin = InvalidTransactionId;
  }
  (void)WaitLatch(MyLatch, WL_LATCH_SET | WL_TIMEOUT | WL_EXIT_ON_PM_DEATH, time.count(), PG_WAIT_EXTENSION);
  ResetLatch(MyLatch);
  // A record that is leased to a worker that has ended would lose an attempt, and wait for the whole timeout.
  if (MyProcPort && !pq_check_connection()) {
    ClientConnectionLost = true;
    InterruptPending = true;
  }
  CHECK_FOR_INTERRUPTS();
}

pg::Result wait_for_records(FunctionCallInfo fcinfo, const Request& request) {
  MemoryContext of_try = AllocSetContextCreate(CurrentMemoryContext, "outbox receive", ALLOCSET_DEFAULT_SIZES);
  for (;;) {
    const auto left = std::chrono::ceil<std::chrono::milliseconds>(request.deadline - std::chrono::steady_clock::now());
    if (left.count() <= 0) return try_to_lease(request, false).leased;
    join_waiters(request.name);
    MemoryContext before = MemoryContextSwitchTo(of_try);
    const Try result = try_before_wait(request);
    MemoryContextSwitchTo(before);
    if (result.leased.count > 0) return result.leased;
    MemoryContextReset(of_try);
    sleep_without_records(fcinfo, std::min(left, result.sleep));
  }
}

// The session fails, and may have been woken for records.
void pass_turn_on(int /*code*/, Datum name) {
  leave_waiters();
  wake_waiter(DatumGetCString(name));
}

pg::Value text_or_null(const pg::Value& bytes) {
  const std::string_view utf8 = bytes.null ? "" : pg::view_of(bytes.datum);
  const text* readable = bytes.null ? nullptr : pg::from_utf8(utf8.data(), static_cast<int>(utf8.size()));
  return {TEXTOID, PointerGetDatum(readable), !readable};
}

// Large payloads are still in the TOAST table, so only one at a time is in memory.
void return_records(FunctionCallInfo fcinfo, const pg::Result& leased) {
  enum Column : int { key = 7, payload, last = 12 };
  const auto* set = reinterpret_cast<ReturnSetInfo*>(fcinfo->resultinfo);
  MemoryContext of_row = AllocSetContextCreate(CurrentMemoryContext, "outbox record", ALLOCSET_DEFAULT_SIZES);
  MemoryContext before = MemoryContextSwitchTo(of_row);
  for (const pg::Row& row : leased) {
    Datum values[last + 2];
    bool nulls[last + 2];
    int count = 0;
    const auto add = [&](const pg::Value& value) {
      values[count] = value.datum;
      nulls[count++] = value.null;
    };
    for (int column = 1; column < key; column++) add(row.value(column));
    add(text_or_null(row.value(key)));
    add(text_or_null(row.value(payload)));
    for (int column = key; column <= last; column++) add(row.value(column));
    tuplestore_putvalues(set->setResult, set->setDesc, values, nulls);
    MemoryContextReset(of_row);
  }
  MemoryContextSwitchTo(before);
}

template <Taking taking>
Datum receive(PG_FUNCTION_ARGS) {
  const Request request = read_request(fcinfo, taking);
  pg::begin_result_set(fcinfo);
  warn_of_stale_join(fcinfo);
  pg::Result leased;
  PG_ENSURE_ERROR_CLEANUP(pass_turn_on, CStringGetDatum(request.name));
  leased = wait_for_records(fcinfo, request);
  PG_END_ENSURE_ERROR_CLEANUP(pass_turn_on, CStringGetDatum(request.name));
  leave_waiters();
  if (leased.count > 0) wake_waiter(request.name);
  return_records(fcinfo, leased);
  return 0;
}

}  // namespace
}  // namespace outbox::consume

OUTBOX_SERVER_FUNCTION(outbox_receive, outbox::consume::receive<outbox::consume::Taking::singly>);
OUTBOX_SERVER_FUNCTION(outbox_receive_batch, outbox::consume::receive<outbox::consume::Taking::as_batch>);
