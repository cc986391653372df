#include "operate/maintain/archive.hpp"

#include "base/pg/amend_error.hpp"
#include "base/pg/callee.hpp"
#include "base/pg/error.hpp"
#include "base/pg/hide_values.hpp"
#include "base/pg/lookup.hpp"
#include "base/pg/role.hpp"
#include "base/pg/sql.hpp"
#include "write/enqueue/message.hpp"

namespace outbox::maintain {

TransactionId freeze_horizon() {
  const Oid oid = pg::relation_oid("_segment_event");
  Relation any_table = OidIsValid(oid) ? pg::try_open(oid, AccessShareLock) : nullptr;
  if (!any_table) return FirstNormalTransactionId;
  const TransactionId horizon = GetOldestNonRemovableTransactionId(any_table);
  table_close(any_table, AccessShareLock);
  return horizon;
}

bool can_be_frozen(const log::Entry& entry, TransactionId horizon) {
  return OidIsValid(entry.messages) && TransactionIdPrecedes(entry.drained_by, horizon);
}

namespace {

// The end of what is written can lie just behind the header of a page that has nothing else yet; such a position cannot be
// flushed, that of the page can.
void flush_log() {
  XLogRecPtr upto = GetXLogInsertRecPtr();
  const auto in_page = upto % XLOG_BLCKSZ;
  if (in_page == SizeOfXLogShortPHD || XLogSegmentOffset(upto, wal_segment_size) == SizeOfXLogLongPHD) upto -= in_page;
  XLogFlush(upto);
}

}  // namespace

// vacuum() ends the transaction that it is called in and begins another one. What it remembers meanwhile is in a context
// below PortalContext.
void freeze(Oid table) {
  static MemoryContext context = nullptr;
  if (context) MemoryContextDelete(context);  // of one that has failed
  context = AllocSetContextCreate(TopMemoryContext, "outbox freeze", ALLOCSET_DEFAULT_SIZES);
  PortalContext = context;
  SetCurrentStatementStartTimestamp();
  // Our workers do not wait for their commits to be flushed. Until they are, a page with such a transaction, or one of the 31
  // whose state is kept beside it, is not marked as visible to all, and every later vacuum would read it.
  flush_log();
  StartTransactionCommand();
  PushActiveSnapshot(GetTransactionSnapshot());
  MemoryContextSwitchTo(context);
  auto* statement = makeNode(VacuumStmt);
  statement->is_vacuumcmd = true;
  statement->options =
      list_make3(makeDefElem(pstrdup("freeze"), nullptr, -1), makeDefElem(pstrdup("skip_locked"), nullptr, -1),
                 makeDefElem(pstrdup("parallel"), reinterpret_cast<Node*>(makeInteger(0)), -1));
  statement->rels = list_make1(makeVacuumRelation(nullptr, table, NIL));
  ExecVacuum(make_parsestate(nullptr), statement, true);
  CommitTransactionCommand();
  MemoryContextSwitchTo(TopMemoryContext);
  MemoryContextDelete(context);
  context = nullptr;
  PortalContext = nullptr;
}

bool is_frozen(const log::Entry& entry) {
  HeapTuple tuple = SearchSysCache1(RELOID, ObjectIdGetDatum(entry.messages));
  if (!HeapTupleIsValid(tuple)) return false;
  const TransactionId frozen_up_to = reinterpret_cast<Form_pg_class>(GETSTRUCT(tuple))->relfrozenxid;
  ReleaseSysCache(tuple);
  return !TransactionIdPrecedes(frozen_up_to, entry.drained_by);
}

bool drop_index(Oid index) {
  if (!OidIsValid(index)) return true;
  if (!ConditionalLockRelationOid(index, AccessExclusiveLock)) return false;
  pg::sql(psprintf("DROP INDEX outbox.%s", quote_identifier(get_rel_name(index))));
  return true;
}

bool drop_index_of_window(Oid table_oid) {
  if (!ConditionalLockRelationOid(table_oid, AccessExclusiveLock)) return false;
  Relation table = relation_open(table_oid, NoLock);
  const Oid index =
      pg::index_on(table, BTREE_AM_OID, {enqueue::Column::lane, enqueue::Column::xid, enqueue::Column::id});
  relation_close(table, NoLock);
  return drop_index(index);
}

bool keep(std::int32_t segment) {
  const Oid table = pg::leaf_oid("_message", segment);
  if (OidIsValid(table) && !drop_index_of_window(table)) return false;
  log::add_event(segment, "archived", 0, "kept");
  return true;
}

// ---- the archive function

namespace {

enum FunctionColumn : int {
  function_column = 2,
  role_column,
  owner_column,
  registered_at_column,
  role_id_column,
  search_path_column
};

constexpr const char* set_again = "SELECT outbox.set_archive_function(...)";

constexpr pg::Purpose archiving{"archive function", "outbox.set_archive_function", set_again};

struct Setting {
  const char* name;
  const char* ordinary;  // nullptr: the registered search_path
  char ours[64];         // empty: not changed yet
};
Setting settings_of_users[] = {{"search_path", nullptr, ""}, {"session_replication_role", "origin", ""},
                               {"enable_seqscan", "on", ""}, {"lock_timeout", "0", ""},
                               {"row_security", "on", ""},   {"client_min_messages", "notice", ""}};

// As for a session of the role: what base/process/job.cpp has set for us is not what a function of the users expects,
// nor a trigger of theirs at the commit. So these become the defaults of the process, which RESET comes back to.
void use_ordinary_settings(const char* search_path) {
  for (Setting& setting : settings_of_users) {
    strlcpy(setting.ours, GetConfigOption(setting.name, false, false), sizeof setting.ours);
    SetConfigOption(setting.name, setting.ordinary ? setting.ordinary : search_path, PGC_SUSET, PGC_S_OVERRIDE);
  }
}

void use_our_settings() {
  for (const Setting& setting : settings_of_users)
    if (setting.ours[0] != '\0') SetConfigOption(setting.name, setting.ours, PGC_SUSET, PGC_S_OVERRIDE);
}

// The function reads payloads, and its error goes to pg_monitor, alerts and the server log.
void remove_values(ErrorData& error) {
  if (pg::hide_values(error))
    error.hint = pstrdup("Call the function with the segment's table to see the whole error.");
}

void call_function(const pg::Callee& callee, Oid table) {
  pg::acting_role = callee.role;  // for good: the process ends after this call
  const int guc_level = NewGUCNestLevel();
  char* schema = get_namespace_name(get_func_namespace(callee.function));
  const char* name = quote_qualified_identifier(schema, get_func_name(callee.function));
  pg::sql(psprintf("SELECT %s($1)", name), pg::Value(REGCLASSOID, ObjectIdGetDatum(table)));
  AtEOXact_GUC(false, guc_level);  // whatever the function has set
}

}  // namespace

ArchiveFunction read_archive_function(Snapshot snapshot) {
  ArchiveFunction found{};
  const Oid oid = pg::relation_oid("_archive_function");
  Relation relation = OidIsValid(oid) ? pg::try_open(oid, AccessShareLock) : nullptr;
  if (!relation) return found;
  pg::require_columns(relation, {BOOLOID, TEXTOID, NAMEOID, NAMEOID, TIMESTAMPTZOID, TEXTOID, TEXTOID}, 0);
  TupleDesc desc = RelationGetDescr(relation);
  SysScanDesc scan = systable_beginscan(relation, InvalidOid, false, snapshot, 0, nullptr);
  HeapTuple tuple = systable_getnext(scan);
  if (HeapTupleIsValid(tuple)) {
    found.registered = true;
    text_to_cstring_buffer(DatumGetTextPP(pg::not_null(tuple, function_column, desc)), found.name, sizeof found.name);
    strlcpy(found.role, NameStr(*DatumGetName(pg::not_null(tuple, role_column, desc))), sizeof found.role);
    strlcpy(found.owner, NameStr(*DatumGetName(pg::not_null(tuple, owner_column, desc))), sizeof found.owner);
    found.registered_at = DatumGetTimestampTz(pg::not_null(tuple, registered_at_column, desc));
    bool is_unbound = true;
    const Datum role_id = heap_getattr(tuple, role_id_column, desc, &is_unbound);
    if (!is_unbound) strlcpy(found.role_id, TextDatumGetCString(role_id), sizeof found.role_id);
    strlcpy(found.search_path, TextDatumGetCString(pg::not_null(tuple, search_path_column, desc)),
            sizeof found.search_path);
  }
  systable_endscan(scan);
  table_close(relation, AccessShareLock);
  return found;
}

TimestampTz function_due_at(const log::Entry& entry, TimestampTz registered_at, TimestampTz now) {
  constexpr int64 first_s = 10;
  constexpr int64 longest_s = 600;
  if (entry.taken) return 0;
  // A time after `now` is from a clock that was ahead. Such a failure delays no call, and such a registration is not new.
  const bool is_new_function = entry.failed_at < registered_at && registered_at <= now;
  if (entry.failures == 0 || entry.failed_at > now || is_new_function) return now;
  const int64 pause_s = Min(first_s << Min(entry.failures - 1, 10), longest_s);
  return entry.failed_at + pause_s * USECS_PER_SEC;
}

void call_archive_function(std::int32_t segment) {
  SetCurrentStatementStartTimestamp();
  StartTransactionCommand();
  PushActiveSnapshot(GetTransactionSnapshot());
  const Oid owner = pg::extension_owner();
  const pg::CurrentRole before = pg::become(owner, pg::Restricted::yes);
  flush_log();  // what the function may have exported must not be gone after a crash
  const ArchiveFunction registered = read_archive_function(GetActiveSnapshot());
  const Oid table = pg::leaf_oid("_message", segment);
  // Before the function: after it nothing of ours is done in this session but what needs no trust in it.
  log::add_event(segment, "archived", 0, psprintf("function %s", registered.name));
  const pg::Callee callee = pg::look_up({registered.name, registered.role, registered.owner}, archiving);
  if (registered.role_id[0] != '\0')
    pg::sql("SELECT outbox._check_role($1, $2, $3, 'outbox.set_archive_function()')", registered.role,
            registered.role_id, registered.name);
  const bool grants = pg_class_aclcheck(table, callee.role, ACL_SELECT) != ACLCHECK_OK;
  const char* role = quote_identifier(registered.role);
  if (grants) pg::sql(psprintf("GRANT SELECT ON outbox._message_%d TO %s", segment, role));
  use_ordinary_settings(registered.search_path);
  pg::go_back(before);
  // The role can become nobody else: neither by SET ROLE, nor by a deferred trigger at the commit.
  pg::as_role(callee.role, pg::Restricted::no,
              [&] { pg::amend_error([&] { call_function(callee, table); }, remove_values); });
  pg::as_role(owner, pg::Restricted::yes, [&] {
    use_our_settings();
    if (grants) pg::sql(psprintf("REVOKE SELECT ON outbox._message_%d FROM %s", segment, role));
  });
  // Deferred triggers and the queries of WITH HOLD cursors run at the commit: as the role, too.
  use_ordinary_settings(registered.search_path);
  pg::as_role(callee.role, pg::Restricted::no, [] {
    PopActiveSnapshot();
    pg::amend_error(CommitTransactionCommand, remove_values);
  });
}

void note_failure(std::int32_t segment, const char* why) {
  use_our_settings();
  log::add_event(segment, "archive_failed", 0, why);
}

namespace {

// Returns its name, with schema and argument.
char* check_archive_function(Oid function, Oid caller) {
  HeapTuple tuple = SearchSysCache1(PROCOID, ObjectIdGetDatum(function));
  if (!HeapTupleIsValid(tuple))
    ereport(ERROR, (errcode(ERRCODE_UNDEFINED_FUNCTION), errmsg("function with OID %u does not exist", function)));
  auto* form = reinterpret_cast<Form_pg_proc>(GETSTRUCT(tuple));
  const bool fits =
      form->prokind == PROKIND_FUNCTION && form->pronargs == 1 && form->proargtypes.values[0] == REGCLASSOID;
  ReleaseSysCache(tuple);
  char* name = quote_qualified_identifier(get_namespace_name(get_func_namespace(function)), get_func_name(function));
  if (!fits)
    ereport(ERROR, (errcode(ERRCODE_INVALID_FUNCTION_DEFINITION),
                    errmsg("%s cannot be the archive function", format_procedure(function)),
                    errdetail("It is called with one argument of type regclass: the table of a segment."),
                    errhint("CREATE FUNCTION ... (segment regclass) RETURNS void ...")));
  if (!pg::may_execute(function, caller))
    ereport(ERROR, (errcode(ERRCODE_INSUFFICIENT_PRIVILEGE), errmsg("permission denied for function %s", name)));
  return psprintf("%s(regclass)", name);
}

// `name` and `owner` may be null.
void store_archive_function(const char* name, Oid role, const char* owner) {
  pg::sql("DELETE FROM outbox._archive_function WHERE true");
  if (!name) return;
  pg::sql(
      "INSERT INTO outbox._archive_function (function, role, owner, registered_at) "
      "VALUES ($1, $2, $3, pg_catalog.clock_timestamp())",
      name, GetUserNameFromId(role, false), owner);
  pg::sql("SELECT outbox._bind_registrations()");
}

Datum set_archive_function(PG_FUNCTION_ARGS) {
  const Oid user = GetUserId();
  const char* name = PG_ARGISNULL(0) ? nullptr : check_archive_function(PG_GETARG_OID(0), user);
  const char* owner = name ? GetUserNameFromId(pg::function_owner(PG_GETARG_OID(0)), false) : nullptr;
  pg::as_owner([&] { store_archive_function(name, user, owner); });
  if (name) pg::warn_of_owner(PG_GETARG_OID(0));
  PG_RETURN_VOID();
}

}  // namespace
}  // namespace outbox::maintain

OUTBOX_SERVER_FUNCTION(outbox_set_archive_function, outbox::maintain::set_archive_function);
