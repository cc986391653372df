#include "table/capture/send/current_row.hpp"

#include <new>

#include "base/citus/citus.hpp"
#include "base/pg/lookup.hpp"
#include "base/pg/sql.hpp"
#include "base/pg/text.hpp"
#include "table/capture/attempt.hpp"
#include "table/capture/define/condition.hpp"
#include "table/capture/send/send.hpp"

namespace outbox::capture {

namespace {

const char* server_text(std::string_view utf8) {
  return pg_any_to_server(pnstrdup(utf8.data(), utf8.size()), static_cast<int>(utf8.size()), PG_UTF8);
}

// As the input function of its type takes it; nullptr for null.
const char* text_of(JsonbValue* value) {
  if (!value || value->type == jbvNull) return nullptr;
  if (value->type == jbvString) return pnstrdup(value->val.string.val, value->val.string.len);
  return JsonbToCString(nullptr, &JsonbValueToJsonb(value)->root, 0);
}

Jsonb* jsonb_of(std::string_view utf8) {
  return DatumGetJsonbP(DirectFunctionCall1(jsonb_in, CStringGetDatum(server_text(utf8))));
}

// The text of the only member of an object that has the name of no column of the key; nullptr if there are none or several.
const char* renamed_member(Jsonb* object, List* key) {
  Datum rest = JsonbPGetDatum(object);
  ListCell* cell;
  foreach (cell, key)
    rest = DirectFunctionCall2(jsonb_delete, rest, CStringGetTextDatum(static_cast<char*>(lfirst(cell))));
  if (JB_ROOT_COUNT(DatumGetJsonbP(rest)) != 1) return nullptr;
  JsonbIterator* members = JsonbIteratorInit(&DatumGetJsonbP(rest)->root);
  JsonbValue value;
  while (JsonbIteratorNext(&members, &value, true) != WJB_VALUE) continue;
  return text_of(&value);
}

}  // namespace

CurrentRows::CurrentRows(Relation table, Oid function)
    : function_(function),
      table_(table, function),
      with_key_(MakeSingleTupleTableSlot(RelationGetDescr(table), &TTSOpsVirtual)),
      oids_(leaves_here(table)),
      leaves_(static_cast<Leaf**>(palloc0(sizeof(void*) * (list_length(oids_) + 1)))) {}

void CurrentRows::close() {
  for (int i = 0; i < list_length(oids_); i++) {
    if (!leaves_[i]) continue;
    ExecDropSingleTupleTableSlot(leaves_[i]->row);
    leaves_[i]->index.close();
    table_close(leaves_[i]->relation, NoLock);
  }
  ExecDropSingleTupleTableSlot(with_key_);
}

CurrentRows::Leaf& CurrentRows::leaf(int i) {
  if (leaves_[i]) return *leaves_[i];
  MemoryContext before = MemoryContextSwitchTo(memory_);
  Relation relation = table_open(list_nth_oid(oids_, i), RowShareLock);
  leaves_[i] = new (palloc(sizeof(Leaf))) Leaf{
      relation, Table(relation, function_), KeyIndex(relation, require_unique_index(relation, table_.definition().key)),
      table_slot_create(relation, nullptr)};
  MemoryContextSwitchTo(before);
  return *leaves_[i];
}

bool CurrentRows::reads_all_keys() const {
  TupleDesc columns = with_key_->tts_tupleDescriptor;
  List* key = table_.definition().has_json_key() ? table_.definition().key : NIL;
  for (int i = 0; i < list_length(key); i++) {
    const Oid type = getBaseType(SPI_gettypeid(columns, SPI_fnumber(columns, static_cast<char*>(list_nth(key, i)))));
    if (type_is_array(type) || type_is_rowtype(type) || type == JSONBOID) return false;
  }
  return true;
}

void CurrentRows::set_key_column(const char* name, const char* text) {
  const int i = SPI_fnumber(with_key_->tts_tupleDescriptor, name) - 1;
  Oid input = InvalidOid;
  Oid parameter = InvalidOid;
  getTypeInputInfo(getBaseType(TupleDescAttr(with_key_->tts_tupleDescriptor, i)->atttypid), &input, &parameter);
  with_key_->tts_isnull[i] = text == nullptr;
  if (text) with_key_->tts_values[i] = OidInputFunctionCall(input, const_cast<char*>(text), parameter, -1);
}

// The schema of a key of one column may be that of its value alone.
void CurrentRows::parse_json(Jsonb* json) {
  ListCell* cell;
  foreach (cell, table_.definition().key) {
    const auto* name = static_cast<char*>(lfirst(cell));
    JsonbValue* value = JB_ROOT_IS_OBJECT(json)
                            ? getKeyJsonValueFromContainer(&json->root, name, static_cast<int>(strlen(name)), nullptr)
                            : getIthJsonbValueFromContainer(&json->root, 0);
    set_key_column(name, text_of(value));
  }
}

// True if the values that were read give this very key again.
bool CurrentRows::parse(Datum key, Key form) {
  const Definition& definition = table_.definition();
  const std::string_view bytes = pg::view_of(key);
  ExecStoreAllNullTuple(with_key_);
  const auto* first = static_cast<char*>(linitial(definition.key));
  const int number = SPI_fnumber(with_key_->tts_tupleDescriptor, first);
  const bool has_schema = schema::of_topic(definition.topic, schema::Part::key) != nullptr;
  const bool is_bytes =
      !definition.has_json_key() && getBaseType(SPI_gettypeid(with_key_->tts_tupleDescriptor, number)) == BYTEAOID;
  const std::optional<std::string_view> decoded = has_schema ? schema::try_decode(bytes) : std::nullopt;
  if (decoded || definition.has_json_key()) {
    parse_json(jsonb_of(decoded.value_or(bytes)));
  } else if (is_bytes) {
    with_key_->tts_values[number - 1] = key;
    with_key_->tts_isnull[number - 1] = false;
  } else {
    set_key_column(first, server_text(bytes));
  }
  const enqueue::Field plain = table_.key_of(with_key_);
  if (plain.null) return false;
  return (form == Key::of_either_form && pg::view_of(plain.value) == bytes) ||
         pg::view_of(published_key(table_, plain.value)) == bytes;
}

// True if each column of the key has got a value. One column may have had another name.
bool CurrentRows::parse_former(Datum key) {
  List* columns = table_.definition().key;
  const std::string_view bytes = pg::view_of(key);
  const std::optional<std::string_view> decoded = schema::try_decode(bytes);
  Jsonb* json = decoded || bytes.starts_with("{\"") ? jsonb_of(decoded.value_or(bytes)) : nullptr;
  const bool is_object = json && JB_ROOT_IS_OBJECT(json);
  if ((is_object ? static_cast<int>(JB_ROOT_COUNT(json)) : 1) != list_length(columns)) return false;
  ExecStoreAllNullTuple(with_key_);
  if (json)
    parse_json(json);
  else
    set_key_column(static_cast<char*>(linitial(columns)), server_text(bytes));
  const char* missing = table_.null_in_key(with_key_);
  if (missing && is_object) set_key_column(missing, renamed_member(json, columns));
  return !table_.null_in_key(with_key_) && !table_.key_of(with_key_).null;
}

CurrentRows::Found CurrentRows::lock_in(Leaf& leaf, Datum key, bool may_wait) {
  Datum values[INDEX_MAX_KEYS];
  for (int i = 0; i < leaf.index.size(); i++)
    values[i] =
        with_key_->tts_values[SPI_fnumber(with_key_->tts_tupleDescriptor, NameStr(leaf.index.column(i)->attname)) - 1];
  PushActiveSnapshot(GetLatestSnapshot());
  const TM_Result result = leaf.index.find(values, GetActiveSnapshot(), leaf.row)
                               ? lock_newest_version(leaf.relation, leaf.row->tts_tid, leaf.row, may_wait)
                               : TM_Deleted;
  PopActiveSnapshot();
  if (result == TM_WouldBlock) return Found::locked;
  if (result != TM_Ok || !leaf.table.includes(leaf.row)) return Found::none;
  found_in_ = &leaf.table;
  found_in_->batch = table_.batch;
  row_ = leaf.row;
  return pg::view_of(leaf.table.key_of(leaf.row).value) == pg::view_of(key) ? Found::row : Found::equal_row;
}

CurrentRows::Found CurrentRows::lock(Datum key, Key form, Oid hint, bool may_wait) {
  bool is_key = false;
  if (attempt(is_bad_input, [&] { is_key = parse(key, form); }) || !is_key) return Found::unreadable;
  return lock_parsed(hint, may_wait);
}

CurrentRows::Found CurrentRows::lock_by_former_key(Datum key, bool may_wait) {
  bool is_key = false;
  if (attempt(is_bad_input, [&] { is_key = parse_former(key); }) || !is_key) return Found::unreadable;
  return lock_parsed(InvalidOid, may_wait);
}

CurrentRows::Found CurrentRows::lock_parsed(Oid hint, bool may_wait) {
  found_in_ = &table_;
  row_ = with_key_;
  if (table_.null_in_key(with_key_)) return Found::none;
  const Datum plain = table_.key_of(with_key_).value;
  const int count = list_length(oids_);
  int first = 0;
  while (OidIsValid(hint) && first < count && list_nth_oid(oids_, first) != hint) first++;
  Found found = Found::none;
  for (int i = 0; i < count && found == Found::none; i++) found = lock_in(leaf((first + i) % count), plain, may_wait);
  return found;
}

namespace {

// A resend does not wait for a migration. The outcome is null if the table can be read.
const char* try_lock_table(Oid oid, Relation* table) {
  if (!ConditionalLockRelationOid(oid, RowShareLock)) return "locked";
  *table = try_table_open(oid, NoLock);
  if (!*table) return "unreadable";
  const Oid function = trigger_function();
  const std::optional<Definition> definition = definition_of(*table, function);
  if (!definition || !is_complete(*table, *definition, function) ||
      !OidIsValid(unique_index_on(*table, definition->key)))
    return "unreadable";
  return try_lock_leaves(*table, RowShareLock) ? nullptr : "locked";
}

const char* read_message(Relation table, Datum key, enqueue::Message* message, const char** json_nulls) {
  constexpr const char* outcomes[] = {"row", "none", "locked", "unreadable", "none"};
  CurrentRows rows(table, trigger_function());
  const char* outcome = nullptr;
  rows.table().as_owner([&] {
    const CurrentRows::Found found = rows.lock(key, CurrentRows::Key::of_either_form, InvalidOid, false);
    outcome = outcomes[static_cast<int>(found)];
    if (found != CurrentRows::Found::row) return;
    const Content content = content_of(rows.found_in(), Operation::read, nullptr, rows.row());
    message->key = {PointerGetDatum(PG_DETOAST_DATUM_COPY(rows.found_in().key_of(rows.row()).value)), false};
    message->payload = content.payload;
    *json_nulls = rows.found_in().json_nulls_of(rows.row());
    if (content.failed.reason) outcome = "failed";
  });
  rows.close();
  // The shard of the row may have moved to another node.
  if (strcmp(outcome, "none") == 0 && citus::is_distributed(RelationGetRelid(table))) return "unreadable";
  return outcome;
}

Datum current_row(PG_FUNCTION_ARGS) {
  Relation table = nullptr;
  enqueue::Message message;
  const char* json_nulls = nullptr;
  const char* outcome = PG_ARGISNULL(1) ? "none" : try_lock_table(PG_GETARG_OID(0), &table);
  if (!outcome) outcome = read_message(table, PG_GETARG_DATUM(1), &message, &json_nulls);
  if (table) table_close(table, NoLock);
  Datum values[] = {CStringGetTextDatum(outcome), message.key.value, message.payload.value,
                    pg::Value(json_nulls).datum};
  bool nulls[] = {false, message.key.null, message.payload.null, !json_nulls};
  return HeapTupleGetDatum(heap_form_tuple(pg::result_columns(fcinfo), values, nulls));
}

}  // namespace
}  // namespace outbox::capture

OUTBOX_SERVER_FUNCTION(outbox_current_row, outbox::capture::current_row);
