#include "table/capture/send/table.hpp"

#include <algorithm>

#include "base/pg/hide_values.hpp"
#include "table/capture/attempt.hpp"
#include "table/capture/define/condition.hpp"
#include "table/capture/derive/derived.hpp"

namespace outbox::capture {

namespace {

List* key_numbers(Relation table, List* names) {
  List* numbers = NIL;
  ListCell* cell;
  foreach (cell, names)
    numbers = lappend_int(numbers, key_column(RelationGetRelid(table), static_cast<char*>(lfirst(cell))));
  return numbers;
}

// A listed column that was dropped is left out.
List* column_numbers(TupleDesc desc, const Definition& definition) {
  List* numbers = NIL;
  for (int i = 0; i < desc->natts; i++)
    if (definition.publishes(*TupleDescAttr(desc, i))) numbers = lappend_int(numbers, i + 1);
  return numbers;
}

// A key with other bytes would go to another partition than Debezium's. Its JSON writer has the hex digits of an escape in upper case,
// and writes a character beyond U+FFFF as two escaped surrogates.
Datum with_escapes_of_jackson(Datum utf8) {
  StringInfo out = makeStringInfo();
  for (const char* at = TextDatumGetCString(utf8); *at;) {
    const auto* bytes = reinterpret_cast<const unsigned char*>(at);
    const int length = *at != '\\' ? pg_encoding_mblen(PG_UTF8, at) : at[1] == 'u' ? 6 : 2;
    if (length == 4) {
      const unsigned beyond = utf8_to_unicode(bytes) - 0x10000;
      appendStringInfo(out, "\\u%04X\\u%04X", 0xD800 + (beyond >> 10), 0xDC00 + (beyond & 0x3FF));
    } else {
      for (int i = 0; i < length; i++)
        appendStringInfoChar(out, static_cast<char>(length == 6 && i > 1 ? pg_ascii_toupper(bytes[i]) : bytes[i]));
    }
    at += length;
  }
  return PointerGetDatum(cstring_to_text_with_len(out->data, out->len));
}

// The output function of a key's only column, if the cast to text is no more than that.
FmgrInfo* plain_output_of(const Definition& definition, const Columns& key) {
  Oid function = InvalidOid;
  if (!definition.key || definition.has_json_key() || TupleDescAttr(key.desc, 0)->attlen == -1 ||
      find_coercion_pathway(TEXTOID, key.type_at(0), COERCION_EXPLICIT, &function) != COERCION_PATH_COERCEVIAIO)
    return nullptr;
  bool is_varlena = false;
  getTypeOutputInfo(key.type_at(0), &function, &is_varlena);
  auto* output = static_cast<FmgrInfo*>(palloc(sizeof(FmgrInfo)));
  fmgr_info(function, output);
  return output;
}

}  // namespace

Table::Table(Relation relation, const Definition& definition, Oid function)
    : definition_(definition),
      owner_(owner_of(definition_.table)),
      shows_values_(pg::caller_has_privileges_of(owner_)),
      topic_(CStringGetTextDatum(definition_.topic)),
      key_(RelationGetDescr(relation), key_numbers(relation, definition_.key)),
      columns_(RelationGetDescr(relation), column_numbers(RelationGetDescr(relation), definition_)),
      key_output_(plain_output_of(definition_, key_)),
      condition_(find_condition(relation, definition_, function)),
      needs_(condition_ ? Needs::search_path : std::max(needs_of(key_, false), needs_of(columns_, true))),
      fallible_(fallible_of(columns_)),
      json_columns_(json_columns_of(columns_)),
      name_(name_of(definition_.table)) {
  if (definition_.has_condition && !condition_) require_complete(relation, definition_, function);
  enqueue::check_topic(DatumGetTextPP(topic_));
  register_if_due(definition_.table);
}

// Changing settings for each row costs more than its JSON, and most tables have only types that do not need it. A key is also written and
// read as text.
Table::Needs Table::needs_of(const Columns& columns, bool only_as_json) {
  constexpr Oid plain[] = {BOOLOID,    INT2OID,   INT4OID, INT8OID, NUMERICOID, TEXTOID,
                           VARCHAROID, BPCHAROID, UUIDOID, JSONOID, JSONBOID};
  constexpr Oid built_in[] = {DATEOID,   TIMEOID,  TIMESTAMPOID, TIMESTAMPTZOID, INTERVALOID,  FLOAT4OID,
                              FLOAT8OID, BYTEAOID, INETOID,      TEXTARRAYOID,   INT4ARRAYOID, INT8ARRAYOID};
  Needs needs = Needs::nothing;
  for (int i = 0; i < columns.desc->natts; i++) {
    const Oid type = TupleDescAttr(columns.desc, i)->atttypid;
    if (std::ranges::count(plain, type) > 0 || (only_as_json && !columns.json_needs_settings(i))) continue;
    if (std::ranges::count(built_in, type) == 0) return Needs::search_path;
    needs = Needs::output_settings;
  }
  return needs;
}

// Built-in types always have a JSON, unless their text is no UTF-8. Others may have a cast, or hold a value that has one.
const char* Table::fallible_of(const Columns& columns) {
  const char* names = nullptr;
  for (int i = 0; i < columns.desc->natts; i++) {
    const FormData_pg_attribute* column = TupleDescAttr(columns.desc, i);
    const bool is_any_bytes = GetDatabaseEncoding() == PG_SQL_ASCII && column->attlen == -1;
    if (!is_any_bytes && !may_have_cast(column->atttypid)) continue;
    const char* name = quote_identifier(NameStr(column->attname));
    names = names ? psprintf("%s, %s", names, name) : name;
  }
  return names;
}

List* Table::json_columns_of(const Columns& columns) {
  List* places = NIL;
  for (int i = 0; i < columns.desc->natts; i++)
    if (columns.type_at(i) == JSONOID || columns.type_at(i) == JSONBOID) places = lappend_int(places, i);
  return places;
}

// A large value is no null, and is not fetched.
const char* Table::json_nulls_of(TupleTableSlot* row) const {
  constexpr std::size_t largest_null = 32;
  StringInfo names = nullptr;
  for (int i = 0; i < list_length(json_columns_); i++) {
    const int place = list_nth_int(json_columns_, i);
    const FormData_pg_attribute* column = TupleDescAttr(columns_.desc, place);
    bool null = false;
    const Datum value = slot_getattr(row, list_nth_int(columns_.numbers, place), &null);
    if (null || toast_raw_datum_size(value) > largest_null) continue;
    const Datum type = DirectFunctionCall1(columns_.type_at(place) == JSONOID ? json_typeof : jsonb_typeof, value);
    if (strcmp(TextDatumGetCString(type), "null") != 0) continue;
    if (!names) names = makeStringInfo();
    appendStringInfoChar(names, names->len == 0 ? '[' : ',');
    escape_json(names, NameStr(column->attname));
  }
  return names ? psprintf("%s]", names->data) : nullptr;
}

void Table::name_columns(void* table) {
  const auto* self = static_cast<Table*>(table);
  if (!is_bad_input(geterrcode())) return;
  errcontext("outbox converts column %s of captured table %s to JSON", self->fallible_, self->name_);
  errhint(
      "Column %s of captured table %s has a value without JSON. Change the value, or leave the column out with the "
      "argument exclude of outbox.capture().",
      self->fallible_, self->name_);
}

// The condition may read an excluded column, and a writer need not have the right to read any.
void Table::protect_values(ErrorData& error) const {
  if (!is_bad_input(error.sqlerrcode) || pg::is_own_error(error)) return;
  pg::keep_out_of_log(error, psprintf("the capture of table %s", name_));
  if (shows_values_) return;
  pg::hide_values(error);
  error.detail = psprintf("The error arose while outbox published a row of captured table %s.%s%s", name_,
                          condition_ ? " Its condition may have failed." : "",
                          fallible_ ? psprintf(" Column %s may have a value without JSON.", fallible_) : "");
  error.hint = pstrdup("Only a role with the privileges of the table's owner gets the whole error.");
}

Datum Table::json_of(TupleTableSlot* row) const {
  if (!fallible_) return columns_.json_of(row);
  return pg::with_context(name_columns, const_cast<Table*>(this), [&] { return columns_.json_of(row); });
}

// Text and bytes do not shrink in JSON or Avro. A jsonb or an array can, by its padding and offsets, but not to a sixteenth.
void Table::add_size_of(TupleTableSlot* row, Size& size) const {
  for (int i = 0; i < columns_.desc->natts; i++) {
    const FormData_pg_attribute* column = TupleDescAttr(columns_.desc, i);
    if (column->attlen != -1) continue;
    bool null = false;
    const Datum value = slot_getattr(row, list_nth_int(columns_.numbers, i), &null);
    if (null) continue;
    const Oid type = column->atttypid;
    const bool is_flat = type == TEXTOID || type == VARCHAROID || type == BYTEAOID || type == JSONOID;
    const auto bytes = static_cast<int64>(toast_raw_datum_size(value) - VARHDRSZ);
    size.stored += bytes;
    size.least += is_flat ? bytes : bytes / 16;
  }
}

const char* Table::null_in_key(TupleTableSlot* row) const {
  for (int i = 0; i < key_.desc->natts; i++)
    if (slot_attisnull(row, list_nth_int(key_.numbers, i))) return NameStr(TupleDescAttr(key_.desc, i)->attname);
  return nullptr;
}

void Table::fix_settings() const {
  if (needs_ == Needs::nothing) return;
  set_for_now("TimeZone", "UTC");
  set_for_now("DateStyle", "ISO, MDY");
  set_for_now("IntervalStyle", "postgres");
  set_for_now("extra_float_digits", "1");
  set_for_now("bytea_output", "hex");
  if (needs_ == Needs::output_settings) return;
  set_for_now("lc_monetary", "C");
  set_for_now("quote_all_identifiers", "off");
  set_for_now("search_path", "pg_catalog, pg_temp");
}

bool Table::includes(TupleTableSlot* row) {
  if (!condition_) return true;
  if (!evaluation_) {
    MemoryContext before = MemoryContextSwitchTo(memory_);
    compiled_ = ExecInitQual(lappend(NIL, expression_planner(reinterpret_cast<Expr*>(condition_))), nullptr);
    evaluation_ = CreateStandaloneExprContext();
    MemoryContextSwitchTo(before);
  }
  evaluation_->ecxt_scantuple = row;
  return ExecQualAndReset(compiled_, evaluation_);
}

Datum Table::json_key(TupleTableSlot* row) const { return pg::utf8_bytea(key_.json_of(row), "key"); }

enqueue::Field Table::key_of(TupleTableSlot* row) const {
  if (!definition_.key) return {};
  if (definition_.has_json_key())
    return {definition_.format == Format::debezium ? with_escapes_of_jackson(json_key(row)) : json_key(row), false};
  enqueue::Field key;
  key.value = slot_getattr(row, linitial_int(key_.numbers), &key.null);
  if (!key.null && key_output_)
    return {pg::utf8_bytea(CStringGetTextDatum(OutputFunctionCall(key_output_, key.value)), "key"), false};
  if (!key.null && TupleDescAttr(key_.desc, 0)->attlen == -1)
    key.value = PointerGetDatum(PG_DETOAST_DATUM_PACKED(key.value));
  return enqueue::key_bytes(key, key_.type_at(0));
}

}  // namespace outbox::capture
