#include "table/capture/ddl/utility_hook.hpp"

#include "base/citus/citus.hpp"
#include "base/pg/sql_version.hpp"
#include "table/capture/define/exclusions.hpp"
#include "table/capture/define/trigger_arguments.hpp"
#include "table/capture/define/triggers.hpp"
#include "table/capture/state.hpp"

#include <algorithm>

namespace outbox::capture {

namespace {

// The table is locked before it is noted, as the statement would lock it next, so it cannot change in between. Other tables are left alone.
Oid lock_if_captured(const RangeVar* name, LOCKMODE mode, bool with_descendants) {
  const Oid seen = name ? RangeVarGetRelid(name, NoLock, true) : InvalidOid;
  if (!OidIsValid(seen) || !pg::owns_relation(seen, GetUserId())) return InvalidOid;
  if (!has_triggers(seen) && !(with_descendants && has_subclass(seen))) return InvalidOid;
  return RangeVarGetRelidExtended(name, mode, RVR_MISSING_OK, RangeVarCallbackOwnsRelation, nullptr);
}

// `visit(table)` for the table, and for its descendants if the statement recurses. With NoLock the statement has locked them.
template <class F>
void for_tables(Oid oid, bool with_descendants, LOCKMODE mode, F visit) {
  List* tables = with_descendants ? find_all_inheritors(oid, mode, nullptr) : lappend_oid(NIL, oid);
  ListCell* cell;
  foreach (cell, tables) {
    if (!has_triggers(lfirst_oid(cell))) continue;
    Relation table = relation_open(lfirst_oid(cell), NoLock);
    visit(table);
    relation_close(table, NoLock);
  }
}

// A change of columns reaches children and partitions, which may be captured by themselves.
template <class F>
void note_named(const RangeVar* name, LOCKMODE mode, bool changes_columns, F with_before) {
  const Oid oid = lock_if_captured(name, mode, changes_columns);
  if (!OidIsValid(oid)) return;
  for_tables(oid, changes_columns && name->inh, mode, [&](Relation table) {
    Before* before = note_capture(table, Reads::causes_and_shape);
    if (!before) return;
    // The next version of a derived schema may end a cause that no hook has seen, and a difference must outlast it.
    if (changes_columns && before->causes && before->definition.format == Format::avro)
      note_causes(before->definition.table);
    with_before(table, *before);
  });
}

void note_named(const RangeVar* name, LOCKMODE mode, bool changes_columns = false) {
  note_named(name, mode, changes_columns, [](Relation, Before&) {});
}

bool changes_columns(const AlterTableCmd* command) {
  const AlterTableType type = command->subtype;
  return type == AT_AddColumn || type == AT_DropColumn || type == AT_AlterColumnType || type == AT_DropNotNull ||
         pg::sets_expression(command);
}

// ENABLE ALWAYS is not among them: it breaks nothing, and a restore runs it while the other triggers are still missing.
bool may_break_capture(const AlterTableCmd* command) {
  constexpr AlterTableType types[] = {AT_DropConstraint,    AT_AttachPartition, AT_EnableTrig,
                                      AT_EnableReplicaTrig, AT_EnableTrigAll,   AT_EnableTrigUser,
                                      AT_DisableTrig,       AT_DisableTrigAll,  AT_DisableTrigUser};
  return changes_columns(command) || std::ranges::count(types, command->subtype) > 0;
}

bool any_command(const AlterTableStmt& alter, bool (*is)(const AlterTableCmd*)) {
  for (int i = 0; i < list_length(alter.cmds); i++)
    if (is(list_nth_node(AlterTableCmd, alter.cmds, i))) return true;
  return false;
}

// PostgreSQL refuses to drop or retype a column that the WHEN clause of a trigger uses.
bool is_held_by_condition(const AlterTableStmt& alter, const Before& before) {
  for (int i = 0; before.columns && i < list_length(alter.cmds); i++) {
    const AlterTableCmd* command = list_nth_node(AlterTableCmd, alter.cmds, i);
    if (command->subtype != AT_AlterColumnType && command->subtype != AT_DropColumn) continue;
    const int number = SPI_fnumber(before.columns, command->name);
    if (number > 0 && bms_is_member(number - FirstLowInvalidHeapAttributeNumber, before.condition_columns)) return true;
  }
  return false;
}

// The trigger is made again with the rights of the current role. Without them the table would stop publishing.
void require_right_on_trigger(Relation table) {
  if (pg::may_execute(trigger_function(), GetUserId())) return;
  const char* role = quote_identifier(GetUserNameFromId(GetUserId(), false));
  ereport(ERROR, (errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
                  errmsg("only a producer can change a column that the condition of captured table %s uses",
                         name_of(RelationGetRelid(table))),
                  errdetail("The trigger that keeps the condition has to be made again."),
                  errhint("Run: SELECT outbox.grant_producer(%s);", quote_literal_cstr(role))));
}

// InvalidOid if the current role owns no such table, since then the statement fails or does nothing.
Oid own_table(const RangeVar* name) {
  const Oid table = RangeVarGetRelid(name, NoLock, true);
  return OidIsValid(table) && pg::owns_relation(table, GetUserId()) ? table : InvalidOid;
}

// ATTACH PARTITION and DETACH PARTITION are the only commands of their statements.
Oid partition_in(const AlterTableStmt& alter, AlterTableType type) {
  const AlterTableCmd* command = linitial_node(AlterTableCmd, alter.cmds);
  return command->subtype == type ? own_table(castNode(PartitionCmd, command->def)->name) : InvalidOid;
}

// The statement takes the same locks next.
void before_attach(Oid attached, Relation parent, const Before& before) {
  LockRelationOid(attached, AccessExclusiveLock);
  refuse_secret_partition(attached, parent, before.definition);
  List* captured = captured_members(attached, AccessExclusiveLock);
  for (int i = 0; i < list_length(captured); i++)
    absorb_capture(list_nth_oid(captured, i), before.definition, before.condition);
}

void before_alter(const AlterTableStmt& alter) {
  if (alter.objtype != OBJECT_TABLE) return;
  if (const Oid detached = partition_in(alter, AT_DetachPartition); OidIsValid(detached)) keep_exclusions(detached);
  if (!any_command(alter, may_break_capture)) return;
  note_named(alter.relation, AlterTableGetLockLevel(alter.cmds), any_command(alter, changes_columns),
             [&alter](Relation table, Before& before) {
               if (const Oid attached = partition_in(alter, AT_AttachPartition); OidIsValid(attached))
                 before_attach(attached, table, before);
               if (before.lost_condition || !is_held_by_condition(alter, before)) return;
               require_right_on_trigger(table);
               before.lost_condition = true;
               drop_trigger(RelationGetRelid(table), TriggerNames(triggers_of(table, trigger_function())).condition);
             });
}

// Only the owner of a table attaches our trigger, since its condition runs as that role. Whoever has the right TRIGGER can replace it.
void before_create_trigger(const CreateTrigStmt& create) {
  const Oid table = RangeVarGetRelid(create.relation, NoLock, true);
  if (!OidIsValid(table)) return;
  if (LookupFuncName(create.funcname, 0, nullptr, true) == trigger_function()) {
    require_ownership(table);
    // Arguments that cannot be read would fail every write, and outbox.captures.
    List* arguments = NIL;
    for (int i = 0; i < list_length(create.args); i++) arguments = lappend(arguments, strVal(list_nth(create.args, i)));
    const Definition definition = from_arguments(table, arguments);
    if (const int64 shard = citus::shard_number(create.trigname); shard != 0 && definition.key)
      call_state("SELECT outbox._note_new_shard($1, $2, $3)", pg::oid_value(table), shard, definition.topic);
  }
  if (!create.replace || !has_triggers(table) || pg_class_aclcheck(table, GetUserId(), ACL_TRIGGER) != ACLCHECK_OK)
    return;
  if (Relation opened = try_relation_open(table, ShareRowExclusiveLock)) {
    (void)note_capture(opened, Reads::causes_and_shape);
    relation_close(opened, NoLock);
  }
}

bool has_row_trigger(Oid table) {
  if (!has_triggers(table)) return false;
  Relation opened = relation_open(table, NoLock);
  const bool has = triggers_of(opened, trigger_function()).rows != nullptr;
  relation_close(opened, NoLock);
  return has;
}

// The exclusions of a table without a row trigger are kept under its name. Null stands for a part that stays.
void before_new_name(const RangeVar* old_name, const char* schema, const char* name) {
  note_named(old_name, AccessExclusiveLock);
  if (const Oid table = own_table(old_name); OidIsValid(table) && !has_row_trigger(table))
    keep_exclusions(table, schema, name);
}

// The old name of an excluded column stays excluded, for a column that takes its place.
void follow_column(Relation table, const RenameStmt& rename) {
  std::optional<Definition> definition = definition_of(table, trigger_function());
  if (!definition) return;
  const bool is_excluded = definition->excludes(rename.subname);
  bool is_named = is_excluded;
  if (is_excluded && !is_listed(definition->renamed, rename.newname))
    definition->renamed = lappend(definition->renamed, rename.newname);
  for (List* names : {definition->key, definition->columns}) {
    ListCell* cell;
    foreach (cell, names) {
      auto* name = static_cast<char*>(lfirst(cell));
      // An excluded column must not become the key by taking the name of a dropped one.
      if (names == definition->key && is_excluded && strcmp(name, rename.newname) == 0)
        lfirst(cell) = psprintf("%s (dropped)", name);
      if (strcmp(name, rename.subname) != 0) continue;
      lfirst(cell) = rename.newname;
      is_named = true;
    }
  }
  if (is_named) store_arguments(table, *definition);
}

void follow_columns_of(Oid root, bool with_descendants, const RenameStmt& rename) {
  List* tables = with_descendants ? find_all_inheritors(root, NoLock, nullptr) : lappend_oid(NIL, root);
  ListCell* cell;
  foreach (cell, tables) {
    if (has_row_trigger(lfirst_oid(cell)))
      for_tables(lfirst_oid(cell), false, NoLock, [&rename](Relation table) { follow_column(table, rename); });
    else
      follow_kept_exclusions(lfirst_oid(cell), rename);
  }
}

// ALTER TYPE renames a column, too: of the tables that are made OF the type.
void follow_rename(const RenameStmt& rename) {
  const Oid oid = RangeVarGetRelid(rename.relation, NoLock, true);
  if (!OidIsValid(oid)) return;
  if (get_rel_relkind(oid) != RELKIND_COMPOSITE_TYPE) return follow_columns_of(oid, rename.relation->inh, rename);
  const pg::Result typed = call_state("SELECT oid FROM pg_catalog.pg_class WHERE reloftype OPERATOR(pg_catalog.=) $1",
                                      pg::oid_value(get_rel_type_id(oid)));
  for (uint64 i = 0; i < typed.count; i++) follow_columns_of(typed[i].oid(1), true, rename);
}

// The columns that the statement adds, or whose expression it sets.
List* with_new_expression(const AlterTableStmt& alter) {
  List* names = NIL;
  for (int i = 0; i < list_length(alter.cmds); i++) {
    const AlterTableCmd* command = list_nth_node(AlterTableCmd, alter.cmds, i);
    if (command->subtype == AT_AddColumn) names = lappend(names, castNode(ColumnDef, command->def)->colname);
    if (pg::sets_expression(command)) names = lappend(names, command->name);
  }
  return names;
}

// The partitions of a captured table follow together with it. Other descendants may have captures of their own.
void follow_expressions(const RangeVar* name, List* changed) {
  const Oid oid = RangeVarGetRelid(name, NoLock, true);
  if (!OidIsValid(oid)) return;
  for_tables(oid, name->inh && changed, NoLock, [=](Relation table) {
    const Trigger* rows = triggers_of(table, trigger_function()).rows;
    if (rows && (!rows->tgisclone || RelationGetRelid(table) == oid)) follow_generated(table, changed);
  });
}

// A table that has got a name may have taken it from a captured one, as in a swap. That one is not locked for this.
// While the SQL is too old, no captured table can give up its name.
void follow_name(const char* schema, const char* name) {
  const Oid table = schema ? get_relname_relid(name, get_namespace_oid(schema, true)) : RelnameGetRelid(name);
  if (OidIsValid(table) && get_rel_persistence(table) != RELPERSISTENCE_TEMP && !pg::is_sql_too_old() && is_in_use())
    call_state("SELECT outbox._name_differs($1)", pg::oid_value(table));
}

void follow_schema(const RenameStmt& rename) {
  if (is_in_use()) call_state("SELECT outbox._names_differ($1, $2)", rename.newname, rename.subname);
}

void follow_type(Oid type) {
  if (OidIsValid(type) && is_in_use()) call_state("SELECT outbox._type_differs($1)", pg::oid_value(type));
}

void follow_composite(const RangeVar* name) { follow_type(get_rel_type_id(RangeVarGetRelid(name, NoLock, true))); }

void follow_defaults(const AlterTableStmt& alter) {
  for (int i = 0; i < list_length(alter.cmds); i++) {
    const AlterTableCmd* command = list_nth_node(AlterTableCmd, alter.cmds, i);
    if (command->subtype != AT_ColumnDefault || !command->def) continue;
    if (const Oid table = own_table(alter.relation); OidIsValid(table) && has_row_trigger(table))
      call_state("SELECT outbox._after_new_default($1, $2)", pg::oid_value(table), command->name);
  }
}

void after_alter(const AlterTableStmt& alter) {
  if (alter.objtype == OBJECT_TYPE) follow_composite(alter.relation);
  if (alter.objtype != OBJECT_TABLE) return;
  follow_defaults(alter);
  List* changed = with_new_expression(alter);
  if (changed || OidIsValid(partition_in(alter, AT_AttachPartition))) follow_expressions(alter.relation, changed);
}

}  // namespace

Oid function_if_watched(Node* statement) {
  constexpr NodeTag tags[] = {T_AlterTableStmt,    T_RenameStmt,   T_AlterObjectSchemaStmt, T_DropStmt,
                              T_DropOwnedStmt,     T_TruncateStmt, T_CreateTrigStmt,        T_CreateStmt,
                              T_CreateTableAsStmt, T_AlterEnumStmt};
  if (!OidIsValid(MyDatabaseId) || std::ranges::count(tags, nodeTag(statement)) == 0) return InvalidOid;
  // While our own script runs, the functions that a review calls are not all there.
  return pg::is_in_own_script() ? InvalidOid : trigger_function();
}

// The server changes the tree of a statement while it runs.
void before_statement(Node* statement, Watch* watch) {
  if (watch) {
    MemoryContext memory = MemoryContextSwitchTo(watch->memory);
    watch->statement = IsA(statement, CreateTableAsStmt) ? nullptr : static_cast<Node*>(copyObjectImpl(statement));
    MemoryContextSwitchTo(memory);
  }
  if (IsA(statement, AlterTableStmt)) before_alter(*castNode(AlterTableStmt, statement));
  if (IsA(statement, CreateTrigStmt)) before_create_trigger(*castNode(CreateTrigStmt, statement));
  if (IsA(statement, AlterObjectSchemaStmt)) {
    const AlterObjectSchemaStmt* alter = castNode(AlterObjectSchemaStmt, statement);
    if (alter->relation) before_new_name(alter->relation, alter->newschema, nullptr);
  }
  if (!IsA(statement, RenameStmt)) return;
  const RenameStmt* rename = castNode(RenameStmt, statement);
  if (rename->renameType == OBJECT_TABLE) before_new_name(rename->relation, nullptr, rename->newname);
  if (rename->renameType == OBJECT_COLUMN) note_named(rename->relation, AccessExclusiveLock, true);
}

void after_statement(Node* statement) {
  CommandCounterIncrement();
  if (IsA(statement, RenameStmt)) {
    const RenameStmt* rename = castNode(RenameStmt, statement);
    if (rename->renameType == OBJECT_COLUMN || rename->renameType == OBJECT_ATTRIBUTE) follow_rename(*rename);
    if (rename->renameType == OBJECT_TABLE) follow_name(rename->relation->schemaname, rename->newname);
    if (rename->renameType == OBJECT_SCHEMA) follow_schema(*rename);
    if (rename->renameType == OBJECT_ATTRIBUTE) follow_composite(rename->relation);
  } else if (IsA(statement, AlterTableStmt)) {
    after_alter(*castNode(AlterTableStmt, statement));
  } else if (IsA(statement, AlterObjectSchemaStmt)) {
    const AlterObjectSchemaStmt* alter = castNode(AlterObjectSchemaStmt, statement);
    if (alter->objectType == OBJECT_TABLE) follow_name(alter->newschema, alter->relation->relname);
  } else if (IsA(statement, CreateStmt) || IsA(statement, CreateTableAsStmt)) {
    const RangeVar* name = IsA(statement, CreateStmt) ? castNode(CreateStmt, statement)->relation
                                                      : castNode(CreateTableAsStmt, statement)->into->rel;
    follow_name(name->schemaname, name->relname);
    if (IsA(statement, CreateStmt) && castNode(CreateStmt, statement)->partbound)
      follow_expressions(linitial_node(RangeVar, castNode(CreateStmt, statement)->inhRelations), NIL);
  } else if (IsA(statement, AlterEnumStmt) && castNode(AlterEnumStmt, statement)->oldVal) {
    follow_type(typenameTypeId(nullptr, makeTypeNameFromNameList(castNode(AlterEnumStmt, statement)->typeName)));
  }
}

}  // namespace outbox::capture
