#include "table/capture/state.hpp"

#include "table/capture/define/trigger_arguments.hpp"

namespace outbox::capture {

namespace {

pg::Value subjects_of(Cause cause) {
  return {TEXTARRAYOID, text_array(cause.subject ? lappend(NIL, pstrdup(cause.subject)) : NIL), !cause.subject};
}

// A restore brings the triggers without any row of ours.
bool has_any_trigger() {
  ScanKeyData keys[2];
  ScanKeyInit(&keys[0], Anum_pg_depend_refclassid, BTEqualStrategyNumber, F_OIDEQ,
              ObjectIdGetDatum(ProcedureRelationId));
  ScanKeyInit(&keys[1], Anum_pg_depend_refobjid, BTEqualStrategyNumber, F_OIDEQ, ObjectIdGetDatum(trigger_function()));
  Relation catalog = table_open(DependRelationId, AccessShareLock);
  SysScanDesc scan = systable_beginscan(catalog, DependReferenceIndexId, true, nullptr, 2, keys);
  HeapTuple row = systable_getnext(scan);
  while (row && reinterpret_cast<Form_pg_depend>(GETSTRUCT(row))->classid != TriggerRelationId)
    row = systable_getnext(scan);
  const bool found = row != nullptr;
  systable_endscan(scan);
  table_close(catalog, AccessShareLock);
  return found;
}

}  // namespace

// SnapshotSelf also shows what was committed while the statement waited for its lock.
bool is_in_use() {
  for (const char* table : {"_captured", "_captured_schema", "_ended_capture", "_withheld_table"})
    if (pg::has_row(table, SnapshotSelf)) return true;
  return has_any_trigger();
}

void note_difference(const char* topic, const char* table_name, Cause cause) {
  call_state("SELECT outbox._note_difference($1, $2, $3, $4)", topic, table_name, cause.name, subjects_of(cause));
}

void note_difference(Oid table, Cause cause, bool warns) {
  call_state("SELECT outbox._differs($1, $2, $3, $4, $5)", pg::oid_value(table), cause.name, subjects_of(cause),
             pg::oid_value(cause.partition), warns);
}

void note_causes(Oid table, List* known, bool warns) {
  call_state("SELECT outbox._note_causes($1, $2, $3)", pg::oid_value(table), pg::Value(TEXTARRAYOID, text_array(known)),
             warns);
}

}  // namespace outbox::capture
