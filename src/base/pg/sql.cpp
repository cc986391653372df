#include "base/pg/sql.hpp"

#include <algorithm>
#include <utility>

#include "base/pg/error.hpp"

namespace outbox::pg {

namespace {

// As SPI wants them.
struct Arguments {
  explicit Arguments(std::initializer_list<Value> given) {
    if (given.size() > most) raise_bug("a statement has %zu arguments", given.size());
    for (const Value& value : given) {
      types[count] = value.type;
      values[count] = value.datum;
      nulls[count++] = value.null ? 'n' : ' ';
    }
  }

  static constexpr int most = 16;
  int count = 0;
  Oid types[most];
  Datum values[most];
  char nulls[most];
};

void connect() {
  if (SPI_connect() != SPI_OK_CONNECT) elog(ERROR, "SPI_connect failed");
}

Result copy_rows() {
  Result result{SPI_processed, nullptr};
  if (!SPI_tuptable || result.count == 0) return result;
  TupleDesc desc = CreateTupleDescCopy(SPI_tuptable->tupdesc);
  result.rows = static_cast<Row*>(palloc(sizeof(Row) * result.count));
  for (uint64 i = 0; i < result.count; i++) result.rows[i] = {heap_copytuple(SPI_tuptable->vals[i]), desc};
  return result;
}

// PostgreSQL invalidates a plan only once it is kept. The parser reads invalidations whenever it takes a lock, so it may
// hear that a function is dropped after it has looked that up. Such a plan would fail for good, so it is made again.
SPIPlanPtr prepare_and_keep(const char* sql, Arguments& with) {
  for (;;) {
    const uint64 heard = SharedInvalidMessageCounter;
    SPIPlanPtr made = SPI_prepare(sql, with.count, with.types);
    if (!made || SPI_keepplan(made) != 0) elog(ERROR, "could not prepare: %s", sql);
    if (heard == SharedInvalidMessageCounter) return made;
    SPI_freeplan(made);
  }
}

// Rewritten: a rule has made something else of it.
Result finish(const char* sql, int status, MemoryContext outside) {
  if (status < 0 || status == SPI_OK_REWRITTEN) elog(ERROR, "could not execute: %s", sql);
  MemoryContextSwitchTo(outside);
  const Result result = copy_rows();
  SPI_finish();
  return result;
}

}  // namespace

Value::Value(std::string_view text) : Value(TEXTOID, 0) {
  char* ascii = pnstrdup(text.data(), text.size());
  for (char* c = ascii; *c != '\0'; c++)
    if (IS_HIGHBIT_SET(*c)) *c = '?';
  datum = CStringGetTextDatum(ascii);
}

Value make_array(Oid element, Datum* values, int count, bool* nulls) {
  int16 size;
  bool by_value;
  char align;
  get_typlenbyvalalign(element, &size, &by_value, &align);
  int first = 1;
  return {get_array_type(element),
          PointerGetDatum(construct_md_array(values, nulls, 1, &count, &first, element, size, by_value, align))};
}

Value Row::value(int column) const {
  if (column < 1 || column > desc->natts) raise_bug("column %d of %d was read", column, desc->natts);
  bool null = false;
  const Datum found = heap_getattr(tuple, column, desc, &null);
  return {TupleDescAttr(desc, column - 1)->atttypid, found, null};
}

Datum Row::one_of(int column, std::initializer_list<Oid> types) const {
  const Value found = value(column);
  if (std::ranges::find(types, found.type) == types.end())
    raise_bug("column %d (%s) has type %u, and was read as type %u", column,
              NameStr(TupleDescAttr(desc, column - 1)->attname), found.type, *types.begin());
  return found.datum;
}

Datum Row::datum(int column, Oid type) const {
  const Value found = value(column);
  if ((type == ANYARRAYOID && type_is_array(found.type)) || (type == RECORDOID && type_is_rowtype(found.type)))
    return found.datum;
  return one_of(column, {type});
}

std::string_view Row::bytes(int column) const {
  const Datum stored = one_of(column, {TEXTOID, BYTEAOID, JSONOID});
  if (!stored) return {};
  MemoryContext before = MemoryContextSwitchTo(GetMemoryChunkContext(tuple));
  const struct varlena* bytes = PG_DETOAST_DATUM_PACKED(stored);
  MemoryContextSwitchTo(before);
  return {VARDATA_ANY(bytes), VARSIZE_ANY_EXHDR(bytes)};
}

const Row& Result::operator[](uint64 i) const {
  const uint64 returned = rows ? count : 0;
  if (i >= returned) raise_bug("row " UINT64_FORMAT " of " UINT64_FORMAT " was read", i + 1, returned);
  return rows[i];
}

Result run(Snapshot snapshot, const char* sql, std::initializer_list<Value> values) {
  Arguments with(values);
  MemoryContext outside = CurrentMemoryContext;
  connect();
  if (snapshot) PushActiveSnapshot(snapshot);
  const int status =
      SPI_execute_with_args(sql, with.count, with.types, with.values, with.nulls, snapshot != nullptr, 0);
  if (snapshot) PopActiveSnapshot();
  return finish(sql, status, outside);
}

Result Statement::run(std::initializer_list<Value> values) {
  Arguments with(values);
  MemoryContext outside = CurrentMemoryContext;
  connect();
  if (!plan_) plan_ = prepare_and_keep(sql_, with);
  return finish(sql_, SPI_execute_plan(plan_, with.values, with.nulls, false, 0), outside);
}

void Statement::forget_plan() {
  if (plan_) SPI_freeplan(std::exchange(plan_, nullptr));
}

Cursor::Cursor(Snapshot snapshot, const char* sql, std::initializer_list<Value> values)
    : rows_(AllocSetContextCreate(CurrentMemoryContext, "outbox cursor", ALLOCSET_DEFAULT_SIZES)) {
  Arguments with(values);
  connect();
  if (snapshot) PushActiveSnapshot(snapshot);
  portal_ =
      SPI_cursor_open_with_args(nullptr, sql, with.count, with.types, with.values, with.nulls, snapshot != nullptr, 0);
  if (snapshot) PopActiveSnapshot();
  SPI_finish();
}

Result Cursor::fetch(long most) {
  MemoryContextReset(rows_);
  connect();
  SPI_cursor_fetch(portal_, true, most);
  MemoryContext before = MemoryContextSwitchTo(rows_);
  const Result result = copy_rows();
  MemoryContextSwitchTo(before);
  SPI_finish();
  return result;
}

void Cursor::close() {
  connect();
  SPI_cursor_close(portal_);
  SPI_finish();
  MemoryContextDelete(rows_);
}

}  // namespace outbox::pg
