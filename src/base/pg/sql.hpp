// SQL from C++. Server code.
//
//   pg::sql("DELETE FROM outbox._parked WHERE lane = $1 AND topic = $2", lane, topic).count
//   for (const pg::Row& row : pg::sql("SELECT id, reason FROM …")) use(row.int8(1), row.text(2));
//
// Wherever there is a transaction: each call connects to SPI and finishes. The rows belong to the caller's memory context.
#pragma once

#include <functional>
#include <initializer_list>
#include <string_view>
#include <utility>

#include "base/pg/postgres.hpp"

namespace outbox::pg {

// An argument of a statement. Its C++ type says which one it has in SQL; others are named.
struct Value {
  Value(bool value) : Value(BOOLOID, BoolGetDatum(value)) {}
  Value(int32 value) : Value(INT4OID, Int32GetDatum(value)) {}
  Value(int64 value) : Value(INT8OID, Int64GetDatum(value)) {}
  Value(uint64 value) : Value(XID8OID, UInt64GetDatum(value)) {}
  // Text of this database, or NULL.
  Value(const char* text) : Value(TEXTOID, text ? CStringGetTextDatum(text) : 0, text == nullptr) {}
  // Text that Kafka gives or takes, as topics and reasons. What is not ASCII becomes '?': the database might not be able to
  // store it.
  Value(std::string_view text);
  Value(Oid type, Datum datum, bool null = false) : type(type), datum(datum), null(null) {}

  Oid type;
  Datum datum;
  bool null;
};

inline Value oid_value(Oid oid) { return {OIDOID, ObjectIdGetDatum(oid)}; }
// An argument of the function that is being called.
inline Value argument(FunctionCallInfo fcinfo, Oid type, int i) { return {type, PG_GETARG_DATUM(i), PG_ARGISNULL(i)}; }

Value make_array(Oid element, Datum* values, int count, bool* nulls = nullptr);

// Of a list that is not empty. `part`: what of each becomes an element, like &Refused::id.
template <class List, class Part = std::identity>
Value array(const List& list, Part part = {}) {
  auto* values = static_cast<Datum*>(palloc(sizeof(Datum) * std::size(list)));
  auto* nulls = static_cast<bool*>(palloc(std::size(list)));
  Oid type = InvalidOid;
  int count = 0;
  for (const auto& one : list) {
    const Value value(std::invoke(part, one));
    type = value.type;
    nulls[count] = value.null;
    values[count++] = value.datum;
  }
  return make_array(type, values, count, nulls);
}

// Columns are counted from 1. NULL is 0, false, nullptr or a view without data. A column that is missing or has another type is an
// error. C++ code may call all but text() and bytes().
struct Row {
  HeapTuple tuple;
  TupleDesc desc;

  [[nodiscard]] bool is_null(int column) const { return value(column).null; }
  // With the type that it has, as an argument of another statement.
  [[nodiscard]] Value value(int column) const;
  // ANYARRAYOID stands for an array of any type, and RECORDOID for any row. These two are server code.
  [[nodiscard]] Datum datum(int column, Oid type) const;
  [[nodiscard]] bool boolean(int column) const { return DatumGetBool(one_of(column, {BOOLOID})); }
  [[nodiscard]] int32 int4(int column) const { return DatumGetInt32(one_of(column, {INT4OID, INT2OID})); }
  [[nodiscard]] int64 int8(int column) const {
    return DatumGetInt64(one_of(column, {INT8OID, TIMESTAMPTZOID, XID8OID, INT4OID}));
  }
  [[nodiscard]] uint64 xid8(int column) const { return DatumGetUInt64(one_of(column, {XID8OID})); }
  [[nodiscard]] Oid oid(int column) const {
    return DatumGetObjectId(one_of(column, {OIDOID, REGCLASSOID, REGPROCOID, REGPROCEDUREOID, REGROLEOID}));
  }
  // Of any type, as SQL shows it.
  [[nodiscard]] char* text(int column) const { return is_null(column) ? nullptr : SPI_getvalue(tuple, desc, column); }
  // Of a text or bytea; valid as long as the row.
  [[nodiscard]] std::string_view bytes(int column) const;

 private:
  [[nodiscard]] Datum one_of(int column, std::initializer_list<Oid> types) const;
};

struct Result {
  uint64 count = 0;  // of rows that were returned, or changed
  Row* rows = nullptr;

  [[nodiscard]] const Row* begin() const { return rows; }
  [[nodiscard]] const Row* end() const { return rows ? rows + count : nullptr; }
  // An error if there is no such row.
  const Row& operator[](uint64 i) const;
};

// A statement that this process runs again and again: it is parsed and planned once, not each time.
//   static pg::Statement forget{"DELETE FROM … WHERE lane = $1"};
//   forget(lane);
// The plan follows changes of the tables; it must be good for any size of them, as in our processes, which plan without
// sequential scans.
class Statement {
 public:
  explicit constexpr Statement(const char* sql) : sql_(sql) {}
  template <class... Values>
  Result operator()(const Values&... values) {
    return run({Value(values)...});
  }
  // The text that the constructor was given has changed, so the next call parses it again.
  void forget_plan();

 private:
  Result run(std::initializer_list<Value> values);

  const char* sql_;
  SPIPlanPtr plan_ = nullptr;
};

// `snapshot`: nullptr for a new one. With one given, the statement sees just that, and cannot write.
Result run(Snapshot snapshot, const char* sql, std::initializer_list<Value> values);

template <class... Values>
Result sql(const char* sql, const Values&... values) {
  return run(nullptr, sql, {Value(values)...});
}
template <class... Values>
Result sql(Snapshot snapshot, const char* sql, const Values&... values) {
  return run(snapshot, sql, {Value(values)...});
}

// Runs `body` with these settings. After an error, the abort of the transaction or subtransaction takes them back.
template <class F>
auto with_settings(std::initializer_list<std::pair<const char*, const char*>> settings, F&& body) {
  const int guc_level = NewGUCNestLevel();
  for (const auto& [name, value] : settings)
    (void)set_config_option(name, value, PGC_USERSET, PGC_S_SESSION, GUC_ACTION_SAVE, true, 0, false);
  const auto result = body();
  AtEOXact_GUC(true, guc_level);
  return result;
}

// For rows that are too many, or too large, to have them all at once.
class Cursor {
 public:
  // `snapshot`: as above.
  Cursor(Snapshot snapshot, const char* sql, std::initializer_list<Value> values);
  // Valid until the next call.
  Result fetch(long most);
  void close();

 private:
  Portal portal_;
  MemoryContext rows_;
};

}  // namespace outbox::pg
