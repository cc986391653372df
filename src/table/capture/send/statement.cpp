#include "table/capture/send/statement.hpp"

#include <algorithm>

namespace outbox::capture {

namespace {

ExecutorFinish_hook_type previous_finish = nullptr;

bool changes_many_rows(const QueryDesc& query) {
  constexpr uint64 many = 8;
  return query.estate->es_processed >= many && query.operation != CMD_SELECT;
}

// An UPDATE that moves a row to another partition deletes and inserts it.
int events_of(const QueryDesc& query) {
  const Plan* plan = query.plannedstmt->planTree;
  const bool only_inserts = query.operation == CMD_INSERT && IsA(plan, ModifyTable) &&
                            reinterpret_cast<const ModifyTable*>(plan)->onConflictAction != ONCONFLICT_UPDATE;
  if (only_inserts) return TRIGGER_TYPE_INSERT;
  if (query.operation == CMD_DELETE) return TRIGGER_TYPE_DELETE;
  if (query.operation == CMD_UPDATE && !query.estate->es_tuple_routing_result_relations) return TRIGGER_TYPE_UPDATE;
  return TRIGGER_TYPE_EVENT_MASK;
}

// A foreign key that cascades can fire any trigger of another table.
bool has_only_checks(const TriggerDesc* triggers, int events, Oid ours) {
  constexpr Oid checks[] = {F_RI_FKEY_CHECK_INS,    F_RI_FKEY_CHECK_UPD,    F_RI_FKEY_NOACTION_DEL,
                            F_RI_FKEY_NOACTION_UPD, F_RI_FKEY_RESTRICT_DEL, F_RI_FKEY_RESTRICT_UPD,
                            F_UNIQUE_KEY_RECHECK};
  if (!triggers) return true;
  return std::ranges::all_of(std::span(triggers->triggers, triggers->numtriggers), [&](const Trigger& trigger) {
    const bool fires = TRIGGER_FOR_AFTER(trigger.tgtype) && (trigger.tgtype & events) != 0;
    return !fires || trigger.tgfoid == ours || std::ranges::count(checks, trigger.tgfoid) > 0;
  });
}

bool may_batch(const QueryDesc& query, Oid ours) {
  if (!changes_many_rows(query) || query.plannedstmt->hasModifyingCTE) return false;
  for (List* tables : {query.estate->es_opened_result_relations, query.estate->es_tuple_routing_result_relations})
    for (int i = 0; i < list_length(tables); i++)
      if (!has_only_checks(list_nth_node(ResultRelInfo, tables, i)->ri_TrigDesc, events_of(query), ours)) return false;
  return true;
}

// A statement that runs within another one must not get the batch of that.
void finish_executor(QueryDesc* query) {
  const auto finish = [query] { (previous_finish ? previous_finish : standard_ExecutorFinish)(query); };
  if (changes_many_rows(*query) || Statement::innermost)
    Statement(query).run(finish);
  else
    finish();
}

}  // namespace

// COPY does not tell which other partitions it has written to.
enqueue::Batch* Statement::batch_for(Relation table, Oid ours) {
  if (!may_batch_)
    may_batch_ = query_ ? may_batch(*query_, ours)
                        : !table->rd_rel->relispartition && has_only_checks(table->trigdesc, TRIGGER_TYPE_INSERT, ours);
  return *may_batch_ ? &batch_ : nullptr;
}

void define_executor_hook() {
  previous_finish = ExecutorFinish_hook;
  ExecutorFinish_hook = finish_executor;
}

}  // namespace outbox::capture
