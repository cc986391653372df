#include "table/capture/define/triggers.hpp"

#include "base/citus/citus.hpp"
#include "base/pg/sql.hpp"
#include "table/capture/ddl/watch.hpp"
#include "table/capture/define/exclusions.hpp"
#include "table/capture/define/trigger_arguments.hpp"

namespace outbox::capture {

namespace {

const char* quoted_name(const Trigger* trigger) {
  return trigger ? quote_identifier(pstrdup(trigger->tgname)) : nullptr;
}

// Citus calls triggers on distributed tables unsafe, because they could write to other shards. Ours write only to their own node.
void run(const char* statement) {
  const int guc_level = NewGUCNestLevel();
  if (citus::is_present()) set_for_now("citus.enable_unsafe_triggers", "on");
  pg::sql(statement);
  AtEOXact_GUC(true, guc_level);
}

// ALWAYS: a change is a change, also with session_replication_role = replica.
void put_trigger(Oid table, const char* present, const char* usual, const char* events, const char* each,
                 const char* arguments = "") {
  const char* name = present ? present : usual;
  run(psprintf("CREATE %s TRIGGER %s %s ON %s FOR EACH %s EXECUTE FUNCTION outbox._capture(%s)",
               present ? "OR REPLACE" : "", name, events, name_of(table), each, arguments));
  run(psprintf("ALTER TABLE %s ENABLE ALWAYS TRIGGER %s", name_of(table), name));
}

bool sends(const Definition& definition, const FormData_pg_attribute& column) {
  return definition.publishes(column) || is_listed(definition.key, NameStr(column.attname));
}

// Null if the parent publishes no more than the partition.
const char* withheld_part(const Before& own, const Definition& parent, const char* condition) {
  for (int i = 0; i < own.columns->natts; i++) {
    const FormData_pg_attribute* column = TupleDescAttr(own.columns, i);
    if (sends(parent, *column) && !sends(own.definition, *column))
      return psprintf("column \"%s\"", NameStr(column->attname));
  }
  const bool has_same_condition = own.condition && condition && strcmp(own.condition, condition) == 0;
  return own.definition.has_condition && !has_same_condition ? "the rows outside its condition" : nullptr;
}

}  // namespace

TriggerNames::TriggerNames(const Triggers& triggers)
    : rows(quoted_name(triggers.rows)),
      condition(quoted_name(triggers.condition)),
      truncate(quoted_name(triggers.truncate)) {}

void put_row_trigger(const Definition& definition, const char* present) {
  StringInfo literals = makeStringInfo();
  List* arguments = to_arguments(definition);
  ListCell* cell;
  foreach (cell, arguments)
    appendStringInfo(literals, "%s%s", literals->len ? ", " : "", quote_literal_cstr(static_cast<char*>(lfirst(cell))));
  put_trigger(definition.table, present, row_trigger_name, "AFTER INSERT OR UPDATE OR DELETE", "ROW", literals->data);
}

// CREATE OR REPLACE TRIGGER would need a right on our function, and would enable a trigger that somebody has disabled.
void store_arguments(Relation table, const Definition& definition) {
  const Oid trigger = triggers_of(table, trigger_function()).rows->tgoid;
  Relation catalog = table_open(TriggerRelationId, RowExclusiveLock);
  HeapTuple tuple = get_catalog_object_by_oid(catalog, Anum_pg_trigger_oid, trigger);
  int columns[] = {Anum_pg_trigger_tgnargs, Anum_pg_trigger_tgargs};
  Datum values[] = {Int16GetDatum(list_length(to_arguments(definition))), to_bytes(definition)};
  bool nulls[lengthof(columns)] = {};
  CatalogTupleUpdate(
      catalog, &tuple->t_self,
      heap_modify_tuple_by_cols(tuple, RelationGetDescr(catalog), lengthof(columns), columns, values, nulls));
  table_close(catalog, RowExclusiveLock);
  CacheInvalidateRelcache(table);
}

void put_truncate_trigger(Oid table, const char* present) {
  put_trigger(table, present, "outbox_capture_truncate", "BEFORE TRUNCATE", "STATEMENT");
}

void put_condition_trigger(Oid table, const char* present, const char* condition) {
  put_trigger(table, present, "outbox_capture_condition", "AFTER INSERT",
              psprintf("ROW WHEN (CASE WHEN false THEN %s ELSE false END)", condition));
}

void drop_trigger(Oid table, const char* name) {
  if (name) run(psprintf("DROP TRIGGER %s ON %s", name, name_of(table)));
}

List* captured_members(Oid table, LOCKMODE mode) {
  List* members = find_all_inheritors(table, mode, nullptr);
  List* captured = NIL;
  ListCell* cell;
  foreach (cell, members) {
    if (!has_triggers(lfirst_oid(cell))) continue;
    Relation member = table_open(lfirst_oid(cell), mode);
    const Trigger* rows = triggers_of(member, trigger_function()).rows;
    if (rows && !rows->tgisclone) captured = lappend_oid(captured, lfirst_oid(cell));
    table_close(member, NoLock);
  }
  return captured;
}

void absorb_capture(Oid partition, const Definition& parent, const char* condition) {
  require_ownership(partition);
  Relation table = table_open(partition, AccessExclusiveLock);
  Before* own = note_capture(table, Reads::nothing);
  const TriggerNames names(triggers_of(table, trigger_function()));
  table_close(table, NoLock);
  if (!own) return;
  const char* name = name_of(partition);
  if (const char* withheld = withheld_part(*own, parent, condition))
    ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
                    errmsg("the capture of table %s withholds %s, which that of %s would publish", name, withheld,
                           name_of(parent.table)),
                    errdetail("All partitions of a captured table are captured alike."),
                    errhint("Capture %s with the same columns and condition. If everything may be published, run: "
                            "SELECT outbox.capture(%s, columns => '{}', exclude => '{}', condition => 'true');",
                            name_of(parent.table), quote_literal_cstr(name))));
  own->is_absorbed = true;
  keep_exclusions(partition);
  for (const char* trigger : {names.rows, names.condition, names.truncate}) drop_trigger(partition, trigger);
}

}  // namespace outbox::capture
