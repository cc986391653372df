// What utility statements mean for our processes: a statement that changes what the worker reads wakes it at commit; one
// that needs a database for itself sends our processes away first. Server code.
#include "launcher/hooks.hpp"
#include "base/citus/citus.hpp"
#include "base/pg/error.hpp"
#include "base/pg/lookup.hpp"
#include "base/pg/sql.hpp"
#include "base/process/process.hpp"
#include "base/shared/shared.hpp"
#include "launcher/update.hpp"
#include "send/search/search.hpp"
#include "table/capture/ddl/utility_hook.hpp"
#include "table/capture/send/statement.hpp"
#include "table/mirror/ddl.hpp"
#include "write/config/server_options.hpp"
#include "write/enqueue/message.hpp"
#include "write/log/guard_change.hpp"
#include "write/log/guard_drop.hpp"

namespace outbox::launcher {

namespace {

ProcessUtility_hook_type previous = nullptr;
object_access_hook_type previous_access = nullptr;

// The database that a statement wants without other sessions; nullptr if none.
const char* wanted_alone(Node* statement) {
  switch (nodeTag(statement)) {
    case T_DropdbStmt:
      return reinterpret_cast<DropdbStmt*>(statement)->dbname;
    case T_RenameStmt: {
      auto* rename = reinterpret_cast<RenameStmt*>(statement);
      return rename->renameType == OBJECT_DATABASE ? rename->subname : nullptr;
    }
    case T_CreatedbStmt: {
      ListCell* cell;
      foreach (cell, reinterpret_cast<CreatedbStmt*>(statement)->options) {
        auto* option = lfirst_node(DefElem, cell);
        if (strcmp(option->defname, "template") == 0 && option->arg) return defGetString(option);
      }
      return "template1";
    }
    case T_AlterDatabaseStmt: {
      auto* alter = reinterpret_cast<AlterDatabaseStmt*>(statement);
      ListCell* cell;
      foreach (cell, alter->options)
        if (strcmp(lfirst_node(DefElem, cell)->defname, "tablespace") == 0) return alter->dbname;
      return nullptr;
    }
    default:
      return nullptr;
  }
}

bool changes_what_we_read(Node* statement) {
  switch (nodeTag(statement)) {
    case T_CreateExtensionStmt:
    case T_AlterExtensionStmt:
    case T_CreateForeignServerStmt:
    case T_AlterForeignServerStmt:
    case T_CreateUserMappingStmt:
    case T_AlterUserMappingStmt:
    case T_DropUserMappingStmt:
    case T_DropStmt:
    case T_DropOwnedStmt:
    case T_AlterOwnerStmt:
    case T_ReassignOwnedStmt:
      return true;
    case T_RenameStmt:
      return reinterpret_cast<RenameStmt*>(statement)->renameType == OBJECT_FOREIGN_SERVER;
    default:
      return false;
  }
}

// Citus passes on neither user mappings nor the rights on our functions. Every kind of role has a right on our schema.
bool is_for_all_nodes(Node* statement) {
  if (!citus::is_loaded()) return false;
  if (IsA(statement, GrantStmt)) {
    const GrantStmt* grant = castNode(GrantStmt, statement);
    return grant->objtype == OBJECT_SCHEMA && strcmp(strVal(linitial(grant->objects)), "outbox") == 0;
  }
  const char* name = IsA(statement, CreateUserMappingStmt)  ? castNode(CreateUserMappingStmt, statement)->servername
                     : IsA(statement, AlterUserMappingStmt) ? castNode(AlterUserMappingStmt, statement)->servername
                     : IsA(statement, DropUserMappingStmt)  ? castNode(DropUserMappingStmt, statement)->servername
                                                            : nullptr;
  const ForeignServer* server = name ? GetForeignServerByName(name, true) : nullptr;
  return server && (config::uses_wrapper(server, "outbox_kafka") || config::uses_wrapper(server, "outbox_webhook"));
}

bool touches_databases(Node* statement) {
  return IsA(statement, CreatedbStmt) || IsA(statement, AlterDatabaseStmt) || wanted_alone(statement);
}

bool may_create_databases() {
  if (superuser()) return true;
  HeapTuple role = SearchSysCache1(AUTHOID, ObjectIdGetDatum(GetUserId()));
  if (!HeapTupleIsValid(role)) return false;
  const bool may = reinterpret_cast<Form_pg_authid>(GETSTRUCT(role))->rolcreatedb;
  ReleaseSysCache(role);
  return may;
}

// The statement's own checks come after us; nobody may stop the worker with one that will fail.
bool will_be_allowed(Node* statement, Oid database) {
  if (!IsA(statement, RenameStmt) && IsTransactionBlock()) return false;
  const bool owner = pg::owns_database(database, GetUserId());
  if (IsA(statement, CreatedbStmt)) return may_create_databases() && (owner || pg::is_template_database(database));
  return owner;
}

bool is_commit_prepared(Node* statement) {
  return IsA(statement, TransactionStmt) &&
         reinterpret_cast<TransactionStmt*>(statement)->kind == TRANS_STMT_COMMIT_PREPARED;
}

// Whoever may not do it learns that from the statement, and takes no lock here.
bool concerns_all_of_ours(Node* statement) {
  const bool may = IsA(statement, DropStmt) || IsA(statement, DropOwnedStmt) || IsA(statement, ReassignOwnedStmt);
  return may && shared::get() && OidIsValid(MyDatabaseId) && OidIsValid(pg::extension_oid()) &&
         (log::drops_extension(statement) || log::gives_extension_away(statement)) && log::may_drop_extension();
}

// The statement would lock our tables in another order than those who use them: our processes, which come back when it has ended
// or was refused, and whoever enqueues.
void lock_all_of_ours(Node* statement) {
  process::take_alone(MyDatabaseId);
  if (log::drops_extension(statement))
    log::refuse_loss();
  else  // the view and the segments: who has none of them yet has nothing that the statement waits for
    pg::sql("LOCK TABLE outbox.messages, outbox._message IN ACCESS EXCLUSIVE MODE");
}

void run(PlannedStmt* pstmt, const char* text, bool read_only_tree, ProcessUtilityContext context, ParamListInfo params,
         QueryEnvironment* environment, DestReceiver* destination, QueryCompletion* completion) {
  const auto run_next = [&] {
    (previous ? previous : standard_ProcessUtility)(pstmt, text, read_only_tree, context, params, environment,
                                                    destination, completion);
  };
  if (IsA(pstmt->utilityStmt, CopyStmt))
    capture::Statement(nullptr).run(run_next);
  else
    run_next();
}

void utility(PlannedStmt* pstmt, const char* text, bool read_only_tree, ProcessUtilityContext context,
             ParamListInfo params, QueryEnvironment* environment, DestReceiver* destination,
             QueryCompletion* completion) {
  Node* statement = pstmt->utilityStmt;
  const bool commit_prepared = is_commit_prepared(statement);
  const bool ours = changes_what_we_read(statement);
  const bool for_all_nodes = is_for_all_nodes(statement);
  // The statement may be about another extension, create ours by CASCADE, or do nothing because of IF NOT EXISTS.
  const bool may_create_ours = IsA(statement, CreateExtensionStmt) && !OidIsValid(pg::extension_oid());
  if (OidIsValid(MyDatabaseId)) log::guard_statement(statement);
  if (shared::get() && touches_databases(statement)) {
    const char* name = wanted_alone(statement);
    const Oid oid = name ? get_database_oid(name, true) : InvalidOid;
    process::take_alone(OidIsValid(oid) && will_be_allowed(statement, oid) ? oid : InvalidOid);
  }
  if (concerns_all_of_ours(statement)) lock_all_of_ours(statement);
  // A prepared transaction may have scheduled messages, for any time.
  if (commit_prepared && !IsTransactionBlock()) enqueue::announce_due_now(DT_NOBEGIN);
  const UpdateStatement update = before_statement(statement);
  capture::follow(statement,
                  [&] { run(pstmt, text, read_only_tree, context, params, environment, destination, completion); });

  mirror::after_utility(statement);
  after_statement(update);
  if (for_all_nodes) citus::warn_that_sync_is_due();
  if (ours) enqueue::wake_at_commit();
  if (may_create_ours && OidIsValid(pg::extension_oid())) enqueue::use_at_commit();
  // What PREPARE TRANSACTION left behind became visible just now, without a commit callback of its own session.
  if (commit_prepared && shared::get()) {
    if (!shared::find(MyDatabaseId) && OidIsValid(pg::extension_oid())) (void)shared::claim(MyDatabaseId);
    if (shared::Database* here = shared::find(MyDatabaseId)) shared::wake_worker(here);
    shared::wake_launcher();
  }
}

void object_access(ObjectAccessType access, Oid catalog, Oid object, int column, void* argument) {
  if (previous_access) previous_access(access, catalog, object, column, argument);
  capture::note_access(access, catalog, object, column);
  if (access == OAT_TRUNCATE) mirror::note_truncate(object);
}

}  // namespace

void define_hooks() {
  previous_access = object_access_hook;
  object_access_hook = object_access;
  previous = ProcessUtility_hook;
  ProcessUtility_hook = utility;
  capture::define_executor_hook();
  log::define_view_guard();
  search::define_planner_hooks();
}

}  // namespace outbox::launcher
