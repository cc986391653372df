#include "table/capture/define/definition.hpp"

#include "base/citus/citus.hpp"
#include "base/pg/lookup.hpp"
#include "table/capture/define/trigger_arguments.hpp"

namespace outbox::capture {

namespace {

// The catalog is read, so that a write to a partition locks none of its ancestors.
Oid table_of_first_trigger(Oid trigger) {
  Relation catalog = table_open(TriggerRelationId, AccessShareLock);
  Oid table = InvalidOid;
  while (OidIsValid(trigger)) {
    ScanKeyData key;
    ScanKeyInit(&key, Anum_pg_trigger_oid, BTEqualStrategyNumber, F_OIDEQ, ObjectIdGetDatum(trigger));
    SysScanDesc scan = systable_beginscan(catalog, TriggerOidIndexId, true, nullptr, 1, &key);
    HeapTuple tuple = systable_getnext(scan);
    if (!tuple) elog(ERROR, "could not find trigger %u", trigger);
    table = reinterpret_cast<Form_pg_trigger>(GETSTRUCT(tuple))->tgrelid;
    trigger = reinterpret_cast<Form_pg_trigger>(GETSTRUCT(tuple))->tgparentid;
    systable_endscan(scan);
  }
  table_close(catalog, AccessShareLock);
  return table;
}

}  // namespace

std::optional<Format> format_of(const char* name) {
  for (std::size_t i = 0; i < lengthof(format_names); i++)
    if (pg_strcasecmp(name, format_names[i]) == 0) return static_cast<Format>(i);
  return std::nullopt;
}

bool Definition::excludes(const char* column) const {
  for (int i = 0; i < list_length(exclude); i++)
    if (matches(static_cast<char*>(list_nth(exclude, i)), column)) return true;
  return is_listed(renamed, column);
}

bool Definition::publishes(const char* column) const {
  return (!columns || is_listed(columns, column)) && !excludes(column);
}

Oid trigger_function() {
  return GetSysCacheOid3(PROCNAMEARGSNSP, Anum_pg_proc_oid, CStringGetDatum("_capture"),
                         PointerGetDatum(buildoidvector(nullptr, 0)), ObjectIdGetDatum(pg::schema_oid()));
}

Triggers triggers_of(Relation table, Oid function) {
  Triggers found;
  for (int i = 0; table->trigdesc && i < table->trigdesc->numtriggers; i++) {
    const Trigger* trigger = &table->trigdesc->triggers[i];
    if (trigger->tgfoid != function) continue;
    const Trigger** place = TRIGGER_FOR_TRUNCATE(trigger->tgtype) ? &found.truncate
                            : trigger->tgnargs > 0                ? &found.rows
                                                                  : &found.condition;
    // The owner of a partition does not replace what the owner of the table has said.
    if (!*place || trigger->tgisclone) *place = trigger;
  }
  return found;
}

std::optional<Definition> definition_of(Relation table, Oid function) {
  const Trigger* rows = triggers_of(table, function).rows;
  if (!rows) return std::nullopt;
  // They are copied first: to read a catalog accepts invalidations, as of an ANALYZE, and these free the triggers.
  List* arguments = NIL;
  for (int i = 0; i < rows->tgnargs; i++) arguments = lappend(arguments, pstrdup(rows->tgargs[i]));
  const Oid trigger = rows->tgoid;
  const bool is_clone = rows->tgisclone;
  const int64 shard = citus::shard_number(pstrdup(rows->tgname));
  Oid captured = shard != 0 ? citus::table_of_shard(shard) : InvalidOid;
  if (!OidIsValid(captured)) captured = is_clone ? table_of_first_trigger(trigger) : RelationGetRelid(table);
  return from_arguments(captured, arguments);
}

bool is_shard(Relation table, Oid function) {
  const Trigger* rows = triggers_of(table, function).rows;
  return rows && citus::shard_number(pstrdup(rows->tgname)) != 0;
}

Definition require_definition(Relation table, Oid function) {
  if (const std::optional<Definition> found = definition_of(table, function)) return *found;
  ereport(ERROR,
          (errcode(ERRCODE_UNDEFINED_OBJECT), errmsg("table %s is not captured", name_of(RelationGetRelid(table))),
           errdetail("It lacks the row trigger that outbox.capture() makes."),
           errhint("See outbox.captures, or call outbox.capture().")));
  pg_unreachable();
}

Definition require_own_definition(Relation table, Oid function) {
  const Definition definition = require_definition(table, function);
  if (definition.table == RelationGetRelid(table)) return definition;
  ereport(ERROR, (errcode(ERRCODE_WRONG_OBJECT_TYPE),
                  errmsg("%s is a partition of the captured table %s", name_of(RelationGetRelid(table)),
                         name_of(definition.table)),
                  errdetail("All partitions are captured alike."), errhint("Name that table.")));
  pg_unreachable();
}

void require_key(const Definition& definition) {
  if (definition.key) return;
  ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
                  errmsg("table %s is captured without a key", name_of(definition.table)),
                  errdetail("Its changes are published as events without a key, so the topic cannot be backfilled, "
                            "verified or repaired."),
                  errhint("Give it a primary key, and call outbox.capture() with keyless => false.")));
}

void refuse_for_shards(Oid table, const Definition& definition) {
  if (citus::is_replicated(table))
    ereport(ERROR, (errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
                    errmsg("table %s cannot be captured, since Citus stores its rows on several nodes", name_of(table)),
                    errdetail("Each node would publish every change, and old states would follow newer ones."),
                    errhint("Call outbox.enqueue() where a reference table is changed. For outbox.capture_schema(), "
                            "name it in exclude.")));
  if (definition.format == Format::avro)
    citus::refuse_distributed(table, "the format avro",
                              "Use the format row, and give the topic a schema with outbox.set_schema().");
}

bool has_triggers(Oid table) {
  HeapTuple tuple = SearchSysCache1(RELOID, ObjectIdGetDatum(table));
  if (!HeapTupleIsValid(tuple)) return false;
  const auto* form = reinterpret_cast<Form_pg_class>(GETSTRUCT(tuple));
  const bool has =
      form->relhastriggers && (form->relkind == RELKIND_RELATION || form->relkind == RELKIND_PARTITIONED_TABLE);
  ReleaseSysCache(tuple);
  return has;
}

List* leaves_of(Relation table, LOCKMODE mode) {
  if (table->rd_rel->relkind == RELKIND_RELATION) return lappend_oid(NIL, RelationGetRelid(table));
  List* members = find_all_inheritors(RelationGetRelid(table), mode, nullptr);
  List* leaves = NIL;
  ListCell* cell;
  foreach (cell, members)
    if (get_rel_relkind(lfirst_oid(cell)) == RELKIND_RELATION) leaves = lappend_oid(leaves, lfirst_oid(cell));
  return leaves;
}

List* leaves_here(Relation table) {
  List* leaves = leaves_of(table, NoLock);
  if (!citus::is_distributed(RelationGetRelid(table))) return leaves;
  List* shards = NIL;
  for (int i = 0; i < list_length(leaves); i++)
    shards = list_concat(shards, citus::local_shards(list_nth_oid(leaves, i)));
  return shards;
}

bool try_lock_leaves(Relation table, LOCKMODE mode) {
  List* leaves = leaves_of(table, NoLock);
  for (int i = 0; i < list_length(leaves); i++)
    if (!ConditionalLockRelationOid(list_nth_oid(leaves, i), mode)) return false;
  return true;
}

bool is_listed(List* names, const char* name) {
  ListCell* cell;
  foreach (cell, names)
    if (strcmp(static_cast<char*>(lfirst(cell)), name) == 0) return true;
  return false;
}

// After a mismatch only the last wildcard takes one more byte, so no pattern needs more than quadratic time.
bool matches(const char* pattern, const char* name) {
  const char* after_wildcard = nullptr;
  for (const char* rest = name; *name;) {
    if (*pattern == '*') {
      after_wildcard = ++pattern;
      rest = name;
    } else if (*pattern == *name) {
      pattern++;
      name++;
    } else if (after_wildcard) {
      pattern = after_wildcard;
      name = ++rest;
    } else {
      return false;
    }
  }
  return pattern[strspn(pattern, "*")] == '\0';
}

void set_for_now(const char* setting, const char* value) {
  if (strcmp(GetConfigOption(setting, false, false), value) != 0)
    (void)set_config_option(setting, value, PGC_USERSET, PGC_S_SESSION, GUC_ACTION_SAVE, true, 0, false);
}

Oid owner_of(Oid table) {
  HeapTuple tuple = SearchSysCache1(RELOID, ObjectIdGetDatum(table));
  if (!HeapTupleIsValid(tuple))
    ereport(ERROR, (errcode(ERRCODE_UNDEFINED_TABLE), errmsg("relation with OID %u does not exist", table)));
  const Oid owner = reinterpret_cast<Form_pg_class>(GETSTRUCT(tuple))->relowner;
  ReleaseSysCache(tuple);
  return owner;
}

void require_ownership(Oid table) {
  const Oid owner = owner_of(table);
  if (has_privs_of_role(GetUserId(), owner)) return;
  ereport(ERROR, (errcode(ERRCODE_INSUFFICIENT_PRIVILEGE), errmsg("must be owner of table %s", name_of(table)),
                  errdetail("Only its owner decides what is published of a table."),
                  errhint("Do it as \"%s\".", GetUserNameFromId(owner, false))));
}

const char* name_of(Oid table) {
  return quote_qualified_identifier(get_namespace_name(get_rel_namespace(table)), get_rel_name(table));
}

AttrNumber key_column(Oid table, const char* name) {
  const AttrNumber number = get_attnum(table, name);
  if (number > 0) return number;
  ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
                  errmsg("captured table %s cannot do without its column \"%s\"", name_of(table), name),
                  errdetail("The column is in the key of its messages."),
                  errhint("Call outbox.capture() with another key, or outbox.uncapture().")));
  pg_unreachable();
}

}  // namespace outbox::capture
