#include "table/capture/ddl/watch.hpp"

#include <new>

#include "base/citus/citus.hpp"
#include "base/pg/error.hpp"
#include "base/pg/sql_version.hpp"
#include "table/capture/define/condition.hpp"
#include "table/capture/define/trigger_arguments.hpp"
#include "table/capture/own_rows.hpp"
#include "table/capture/state.hpp"

namespace outbox::capture {

namespace {

Watch* current = nullptr;

// The workers of Citus are not asked.
bool leaf_has_rows(Relation leaf) { return citus::is_distributed(RelationGetRelid(leaf)) || has_own_rows(leaf); }

Before* noted(Oid table) {
  ListCell* cell;
  foreach (cell, current->captures)
    if (static_cast<Before*>(lfirst(cell))->definition.table == table) return static_cast<Before*>(lfirst(cell));
  return nullptr;
}

Before* note_anew(Relation table, const Definition& definition, Reads reads) {
  auto* before = new (palloc(sizeof(Before))) Before{definition};
  before->schema = get_namespace_name(get_rel_namespace(definition.table));
  before->relname = get_rel_name(definition.table);
  if (Node* condition = find_condition(table, definition, current->function))
    before->condition = condition_text(table, condition);
  if (reads == Reads::causes || reads == Reads::causes_and_shape)
    before->causes = strings_in(
        call_state("SELECT outbox._causes_of($1)", pg::oid_value(definition.table))[0].datum(1, TEXTARRAYOID));
  current->captures = lappend(current->captures, before);
  return before;
}

void note_columns(Relation table, Before& before, Reads reads) {
  if (reads == Reads::shape || reads == Reads::causes_and_shape)
    before.shape = shape_of(before.definition.table, before.condition);
  before.columns = CreateTupleDescCopy(RelationGetDescr(table));
  if (Node* condition = find_condition(table, before.definition, current->function))
    pull_varattnos(condition, PRS2_NEW_VARNO, &before.condition_columns);
}

// The statement takes that lock next, or has it.
void note_leaving(Oid table, bool is_truncated) {
  Relation leaf = table_open(table, AccessExclusiveLock);
  const Before* before = note_capture(leaf, is_truncated ? Reads::causes : Reads::nothing);
  if (before && leaf->rd_rel->relkind == RELKIND_RELATION && leaf_has_rows(leaf))
    current->leaving = lappend(current->leaving, new (palloc(sizeof(Leaving))) Leaving{before->definition.table, table,
                                                                                       name_of(table), is_truncated});
  table_close(leaf, NoLock);
}

void note_table(Oid oid) {
  if (!has_triggers(oid)) return;
  Relation table = relation_open(oid, AccessShareLock);
  (void)note_capture(table, Reads::nothing);
  relation_close(table, NoLock);
}

void note_dropped_trigger(Oid trigger) {
  Relation catalog = table_open(TriggerRelationId, AccessShareLock);
  HeapTuple tuple = get_catalog_object_by_oid(catalog, Anum_pg_trigger_oid, trigger);
  table_close(catalog, AccessShareLock);
  const auto* form = tuple ? reinterpret_cast<Form_pg_trigger>(GETSTRUCT(tuple)) : nullptr;
  if (!form || form->tgfoid != current->function) return;
  if (form->tgnargs > 0) return note_leaving(form->tgrelid, false);
  LockRelationOid(form->tgrelid, AccessExclusiveLock);
  note_table(form->tgrelid);
}

// The server calls the hook before it has checked the right, and twice for a table that is named. PostgreSQL gives partitions the row
// triggers of their table, but not the one for TRUNCATE.
void note_truncated(Oid table) {
  if (list_member_oid(current->truncated, table) || !has_triggers(table)) return;
  current->truncated = lappend_oid(current->truncated, table);
  if (!get_rel_relispartition(table)) return;
  // The right is needed only for the table that is named.
  bool may = pg_class_aclcheck(table, GetUserId(), ACL_TRUNCATE) == ACLCHECK_OK;
  List* ancestors = get_partition_ancestors(table);
  for (int i = 0; i < list_length(ancestors); i++)
    may = may || list_member_oid(current->truncated, list_nth_oid(ancestors, i));
  if (may) note_leaving(table, true);
}

}  // namespace

// DETACH PARTITION CONCURRENTLY commits on its way, so the memory is no transaction's.
Watch* open_watch(Watch::Of of, Oid function) {
  if (current) return nullptr;
  MemoryContext memory = AllocSetContextCreate(TopMemoryContext, "outbox watch", ALLOCSET_SMALL_SIZES);
  return current = new (MemoryContextAlloc(memory, sizeof(Watch))) Watch{memory, function, of};
}

void close_watch(Watch* watch) {
  current = nullptr;
  MemoryContextDelete(watch->memory);
}

Before* note_capture(Relation table, Reads reads) {
  // The coordinator of Citus reviews a statement, and the nodes only repeat it.
  if (!current || citus::is_internal_session() || is_shard(table, current->function)) return nullptr;
  MemoryContext memory = MemoryContextSwitchTo(current->memory);
  Before* before = nullptr;
  if (const std::optional<Definition> definition = definition_of(table, current->function)) {
    pg::refuse_too_old_sql();
    before = noted(definition->table);
    if (!before) before = note_anew(table, *definition, reads);
    if (!before->columns && definition->table == RelationGetRelid(table)) note_columns(table, *before, reads);
  }
  MemoryContextSwitchTo(memory);
  return before;
}

// Above READ COMMITTED, the transaction's snapshot may show the columns from before somebody else's migration.
const char* shape_of(Oid table, const char* condition) {
  return pg::as_owner([=] {
    const char* query = "SELECT outbox._shape_with($1, $2)";
    return pg::sql(GetLatestSnapshot(), query, pg::oid_value(table), condition)[0].text(1);
  });
}

void note_access(ObjectAccessType access, Oid catalog, Oid object, int column) {
  if (!current || (access != OAT_DROP && access != OAT_TRUNCATE)) return;
  MemoryContext memory = MemoryContextSwitchTo(current->memory);
  if (access == OAT_TRUNCATE)
    note_truncated(object);
  else if (catalog == TriggerRelationId)
    note_dropped_trigger(object);
  else if (catalog == RelationRelationId && column > 0)
    note_table(object);
  else if (catalog == RelationRelationId)
    note_table(IndexGetRelation(object, true));
  MemoryContextSwitchTo(memory);
}

bool has_rows(Relation table) {
  List* leaves = leaves_of(table, AccessShareLock);
  bool found = false;
  for (int i = 0; !found && i < list_length(leaves); i++) {
    Relation leaf = table_open(list_nth_oid(leaves, i), NoLock);
    found = leaf_has_rows(leaf);
    table_close(leaf, NoLock);
  }
  return found;
}

namespace {

Datum has_rows_sql(PG_FUNCTION_ARGS) {
  if (!ConditionalLockRelationOid(PG_GETARG_OID(0), AccessShareLock)) PG_RETURN_BOOL(true);
  Relation table = try_table_open(PG_GETARG_OID(0), NoLock);
  const bool found = table && (!try_lock_leaves(table, AccessShareLock) || has_rows(table));
  if (table) table_close(table, NoLock);
  PG_RETURN_BOOL(found);
}

}  // namespace
}  // namespace outbox::capture

OUTBOX_SERVER_FUNCTION(outbox_has_rows, outbox::capture::has_rows_sql);
