// Makes a message atomic with a transaction that spans nodes. Server code.
//
// Citus commits in two phases only when it has itself written over several connections, and it does not see a write to our tables. So
// after an INSERT into one shard and an enqueue at the coordinator, it would commit first the worker and then the coordinator, and a
// crash in between would lose the message. A write to a shard on this node turns two phases on, and so does an INSERT ... SELECT
// into any table of Citus. Neither needs a row or a connection. The empty table outbox._two_phase, stored at the coordinator, is there for
// these statements.
//
// Citus never prepares a connection on which it has only read shards. It commits it after all others, and only warns if that fails. So
// nothing can make a write from such a query atomic, and it is refused.
//
// Outside a transaction block, Citus takes a statement of an AFTER trigger for the client's only one, and lets a worker commit it at once.
// An error cannot undo that write and would lose its message too, so there is a warning.
#include <utility>

#include "base/citus/citus.hpp"
#include "base/pg/lookup.hpp"
#include "base/pg/role.hpp"
#include "base/pg/sql.hpp"
#include "base/pg/writable.hpp"

namespace outbox::citus {

namespace {

bool is_due = false;
bool has_written_shard = false;
bool has_written_through_citus = false;
ExecutorEnd_hook_type previous_end = nullptr;

// The statement that the client has sent, or nullptr. Cursors have names and are visible; EXECUTE and Citus hide their portals.
const PlannedStmt* clients_statement() {
  if (!ActivePortal || (ActivePortal->name[0] != '\0' && ActivePortal->visible) ||
      list_length(ActivePortal->stmts) != 1)
    return nullptr;
  return linitial_node(PlannedStmt, ActivePortal->stmts);
}

// The call of a distributed function reads nothing, and any other part of a distributed query does.
bool reads_rows(const PlannedStmt& statement) {
  for (int i = 0; i < list_length(statement.rtable); i++) {
    const RangeTblEntry* entry = list_nth_node(RangeTblEntry, statement.rtable, i);
    if (entry->rtekind == RTE_RELATION || strcmp(entry->eref->aliasname, "intermediate_result") == 0) return true;
  }
  return false;
}

bool writes(const PlannedStmt& statement) {
  return statement.commandType != CMD_UTILITY && (statement.commandType != CMD_SELECT || statement.hasModifyingCTE);
}

bool is_run_by_citus(const PlannedStmt& statement) {
  return IsA(statement.planTree, CustomScan) &&
         strncmp(castNode(CustomScan, statement.planTree)->methods->CustomName, "Citus", 5) == 0;
}

bool uses_citus_transaction() {
  constexpr int transaction_number = 4;
  static pg::Statement select{"SELECT * FROM pg_catalog.get_current_transaction_id()"};
  return select()[0].int8(transaction_number) != 0;
}

void use_two_phases(bool has_begun) {
  static pg::Statement insert{"INSERT INTO outbox._two_phase SELECT NULL WHERE false"};
  static pg::Statement remove{"DELETE FROM outbox._two_phase WHERE true"};
  // A dump brings the table back as an ordinary one.
  static Oid checked = InvalidOid;
  const Oid table = pg::relation_oid("_two_phase");
  if (!OidIsValid(table) || (table != checked && !is_distributed(table)))
    ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE), errmsg("outbox is not set up for Citus"),
                    errdetail("The transaction uses distributed tables, and its messages could not commit with them."),
                    errhint("As a superuser at the coordinator, run: SELECT * FROM outbox.sync_nodes();")));
  checked = table;
  // Only the INSERT also begins Citus's transaction, but it waits until the pool of connections has room for every node.
  pg::Statement& write = has_begun && is_coordinator() ? remove : insert;
  (void)pg::as_owner([&write] { return write(); });
}

// Citus shortens long names, but keeps more of their beginning than this.
bool is_named_as_shard(Oid relation, const char* name) {
  constexpr std::size_t kept = 30;
  const int64 number = shard_number(name);
  const Oid table = number != 0 ? table_of_shard(number) : InvalidOid;
  const char* whole = OidIsValid(table) ? get_rel_name(table) : nullptr;
  return whole && get_rel_namespace(table) == get_rel_namespace(relation) &&
         strncmp(name, psprintf("%s_" INT64_FORMAT, whole, number), kept) == 0;
}

// A write to a shard on this node has turned two phases on already. That is the usual case in a distributed function, where our
// INSERT would double the cost of a message. outbox.cancel() and outbox.reschedule() are SQL, so they are noticed here, too.
void end_of_statement(QueryDesc* query) {
  const PlannedStmt* statement = query->plannedstmt;
  const bool has_run = (query->estate->es_top_eflags & EXEC_FLAG_EXPLAIN_ONLY) == 0;
  const Oid written = pg::first_target(statement);
  if (has_run && !has_written_shard && OidIsValid(written) && is_present()) {
    const char* name = get_rel_name(written);
    has_written_shard = name && is_named_as_shard(written, name);
    if (name && strcmp(name, "_scheduled") == 0) is_due = true;
  }
  if (has_run && writes(*statement) && is_run_by_citus(*statement)) has_written_through_citus = true;
  (previous_end ? previous_end : standard_ExecutorEnd)(query);
}

// This warning is missing if a later write of the statement makes Citus begin a transaction, as one to several shards does.
void warn_of_separate_commit() {
  ereport(WARNING,
          (errmsg("a write to a distributed table was committed separately from this transaction's write to outbox"),
           errdetail("Outside a transaction block, Citus commits the write of an AFTER trigger at once. After an error "
                     "or a crash, that write would stay without its message."),
           errhint("Run the statement between BEGIN and COMMIT.")));
}

// Citus is the first library of the server, so its callback comes after this one.
void transaction_event(XactEvent event, void*) {
  const bool has_two_phases = std::exchange(has_written_shard, false);
  const bool has_written = std::exchange(has_written_through_citus, false);
  if (!std::exchange(is_due, false) || event != XACT_EVENT_PRE_COMMIT || has_two_phases) return;
  PushActiveSnapshot(GetTransactionSnapshot());
  if (pg::as_owner(uses_citus_transaction))
    pg::as_writable([] { use_two_phases(true); });
  else if (has_written)
    warn_of_separate_commit();
  PopActiveSnapshot();
}

}  // namespace

void define_hooks() {
  if (!is_loaded()) return;
  RegisterXactCallback(transaction_event, nullptr);
  previous_end = std::exchange(ExecutorEnd_hook, end_of_statement);
}

void begin_on_all_nodes() {
  if (!is_present()) return;
  BeginImplicitTransactionBlock();
  is_due = true;
}

void end_on_all_nodes() { EndImplicitTransactionBlock(); }

void commit_with_other_nodes(const char* function) {
  if (!is_present()) return;
  const PlannedStmt* statement = clients_statement();
  if (statement && is_internal_session() && reads_rows(*statement)) {
    if (writes(*statement)) return;
    ereport(ERROR,
            (errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
             errmsg("%s cannot be called from a SELECT that runs on the workers of Citus", function),
             errdetail("Citus treats the query as read-only, and would not commit it atomically with the transaction."),
             errhint("Read the rows first and call it for each, as in a FOR loop of PL/pgSQL, or call it from a "
                     "distributed function or a trigger.")));
  }
  // Citus evaluates the values of a write here, and would then let the worker commit it at once.
  if (!is_due && statement && writes(*statement) && !IsTransactionBlock() && is_run_by_citus(*statement))
    use_two_phases(false);
  is_due = true;
}

}  // namespace outbox::citus
