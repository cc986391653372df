#include "table/capture/define/exclusions.hpp"

#include "base/pg/lookup.hpp"
#include "base/pg/sql_version.hpp"
#include "table/capture/ddl/watch.hpp"
#include "table/capture/define/trigger_arguments.hpp"
#include "table/capture/define/triggers.hpp"
#include "table/capture/derive/derived.hpp"
#include "table/capture/state.hpp"

namespace outbox::capture {

namespace {

// Maintenance detaches the tables of the log under locks that enqueuers wait for.
bool may_have_been_captured(Oid table) {
  if (get_rel_persistence(table) == RELPERSISTENCE_TEMP || get_rel_namespace(table) == pg::schema_oid()) return false;
  // With SQL that is too old the statement fails, which is worth it only where exclusions could be lost.
  return pg::is_sql_too_old() ? pg::has_row("_ended_capture", SnapshotSelf) : is_in_use();
}

pg::Value list_value(List* names) { return {TEXTARRAYOID, text_array(names)}; }

pg::Value all_exclusions(const Definition& definition) {
  return list_value(list_concat_copy(definition.exclude, definition.renamed));
}

List* merged(List* names, List* further) {
  names = list_copy(names);
  ListCell* cell;
  foreach (cell, further)
    if (!is_listed(names, static_cast<char*>(lfirst(cell)))) names = lappend(names, lfirst(cell));
  return names;
}

// The arguments of `sql` are those of outbox._revealing_columns().
pg::Result ask_of_generated(const char* sql, Oid table, const Definition& definition) {
  const pg::Value columns(TEXTARRAYOID, text_array(definition.columns), definition.columns == NIL);
  return call_state(sql, pg::oid_value(table), columns, list_value(definition.key), all_exclusions(definition));
}

// A column that was published before the statement, as by a capture of 0.4, stays published. So does one of the key.
// Both are problems of the capture.
List* newly_revealing(Oid table, const Definition& definition, List* changed) {
  constexpr const char* sql = "SELECT name, is_key, is_of_partition FROM outbox._revealing_columns($1, $2, $3, $4)";
  List* names = NIL;
  for (const pg::Row& row : ask_of_generated(sql, table, definition))
    if (!row.boolean(2) && (row.boolean(3) || is_listed(changed, row.text(1)))) names = lappend(names, row.text(1));
  return names;
}

// A list of columns may end later, so only the columns that it names need no judgement.
List* listed_by_schema(const Definition& definition, List* added) {
  if (!added) return NIL;
  const pg::Result listed =
      call_state("SELECT outbox._withhold_new_columns($1, $2, $3, $4)", pg::oid_value(definition.table),
                 list_value(added), list_value(merged(definition.key, definition.columns)), all_exclusions(definition));
  return strings_in(listed[0].datum(1, TEXTARRAYOID));
}

// Each partition has a copy of the row trigger. The lock keeps other statements from changing the triggers.
void store_in_partitions(Oid root, const Definition& definition) {
  List* members = get_rel_relkind(root) == RELKIND_PARTITIONED_TABLE
                      ? find_all_inheritors(root, ShareUpdateExclusiveLock, nullptr)
                      : lappend_oid(NIL, root);
  ListCell* cell;
  foreach (cell, members) {
    Relation member = relation_open(lfirst_oid(cell), ShareUpdateExclusiveLock);
    if (lfirst_oid(cell) == root) (void)note_capture(member, Reads::causes_and_shape);
    if (triggers_of(member, trigger_function()).rows) store_arguments(member, definition);
    relation_close(member, NoLock);
  }
  CommandCounterIncrement();
}

}  // namespace

void inherit_exclusions(Definition& definition, bool has_list) {
  const pg::Value table = pg::oid_value(definition.table);
  if (!has_list) call_state("SELECT outbox._require_excluded_columns($1)", table);
  const pg::Row earlier = call_state("SELECT * FROM outbox._exclusions_of($1)", table)[0];
  definition.exclude = merged(definition.exclude, strings_in(earlier.datum(1, TEXTARRAYOID)));
  definition.renamed = merged(definition.renamed, strings_in(earlier.datum(2, TEXTARRAYOID)));
}

List* kept_exclusions(const Definition& definition, List* named) {
  if (!definition.exclude || !named) return list_copy(definition.exclude);
  const pg::Result kept = call_state("SELECT outbox._kept_exclusions($1, $2, $3)", pg::oid_value(definition.table),
                                     list_value(definition.exclude), list_value(named));
  return strings_in(kept[0].datum(1, TEXTARRAYOID));
}

List* listed_patterns(Oid table) {
  return strings_in(call_state("SELECT outbox._listed_patterns($1)", pg::oid_value(table))[0].datum(1, TEXTARRAYOID));
}

void admit_named_columns(Definition& definition) {
  if (!definition.renamed) return;
  const pg::Result kept = call_state("SELECT outbox._unless_named($1, $2, $3)", pg::oid_value(definition.table),
                                     list_value(definition.renamed), list_value(definition.columns));
  definition.renamed = strings_in(kept[0].datum(1, TEXTARRAYOID));
}

List* exclude_generated(Definition& definition) {
  if (!definition.exclude) return NIL;
  constexpr const char* sql = "SELECT outbox._generated_to_exclude($1, $2, $3, $4)";
  List* names = strings_in(ask_of_generated(sql, definition.table, definition)[0].datum(1, TEXTARRAYOID));
  definition.renamed = merged(definition.renamed, names);
  return names;
}

void tell_of_generated(const Definition& definition, List* names) {
  if (names)
    call_state("SELECT outbox._tell_of_generated($1, $2, $3)", pg::oid_value(definition.table), list_value(names),
               all_exclusions(definition));
}

void allow_columns(const Definition& definition, const std::optional<Definition>& earlier) {
  const pg::Value replaced(TEXTARRAYOID, text_array(earlier ? earlier->exclude : NIL), definition.exclude == NIL);
  call_state("SELECT outbox._allow_columns($1, $2)", pg::oid_value(definition.table), replaced);
}

void allow_table(const Definition& definition) {
  call_state("SELECT outbox._allow_table($1, $2)", pg::oid_value(definition.table), definition.topic);
}

void keep_exclusions(Oid table, const char* schema, const char* name) {
  if (!may_have_been_captured(table)) return;
  call_state("SELECT outbox._pass_exclusions($1, $2, $3)", pg::oid_value(table),
             schema ? schema : get_namespace_name(get_rel_namespace(table)), name ? name : get_rel_name(table));
}

void follow_kept_exclusions(Oid table, const RenameStmt& rename) {
  if (may_have_been_captured(table))
    call_state("SELECT outbox._follow_excluded($1, $2, $3)", pg::oid_value(table), rename.subname, rename.newname);
}

void refuse_secret_partition(Oid partition, Relation parent, const Definition& definition) {
  List* published = merged(strings_in(published_names(RelationGetDescr(parent), definition)), definition.key);
  call_state("SELECT outbox._refuse_attach($1, $2, $3)", pg::oid_value(partition), pg::oid_value(definition.table),
             list_value(published));
}

// Citus repeats a statement for each shard, so a shard changes only its own trigger.
void follow_generated(Relation table, List* changed) {
  std::optional<Definition> definition = definition_of(table, trigger_function());
  if (!definition) return;
  const bool is_of_citus = is_shard(table, trigger_function());
  const Oid root = is_of_citus ? RelationGetRelid(table) : definition->table;
  List* listed = listed_by_schema(*definition, changed);
  definition->exclude = merged(definition->exclude, listed);
  List* names = definition->exclude ? newly_revealing(root, *definition, changed) : NIL;
  if (!listed && !names) return;
  definition->renamed = merged(definition->renamed, names);
  store_in_partitions(root, *definition);
  if (!is_of_citus) tell_of_generated(*definition, names);
}

}  // namespace outbox::capture
