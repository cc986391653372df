// outbox._capture(): gets the changes of a captured table, and decides what is sent for which key. Server code.
//
// Between transactions the row's lock gives the order. Within one, AFTER triggers do not always fire in the order of the changes: where
// another trigger changes the row again, the triggers of its statement fire first. Such a change is *overtaken*, and its message gets
// the row as it is now, so that an older state never follows a newer one.
#include <new>

#include "base/citus/citus.hpp"
#include "base/pg/error.hpp"
#include "table/capture/define/condition.hpp"
#include "table/capture/own_rows.hpp"
#include "table/capture/send/copies.hpp"
#include "table/capture/send/key_index.hpp"
#include "table/capture/send/send.hpp"
#include "table/capture/send/statement.hpp"
#include "table/capture/state.hpp"

namespace outbox::capture {

namespace {

// Whether a later command of this transaction has been here already, for whichever row.
bool may_be_overtaken() {
  static LocalTransactionId transaction = InvalidLocalTransactionId;
  static CommandId latest = FirstCommandId;
  const CommandId command = ActiveSnapshotSet() ? GetActiveSnapshot()->curcid : GetCurrentCommandId(false);
  if (transaction == pg::local_transaction_id() && command < latest) return true;
  transaction = pg::local_transaction_id();
  latest = command;
  return false;
}

Operation operation_of(TupleTableSlot* before, TupleTableSlot* after) {
  return !after ? Operation::remove : before ? Operation::update : Operation::insert;
}

struct Change {
  Table& table;
  Relation relation;
  bool overtaken;

  void send_all(TupleTableSlot* before, TupleTableSlot* after) const {
    if (before && !table.includes(before)) before = nullptr;
    if (after && !table.includes(after)) after = nullptr;
    if (before && after && !table.have_same_key(before, after)) {
      send_for_key(before, nullptr);
      send_for_key(nullptr, after);
    } else if (before && after) {
      const bool has_all_columns = !table.definition().columns && !table.definition().exclude;
      if (has_all_columns || !table.have_same_columns(before, after)) send_for_key(before, after);
    } else if (before || after) {
      send_for_key(before, after);
    }
  }

  void send_for_key(TupleTableSlot* before, TupleTableSlot* after) const {
    const Oid index_oid = overtaken ? unique_index_on(relation, table.definition().key) : InvalidOid;
    if (!OidIsValid(index_oid)) return (void)send(table, operation_of(before, after), before, after);
    TupleTableSlot* with_key = after ? after : before;
    TupleTableSlot* now = table_slot_create(relation, nullptr);
    KeyIndex index(relation, index_oid);
    if (index.find(index.values_of(with_key), SnapshotSelf, now) && table.have_same_key(now, with_key) &&
        table.includes(now))
      send(table, operation_of(before, now), before, now);
    else
      send(table, Operation::remove, with_key, nullptr);
    index.close();
    ExecDropSingleTupleTableSlot(now);
  }
};

// No hook sees a captured table become a reference table. That gives it new shards, so a session asks once for each.
void note_if_replicated(Oid shard, const Definition& definition) {
  static Oid asked[251];
  if (std::exchange(asked[shard % lengthof(asked)], shard) != shard && citus::is_replicated(definition.table))
    note_difference(definition.topic, name_of(definition.table), {"shards_replicated"});
}

// Null if nothing is sent. A capture that is not complete has a problem, and writes do not fail for it.
Table* table_to_send(Relation relation, Oid function) {
  const std::optional<Definition> definition = definition_of(relation, function);
  if (!definition || !is_complete(relation, *definition, function) || is_published_by_original(*definition))
    return nullptr;
  if (is_shard(relation, function)) {
    // Citus moves a shard by logical replication, and the node that it leaves has published these changes.
    if (IsLogicalWorker()) return nullptr;
    note_if_replicated(RelationGetRelid(relation), *definition);
  }
  return new (palloc(sizeof(Table))) Table(relation, *definition, function);
}

void capture_row(FmgrInfo* function, const TriggerData& trigger) {
  if (!function->fn_extra) {
    MemoryContext before = MemoryContextSwitchTo(function->fn_mcxt);
    Table* table = table_to_send(trigger.tg_relation, function->fn_oid);
    if (table && Statement::innermost)
      table->batch = Statement::innermost->batch_for(trigger.tg_relation, function->fn_oid);
    function->fn_extra = new (palloc(sizeof(void*))) Table*(table);
    MemoryContextSwitchTo(before);
  }
  Table* table = *static_cast<Table**>(function->fn_extra);
  if (!table) return;
  const Change change{*table, trigger.tg_relation, may_be_overtaken()};
  change.table.as_owner([&] {
    if (TRIGGER_FIRED_BY_INSERT(trigger.tg_event))
      change.send_all(nullptr, trigger.tg_trigslot);
    else
      change.send_all(trigger.tg_trigslot, TRIGGER_FIRED_BY_UPDATE(trigger.tg_event) ? trigger.tg_newslot : nullptr);
  });
}

// TRUNCATE also removes rows that the transaction's snapshot does not show.
void send_removal_of_all(Relation relation, Oid function) {
  Table* captured = table_to_send(relation, function);
  if (!captured) return;
  Table& table = *captured;
  MemoryContext of_row = make_row_context();
  Snapshot snapshot = RegisterSnapshot(GetLatestSnapshot());
  TableScanDesc scan = pg::begin_table_scan(relation, snapshot);
  TupleTableSlot* row = table_slot_create(relation, nullptr);
  table.send_many([&] {
    while (table_scan_getnextslot(scan, ForwardScanDirection, row)) {
      CHECK_FOR_INTERRUPTS();
      MemoryContext before = MemoryContextSwitchTo(of_row);
      if (table.includes(row)) send(table, Operation::remove, row, nullptr);
      MemoryContextSwitchTo(before);
      MemoryContextReset(of_row);
    }
  });
  ExecDropSingleTupleTableSlot(row);
  table_endscan(scan);
  UnregisterSnapshot(snapshot);
  MemoryContextDelete(of_row);
}

// A hypertable has rows of its own only while create_hypertable() moves them. Any other TRUNCATE is the application's.
void refuse_conversion(Relation relation) {
  if (OidIsValid(get_extension_oid("timescaledb", true)) && relation->rd_rel->relkind == RELKIND_RELATION &&
      has_own_rows(relation))
    call_state("SELECT outbox._refuse_hypertable($1)", pg::oid_value(RelationGetRelid(relation)));
}

// Events have no key that a delete could take from another table.
bool is_held_back(Relation relation, Oid function) {
  const std::optional<Definition> definition = definition_of(relation, function);
  if (!definition || !definition->key) return false;
  constexpr const char* sql = "SELECT outbox._holds_back_truncate($1, $2)";
  return call_state(sql, pg::oid_value(definition->table), definition->topic)[0].boolean(1);
}

void capture_truncate(Relation relation, Oid function) {
  (void)may_be_overtaken();
  // Citus gives shards no trigger for TRUNCATE. Without propagation it removes only the copies from before the table was distributed.
  if (citus::is_distributed(RelationGetRelid(relation)) &&
      (SessionReplicationRole == SESSION_REPLICATION_ROLE_REPLICA ||
       strcmp(GetConfigOption("citus.enable_ddl_propagation", false, false), "off") == 0))
    return;
  citus::refuse_distributed(RelationGetRelid(relation), "TRUNCATE of a captured table",
                            "Use DELETE, which publishes a delete for each row, or call outbox.uncapture() first.");
  refuse_conversion(relation);
  if (is_held_back(relation, function)) return;
  List* leaves = leaves_of(relation, AccessShareLock);
  ListCell* cell;
  foreach (cell, leaves) {
    Relation leaf = table_open(lfirst_oid(cell), NoLock);
    send_removal_of_all(leaf, function);
    table_close(leaf, NoLock);
  }
}

Datum capture_change(PG_FUNCTION_ARGS) {
  const auto* trigger = CALLED_AS_TRIGGER(fcinfo) ? reinterpret_cast<TriggerData*>(fcinfo->context) : nullptr;
  if (trigger && TRIGGER_FIRED_BY_TRUNCATE(trigger->tg_event) && TRIGGER_FIRED_BEFORE(trigger->tg_event))
    capture_truncate(trigger->tg_relation, fcinfo->flinfo->fn_oid);
  else if (trigger && TRIGGER_FIRED_FOR_ROW(trigger->tg_event) && TRIGGER_FIRED_AFTER(trigger->tg_event))
    capture_row(fcinfo->flinfo, *trigger);
  else
    ereport(ERROR, (errcode(ERRCODE_E_R_I_E_TRIGGER_PROTOCOL_VIOLATED),
                    errmsg("outbox._capture() is only for the triggers that outbox.capture() makes")));
  return PointerGetDatum(HeapTuple{});
}

}  // namespace
}  // namespace outbox::capture

OUTBOX_SERVER_FUNCTION(outbox_capture_change, outbox::capture::capture_change);
