#include "table/capture/derive/derived.hpp"

#include "base/pg/writable.hpp"
#include "table/capture/define/condition.hpp"
#include "table/capture/define/trigger_arguments.hpp"
#include "table/capture/send/copies.hpp"
#include "table/capture/state.hpp"

namespace outbox::capture {

namespace {

struct Due {
  Oid table;
  SubTransactionId registered_in;  // invalid: not yet
};

// These hold for one transaction, and the list is in its memory.
List* due_tables = NIL;
bool is_registry_away = false;

pg::Value names_value(Datum array) { return {TEXTARRAYOID, array}; }

Due* due_of(Oid table) {
  ListCell* cell;
  foreach (cell, due_tables)
    if (static_cast<Due*>(lfirst(cell))->table == table) return static_cast<Due*>(lfirst(cell));
  return nullptr;
}

const char* why_not_to_ask(const Definition& definition) {
  if (is_copy(definition))
    return "This database is a copy that awaits adoption, and registers nothing before outbox.adopt().";
  return is_registry_away ? "The Schema Registry has not answered earlier in this transaction." : nullptr;
}

bool follow_columns(const Definition& definition, Datum published) {
  return call_state("SELECT outbox._follow_columns($1, $2, $3, $4, $5)", pg::oid_value(definition.table),
                    definition.topic, names_value(published), names_value(text_array(definition.key)),
                    why_not_to_ask(definition))[0]
      .boolean(1);
}

// The transaction may have dropped the table since, or changed its capture.
void register_due(Due& due) {
  if (due.registered_in != InvalidSubTransactionId) return;
  due.registered_in = GetCurrentSubTransactionId();
  const Oid function = trigger_function();
  Relation table = OidIsValid(function) ? try_relation_open(due.table, AccessShareLock) : nullptr;
  if (!table) return;
  const std::optional<Definition> definition = definition_of(table, function);
  if (definition && definition->format == Format::avro && is_complete(table, *definition, function)) {
    const Datum published = published_names(RelationGetDescr(table), *definition);
    pg::as_writable([&] { is_registry_away |= follow_columns(*definition, published); });
    CommandCounterIncrement();
  }
  relation_close(table, NoLock);
}

void register_before_commit(XactEvent event, void* /*unused*/) {
  if (due_tables && (event == XACT_EVENT_PRE_COMMIT || event == XACT_EVENT_PRE_PREPARE)) {
    PushActiveSnapshot(GetTransactionSnapshot());
    for (int i = 0; i < list_length(due_tables); i++) register_due(*static_cast<Due*>(list_nth(due_tables, i)));
    PopActiveSnapshot();
  }
  due_tables = NIL;
  is_registry_away = false;
}

// A subtransaction has a greater id than those around it.
void undo_registered(SubXactEvent event, SubTransactionId ended, SubTransactionId /*parent*/, void* /*unused*/) {
  for (int i = 0; event == SUBXACT_EVENT_ABORT_SUB && i < list_length(due_tables); i++) {
    auto* due = static_cast<Due*>(list_nth(due_tables, i));
    if (due->registered_in >= ended) due->registered_in = InvalidSubTransactionId;
  }
}

}  // namespace

Datum published_names(TupleDesc columns, const Definition& definition) {
  List* names = NIL;
  for (int i = 0; i < columns->natts; i++) {
    FormData_pg_attribute* column = TupleDescAttr(columns, i);
    if (definition.publishes(*column)) names = lappend(names, pstrdup(NameStr(column->attname)));
  }
  return text_array(names);
}

void derive_schemas(const Definition& definition, Datum published, bool renews_key) {
  if (!renews_key || is_copy(definition)) return (void)follow_columns(definition, published);
  call_state("SELECT outbox._derive_schemas($1, $2, $3, $4)", pg::oid_value(definition.table), definition.topic,
             names_value(published), names_value(text_array(definition.key)));
}

void end_unused_schemas(const Definition& definition) {
  const bool is_avro = definition.format == Format::avro;
  if (is_avro && definition.key) return;
  call_state("SELECT outbox._end_derived($1, $2, $3)", pg::oid_value(definition.table), definition.topic,
             is_avro ? "key" : nullptr);
}

void leave_schemas(const Definition& definition) {
  if (definition.format == Format::avro)
    call_state("SELECT outbox._leave_derived($1, $2)", pg::oid_value(definition.table), definition.topic);
}

// The server calls the latest callback first, so that of write/enqueue/commit.cpp sees what this one has done.
void make_schema_due(const Definition& definition) {
  static bool has_callbacks = false;
  if (!std::exchange(has_callbacks, true)) {
    RegisterXactCallback(register_before_commit, nullptr);
    RegisterSubXactCallback(undo_registered, nullptr);
  }
  if (!due_of(definition.table)) {
    MemoryContext before = MemoryContextSwitchTo(TopTransactionContext);
    due_tables = lappend(due_tables, new (palloc(sizeof(Due))) Due{definition.table, InvalidSubTransactionId});
    MemoryContextSwitchTo(before);
  }
  due_of(definition.table)->registered_in = InvalidSubTransactionId;
  for (const char* part : {"key", "value"})
    call_state("SELECT outbox._note_columns($1, $2, $3, $4)", pg::oid_value(definition.table), definition.topic, part,
               names_value(text_array(definition.key)));
}

void register_if_due(Oid table) {
  if (Due* due = due_of(table)) register_due(*due);
}

}  // namespace outbox::capture
