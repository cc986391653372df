#include "receive/inbox/stale_join.hpp"

namespace outbox::consume {

namespace {

// `number`: of an entry in the range table.
bool inserts_into(const Plan* plan, Index number) {
  if (!plan || !IsA(plan, ModifyTable)) return false;
  const auto* change = reinterpret_cast<const ModifyTable*>(plan);
  return change->operation == CMD_INSERT && (number == change->nominalRelation || number == change->exclRelRTI);
}

// An INSERT in a WITH clause is a subplan.
bool is_only_inserted_into(const PlannedStmt* statement, Index number) {
  for (int i = 0; i < list_length(statement->subplans); i++)
    if (inserts_into(static_cast<const Plan*>(list_nth(statement->subplans, i)), number)) return true;
  return inserts_into(statement->planTree, number);
}

// A view is in the range table beside the tables that it reads.
Oid first_table_read_by(const PlannedStmt* statement) {
  for (int i = 0; i < list_length(statement->rtable); i++) {
    const auto* entry = list_nth_node(RangeTblEntry, statement->rtable, i);
    if (entry->rtekind == RTE_RELATION && entry->relkind != RELKIND_VIEW && !is_only_inserted_into(statement, i + 1))
      return entry->relid;
  }
  return InvalidOid;
}

}  // namespace

void warn_of_stale_join(FunctionCallInfo fcinfo) {
  static bool has_warned = false;
  const EState* executor = reinterpret_cast<ReturnSetInfo*>(fcinfo->resultinfo)->econtext->ecxt_estate;
  if (has_warned || !executor || !executor->es_plannedstmt) return;
  const Oid table = first_table_read_by(executor->es_plannedstmt);
  if (!OidIsValid(table)) return;
  has_warned = true;
  ereport(WARNING, (errmsg("the statement of outbox.receive() also reads table \"%s\"", get_rel_name(table)),
                    errdetail("It sees the table as it was when the statement began, perhaps without the work of the "
                              "record before."),
                    errhint("Read the table in a later statement, in the transaction of your work.")));
}

}  // namespace outbox::consume
