// outbox.complete(), fail(), snooze() and extend_lease(): lock the record of a lease. All but the first go on in lease.sql. Server code.
//
// They run in a program's transaction, at any isolation level. A query would not do. Under REPEATABLE READ it would fail for a lease that
// was extended since the snapshot. Under SERIALIZABLE it would lock pages of the index, by which workers would fail each other.
#include "base/pg/error.hpp"
#include "base/pg/role.hpp"
#include "base/pg/sql.hpp"
#include "base/pg/text.hpp"
#include "receive/inbox/latest_row.hpp"
#include "receive/inbox/waiters.hpp"

namespace outbox::consume {

namespace {

constexpr int sqlstate_lease_ended = MAKE_SQLSTATE('O', 'X', '0', '0', '3');

// Of outbox._inbox.
namespace inbox_column {
enum : int { record_id = 1, id, due_at, subscription, state, key_hash, lease, is_rewound, leases };
enum : int { error_code = 20, reason, key, payload, headers };
}  // namespace inbox_column

Datum record_id_in(const char* lease) {
  constexpr std::size_t length = 36;
  if (!lease || strspn(lease, "0123456789abcdef-") != length || lease[length] != '/')
    ereport(ERROR, (errcode(lease ? ERRCODE_INVALID_PARAMETER_VALUE : ERRCODE_NULL_VALUE_NOT_ALLOWED),
                    errmsg("%s", lease ? "invalid lease" : "lease must not be null"),
                    errdetail("A lease says which record is meant."),
                    errhint("Pass the column \"lease\" of outbox.receive() as it is.")));
  return DirectFunctionCall1(uuid_in, CStringGetDatum(pnstrdup(lease, length)));
}

// The newest version of the record that the first argument of a call names. Lifetime: until close(), or an error.
class LeasedRecord {
 public:
  LeasedRecord(FunctionCallInfo fcinfo, const char* function)
      : lease(PG_ARGISNULL(0) ? nullptr : text_to_cstring(PG_GETARG_TEXT_PP(0))),
        caller(GetUserNameFromId(GetUserId(), false)) {
    PreventCommandIfReadOnly(function);
    table_ = table_open(pg::relation_oid("_inbox"), RowExclusiveLock);
    slot_ = table_slot_create(table_, nullptr);
    CommandCounterIncrement();
    snapshot_ = RegisterSnapshot(GetLatestSnapshot());
  }

  // An index scan takes predicate locks only with an MVCC snapshot. So it returns all versions, and we choose.
  bool find() {
    ScanKeyData key;
    ScanKeyInit(&key, inbox_column::record_id, BTEqualStrategyNumber, F_UUID_EQ, record_id_in(lease));
    Relation index = index_open(pg::primary_key_index(table_), AccessShareLock);
    IndexScanDesc scan = pg::begin_index_scan(table_, index, SnapshotAny, 1);
    index_rescan(scan, &key, 1, nullptr, 0);
    bool found = false;
    while (!found && index_getnext_slot(scan, ForwardScanDirection, slot_))
      found = table_tuple_satisfies_snapshot(table_, slot_, snapshot_);
    index_endscan(scan);
    index_close(index, AccessShareLock);
    return found;
  }

  // False if the record has been deleted, or was skipped.
  bool lock(LockWaitPolicy policy) {
    ItemPointerData found = slot_->tts_tid;
    TM_FailureData failure;
    return table_tuple_lock(table_, &found, snapshot_, slot_, GetCurrentCommandId(true), LockTupleExclusive, policy,
                            TUPLE_LOCK_FLAG_FIND_LAST_VERSION, &failure) == TM_Ok;
  }

  [[nodiscard]] pg::Row row() const { return {ExecCopySlotHeapTuple(slot_), RelationGetDescr(table_)}; }
  [[nodiscard]] ItemPointer place() const { return &slot_->tts_tid; }

  void remove() {
    simple_table_tuple_delete(table_, place(), snapshot_);
    CommandCounterIncrement();
  }

  void close() {
    UnregisterSnapshot(snapshot_);
    ExecDropSingleTupleTableSlot(slot_);
    table_close(table_, NoLock);
  }

  const char* const lease;
  const char* const caller;

 private:
  Relation table_;
  TupleTableSlot* slot_;
  Snapshot snapshot_;
};

// The error rolls the program's work back. Without it, a record could take effect twice.
[[noreturn]] void refuse_completion(const char* why) {
  ereport(ERROR, (errcode(sqlstate_lease_ended), errmsg("the record of this lease cannot be completed"),
                  errdetail("%s", why), errhint("Roll the work back, and go on with the next record.")));
  pg_unreachable();
}

bool was_given_back(const pg::Row& row, const char* given) {
  using namespace inbox_column;
  if (row.bytes(state) == "leased" && row.bytes(lease) == given) return false;
  return pg::sql("SELECT outbox._was_given_back($1, $2, $3, $4, $5)", given, row.value(lease), row.value(leases),
                 row.value(state), row.value(error_code))[0]
      .boolean(1);
}

void check_state(const pg::Row& row, const char* given) {
  using namespace inbox_column;
  if (row.bytes(state) == "dead" && row.is_null(lease)) refuse_completion("It has failed, and is a dead record now.");
  if (row.boolean(is_rewound)) refuse_completion("outbox.seek() was called, after which it is handed out again.");
  if (row.bytes(state) == "queued" && pg::sql("SELECT outbox._waits_behind_another($1, $2, $3)",
                                              row.value(subscription), row.value(key_hash), row.value(id))[0]
                                          .boolean(1))
    refuse_completion("An earlier record of its key is not finished.");
  if (was_given_back(row, given))
    refuse_completion("outbox.snooze(), outbox.fail() or the end of its batch has ended this lease.");
}

// This runs for each record, so the usual case has only one query.
void finish(const pg::Row& row, const char* given, const char* caller, const pg::Value& result) {
  static pg::Statement check_caller{"SELECT FROM outbox._own_subscription($1, $2, 'outbox.complete')"};
  static pg::Statement note{"INSERT INTO outbox._key_note (subscription, key_hash, after_id) VALUES ($1, $2, $3)"};
  static pg::Statement answer{"SELECT outbox._send_answer($1, $2, $3, $4, NULL)"};
  using namespace inbox_column;
  const pg::Value name = row.value(subscription);
  const Datum its = latest_row("_subscription", {{F_TEXTEQ, name.datum}});
  const Datum role = field_of(field_of(its, "handler"), "role");
  if (!role || pg::view_of(role) != caller) check_caller(name, caller);
  check_state(row, given);
  if (!row.is_null(key_hash)) note(name, row.value(key_hash), row.value(id));
  if (field_of(its, "ack_topic")) answer(name, row.value(key), row.value(headers), result);
}

Datum complete(PG_FUNCTION_ARGS) {
  LeasedRecord record(fcinfo, "outbox.complete()");
  if (!record.find() || !record.lock(LockWaitBlock)) refuse_completion("It is already finished or discarded.");
  const pg::Row row = record.row();
  pg::as_owner([&] { finish(row, record.lease, record.caller, pg::argument(fcinfo, JSONBOID, 1)); });
  record.remove();
  if (!row.is_null(inbox_column::key_hash)) wake_waiter_at_end(row.text(inbox_column::subscription));
  record.close();
  PG_RETURN_VOID();
}

// Once a lease has ended, a lock on its record means that another worker has it, perhaps for long.
template <class... Arguments>
Datum change_lease(LeasedRecord record, pg::Statement& change, const Arguments&... arguments) {
  bool is_locked = false;
  if (record.find()) {
    const pg::Row row = record.row();
    const bool lasts =
        row.bytes(inbox_column::lease) == record.lease && row.int8(inbox_column::due_at) > GetCurrentTimestamp();
    is_locked = record.lock(lasts ? LockWaitBlock : LockWaitSkip);
    wake_waiter_at_end(row.text(inbox_column::subscription));
  }
  const pg::Value place(TIDOID, PointerGetDatum(record.place()), !is_locked);
  const bool has_changed =
      pg::as_owner([&] { return change(place, record.lease, record.caller, arguments...)[0].boolean(1); });
  record.close();
  PG_RETURN_BOOL(has_changed);
}

Datum fail(PG_FUNCTION_ARGS) {
  static pg::Statement change{"SELECT outbox._fail($1, $2, $3, $4, $5, $6)"};
  return change_lease({fcinfo, "outbox.fail()"}, change, pg::argument(fcinfo, TEXTOID, 1),
                      pg::argument(fcinfo, BOOLOID, 2), pg::argument(fcinfo, TEXTOID, 3));
}

Datum snooze(PG_FUNCTION_ARGS) {
  static pg::Statement change{"SELECT outbox._snooze($1, $2, $3, $4)"};
  return change_lease({fcinfo, "outbox.snooze()"}, change, pg::argument(fcinfo, INTERVALOID, 1));
}

Datum extend_lease(PG_FUNCTION_ARGS) {
  static pg::Statement change{"SELECT outbox._extend_lease($1, $2, $3, $4)"};
  return change_lease({fcinfo, "outbox.extend_lease()"}, change, pg::argument(fcinfo, INTERVALOID, 1));
}

}  // namespace
}  // namespace outbox::consume

OUTBOX_SERVER_FUNCTION(outbox_complete, outbox::consume::complete);
OUTBOX_SERVER_FUNCTION(outbox_fail, outbox::consume::fail);
OUTBOX_SERVER_FUNCTION(outbox_snooze, outbox::consume::snooze);
OUTBOX_SERVER_FUNCTION(outbox_extend_lease, outbox::consume::extend_lease);
