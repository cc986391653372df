// After a statement: stores what it has done to each capture that watch.hpp has noted, and warns. Server code.
#include "table/capture/attempt.hpp"
#include "table/capture/ddl/conversions.hpp"
#include "table/capture/define/condition.hpp"
#include "table/capture/define/trigger_arguments.hpp"
#include "table/capture/define/triggers.hpp"
#include "table/capture/derive/derived.hpp"
#include "table/capture/state.hpp"

namespace outbox::capture {

namespace {

// The names of the columns that were published and are not there any more.
List* gone_columns(const Before& before, Relation table) {
  List* names = NIL;
  for (int i = 0; i < before.columns->natts; i++) {
    FormData_pg_attribute* was = TupleDescAttr(before.columns, i);
    if (before.definition.publishes(*was) && SPI_fnumber(RelationGetDescr(table), NameStr(was->attname)) <= 0)
      names = lappend(names, NameStr(was->attname));
  }
  return names;
}

// A drop is no difference, since readers ignore the field. But it may have been meant to get rid of the values.
void tell_of_dropped_columns(const Before& before, Relation table) {
  const char* names = nullptr;
  for (int i = 0; i < before.columns->natts; i++) {
    const FormData_pg_attribute* was = TupleDescAttr(before.columns, i);
    if (!before.definition.publishes(*was) || !TupleDescAttr(RelationGetDescr(table), i)->attisdropped) continue;
    const char* name = quote_identifier(NameStr(was->attname));
    names = names ? psprintf("%s, %s", names, name) : name;
  }
  if (!names || !has_rows(table)) return;
  const char* table_name = name_of(RelationGetRelid(table));
  ereport(NOTICE, (errmsg("topic \"%s\" keeps the values of dropped column %s", before.definition.topic, names),
                   errdetail("The last record of each row has them until that row is sent again."),
                   errhint("To let Kafka compact them away, run after the commit: CALL outbox.backfill(%s);",
                           quote_literal_cstr(table_name))));
}

bool has_other_columns(const Before& before, Relation table) {
  TupleDesc columns = RelationGetDescr(table);
  for (int i = 0; i < before.columns->natts; i++) {
    const FormData_pg_attribute* was = TupleDescAttr(before.columns, i);
    const FormData_pg_attribute* now = TupleDescAttr(columns, i);
    if (was->atttypid != now->atttypid || was->atttypmod != now->atttypmod ||
        strcmp(NameStr(was->attname), NameStr(now->attname)) != 0)
      return true;
  }
  return before.columns->natts != columns->natts;
}

struct Review {
  Watch& watch;
  const Before& before;
  const Oid oid = before.definition.table;
  const char* const old_name = quote_qualified_identifier(before.schema, before.relname);

  void run() const {
    if (watch.of == Watch::Of::uncapture || before.is_absorbed || !SearchSysCacheExists1(RELOID, ObjectIdGetDatum(oid)))
      return end();
    if (before.lost_condition && !put_condition_back(before.condition)) (void)put_condition_back(without_enum_casts());
    // A statement on a partition alone writes no row of the table in outbox._captured, where it would wait for its siblings.
    if ((!before.columns || compare()) && before.definition.key) tell_of_partitions();
    if (watch.of != Watch::Of::schema) note_causes(oid, before.causes, warns());
  }

  // outbox.capture() warns once, of the problem that it leaves.
  [[nodiscard]] bool warns() const { return watch.of == Watch::Of::statement; }
  [[nodiscard]] bool is_migration() const { return watch.statement && !IsA(watch.statement, CreateTrigStmt); }
  void differs(Cause cause) const { note_difference(oid, cause, warns()); }

  // The difference shows when a table is captured to the topic again.
  void leave_topic() const { note_difference(before.definition.topic, old_name, {"earlier_capture", old_name}); }

  void end() const {
    const bool leaves_rows = before.definition.key && first_leaving(false) != nullptr;
    if (leaves_rows) leave_topic();
    leave_schemas(before.definition);
    if (before.is_absorbed) return forget_absorbed();
    if (watch.of != Watch::Of::statement) return;
    remember(before.definition, before.condition, NIL);
    call_state("SELECT outbox._after_drop($1, $2, $3)", pg::oid_value(oid), old_name, leaves_rows);
  }

  void forget_absorbed() const {
    call_state("SELECT outbox._forget_capture($1)", pg::oid_value(oid));
    ereport(NOTICE, (errmsg("table %s is now published through its parent", old_name),
                     errdetail("Its own capture to topic \"%s\" has ended.", before.definition.topic)));
  }

  // Migration tools replace an enum by a new type, and the labels of the condition are then those of the new one.
  [[nodiscard]] const char* without_enum_casts() const {
    Datum shorter = CStringGetTextDatum(before.condition);
    for (int i = 0; i < before.columns->natts; i++) {
      const Oid type = TupleDescAttr(before.columns, i)->atttypid;
      if (!type_is_enum(type)) continue;
      shorter = DirectFunctionCall3Coll(replace_text, C_COLLATION_OID, shorter,
                                        CStringGetTextDatum(psprintf("'::%s", format_type_be_qualified(type))),
                                        CStringGetTextDatum("'"));
    }
    return TextDatumGetCString(shorter);
  }

  // The condition stays lost if it does not fit the table any more. That is a cause, and no reason for the migration to fail.
  [[nodiscard]] bool put_condition_back(const char* earlier) const {
    return !attempt(is_bad_input, [&] {
      const int guc_level = NewGUCNestLevel();
      use_portable_settings();
      Relation table = table_open(oid, NoLock);
      Node* condition = parse_condition(table, earlier);
      table_close(table, NoLock);
      store_condition(oid, nullptr, condition);
      AtEOXact_GUC(false, guc_level);
    });
  }

  void remember(const Definition& definition, const char* condition, List* gone_columns) const {
    call_state("SELECT outbox._remember_capture($1, $2, $3, $4, $5, $6)", pg::oid_value(oid), before.schema,
               before.relname, pg::Value(BYTEAOID, to_bytes(definition)), condition,
               pg::Value(TEXTARRAYOID, text_array(gone_columns)));
  }

  // False if the row trigger is lost.
  [[nodiscard]] bool compare() const {
    Relation table = table_open(oid, AccessShareLock);
    const std::optional<Definition> now = definition_of(table, watch.function);
    if (now)
      compare_with(table, *now);
    else
      remember(before.definition, before.condition, NIL);
    table_close(table, NoLock);
    return now.has_value();
  }

  void compare_with(Relation table, const Definition& now) const {
    Node* found = find_condition(table, now, watch.function);
    const char* condition = found ? condition_text(table, found) : nullptr;
    remember(now, condition ? condition : before.condition, gone_columns(before, table));
    if (now.key && is_complete(table, now, watch.function)) tell_of_dropped_columns(before, table);
    const bool excludes_more = is_migration() && list_length(now.renamed) != list_length(before.definition.renamed);
    if (now.format == Format::avro && (excludes_more || has_other_columns(before, table))) make_schema_due(now);
    if (strcmp(now.topic, before.definition.topic) != 0) {
      if (before.definition.key && has_rows(table)) leave_topic();
      leave_schemas(before.definition);
    } else if (before.shape) {
      compare_shapes(condition);
    }
  }

  void compare_shapes(const char* condition) const {
    CommandCounterIncrement();
    const Conversions conversions = conversions_of(watch.statement);
    call_state("SELECT outbox._review_shapes($1, $2, $3, $4, $5, $6, $7)", pg::oid_value(oid), before.shape,
               shape_of(oid, condition), is_migration(), pg::Value(TEXTARRAYOID, text_array(conversions.casts)),
               pg::Value(TEXTARRAYOID, text_array(conversions.expressions)), warns());
  }

  [[nodiscard]] const Leaving* first_leaving(bool is_truncated) const {
    ListCell* cell;
    foreach (cell, watch.leaving) {
      const auto* leaving = static_cast<Leaving*>(lfirst(cell));
      if (leaving->captured == oid && leaving->is_truncated == is_truncated) return leaving;
    }
    return nullptr;
  }

  void tell_of_partitions() const {
    if (const Leaving* gone = first_leaving(false)) differs({"partition_removed", gone->name});
    if (const Leaving* emptied = first_leaving(true); emptied && !list_member_oid(watch.truncated, oid))
      differs({"partition_truncated", emptied->name});
    const Oid attached = attached_partition();
    if (!OidIsValid(attached)) return;
    Relation partition = table_open(attached, NoLock);
    if (has_rows(partition)) differs({"partition_attached", name_of(attached), attached});
    table_close(partition, NoLock);
  }

  // ATTACH PARTITION is the only command of its statement.
  [[nodiscard]] Oid attached_partition() const {
    if (!watch.statement || !IsA(watch.statement, AlterTableStmt)) return InvalidOid;
    const AlterTableCmd* command = linitial_node(AlterTableCmd, castNode(AlterTableStmt, watch.statement)->cmds);
    if (command->subtype != AT_AttachPartition) return InvalidOid;
    return RangeVarGetRelid(castNode(PartitionCmd, command->def)->name, NoLock, true);
  }
};

}  // namespace

// A statement that is CONCURRENTLY has ended its snapshot.
void review(Watch& watch) {
  if (!watch.captures) return;
  CommandCounterIncrement();
  if (trigger_function() != watch.function) return;
  PushActiveSnapshot(GetTransactionSnapshot());
  for (int i = 0; i < list_length(watch.captures); i++)
    Review{watch, *static_cast<Before*>(list_nth(watch.captures, i))}.run();
  PopActiveSnapshot();
}

}  // namespace outbox::capture
