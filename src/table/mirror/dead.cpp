#include "table/mirror/dead.hpp"

#include "base/pg/error.hpp"
#include "base/pg/text.hpp"
#include "receive/fetch/arguments.hpp"
#include "table/mirror/key_text.hpp"
#include "table/mirror/misfit.hpp"

namespace outbox::mirror {

namespace {

// Server code.
pg::Value column_numbers(std::span<const int> columns) {
  if (columns.empty()) return {INT4ARRAYOID, PointerGetDatum(construct_empty_array(INT4OID))};
  return pg::array(columns, [](int column) { return column + 1; });
}

std::vector<Input> inputs_in(const pg::Result& rows) {
  enum : int {
    id_at = 1,
    partition_at,
    offset_at,
    key_at,
    payload_at,
    op_at,
    failed_at,
    overwritten_at,
    nulls_at,
    hash_at
  };
  std::vector<Input> inputs;
  for (const pg::Row& row : rows) {
    const auto bytes = [&row](int at) {
      return row.is_null(at) ? std::nullopt : std::optional(pg::call([&] { return row.bytes(at); }));
    };
    Input& input =
        inputs.emplace_back(Input{row.int4(partition_at), row.int8(offset_at), bytes(key_at), bytes(payload_at),
                                  bytes(op_at).value_or(""), false, row.value(id_at), row.int8(failed_at)});
    input.json_nulls = bytes(nulls_at).value_or("");
    input.key_hash = bytes(hash_at).value_or("");
    input.is_overtaken = !row.is_null(overwritten_at);
    if (!input.is_overtaken) continue;
    ArrayType* numbers = pg::call([&row] { return DatumGetArrayTypeP(row.datum(overwritten_at, INT2ARRAYOID)); });
    const std::size_t count = ARR_NDIM(numbers) > 0 ? ARR_DIMS(numbers)[0] : 0;
    for (const int16 number : std::span(reinterpret_cast<int16*>(ARR_DATA_PTR(numbers)), count))
      input.overwritten.push_back(number - 1);
  }
  return inputs;
}

}  // namespace

void store_dead(const Target& target, const kafka::Record& record, const ErrorData& error, const Remains& remains) {
  static pg::Statement store{"SELECT outbox._store_mirror_dead($1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11, $12)"};
  const std::string no_topic;
  pg::call([&] {
    const auto [topic, partition, offset, key, payload, headers, time] = consume::arguments_of(no_topic, record);
    const char* reason = error.hint ? psprintf("%s: %s", error.message, error.hint) : error.message;
    const pg::Value columns = remains.columns ? column_numbers(*remains.columns) : pg::Value(INT4ARRAYOID, 0, true);
    const char* state = unpack_sql_state(error.sqlerrcode);
    store(target.subscription, partition, offset, key, payload, headers, time, state, reason,
          consume::bytea_of(remains.key), consume::bytea_of(remains.version), columns);
  });
}

std::vector<Overtaken> find_overtaken(const Target& target, std::span<const Written> written) {
  static pg::Statement find{"SELECT * FROM outbox._find_overtaken($1, $2, $3, $4, $5)"};
  std::vector<Overtaken> found;
  if (written.empty()) return found;
  const pg::Result rows = pg::call([&] {
    return find(target.subscription, pg::array(written, [](const Written& one) { return consume::bytea_of(one.key); }),
                pg::array(written, [](const Written& one) { return one.change->input->partition; }),
                pg::array(written, [](const Written& one) { return one.change->input->offset; }),
                pg::array(written, [](const Written& one) {
                  return pg::Value(TIMESTAMPTZOID, TimestampTzGetDatum(one.change->input->failed_at));
                }));
  });
  for (const pg::Row& row : rows)
    found.push_back({written[row.int8(1) - 1].change, row.value(2), row.is_null(3) ? nullptr : pg::call([&row] {
                       return TextDatumGetCString(row.datum(3, BYTEAOID));
                     })});
  return found;
}

void note_overtaken(const Target& target, const Overtaken& overtaken) {
  static pg::Statement note{"SELECT outbox._note_overtaken($1, $2, $3, $4, $5)"};
  const Change& by = *overtaken.by;
  std::vector<int> columns;
  for (int column = 0; column < std::ssize(by.given); column++)
    if (by.given[column]) columns.push_back(column);
  const bool replaces_row = by.deletes || by.is_whole(target);
  pg::call(
      [&] { note(overtaken.record_id, by.input->partition, by.input->offset, replaces_row, column_numbers(columns)); });
}

std::vector<Input> load_dead(const Target& target, const pg::Value& record_id) {
  static pg::Statement load{"SELECT * FROM outbox._load_mirror_dead($1, $2)"};
  return inputs_in(pg::call([&] { return load(target.subscription, record_id); }));
}

std::vector<Input> load_due(const Target& target) {
  static pg::Statement load{"SELECT * FROM outbox._read_mirror_dead($1, outbox._due_records($1))"};
  return inputs_in(pg::call([&] { return load(target.subscription); }));
}

std::vector<Input> load_deletes(const Target& target, TimestampTz failed_after) {
  static pg::Statement load{"SELECT * FROM outbox._read_mirror_dead($1, outbox._next_dead_deletes($1, $2))"};
  const pg::Value after(TIMESTAMPTZOID, TimestampTzGetDatum(failed_after));
  return inputs_in(pg::call([&] { return load(target.subscription, after); }));
}

void note_retried(const Target& target, const Input* last) {
  static pg::Statement note{"UPDATE outbox._mirror SET retried_until = $2 WHERE name OPERATOR(pg_catalog.=) $1"};
  pg::call([&] {
    note(target.subscription, pg::Value(TIMESTAMPTZOID, TimestampTzGetDatum(last ? last->failed_at : 0), !last));
  });
}

void check_same_key(const Target& target, const Change& of_dead) {
  const std::string text = key_text(target, of_dead.values);
  const std::string_view hash =
      pg::call([&text] { return pg::view_of(DirectFunctionCall1(sha256_bytea, consume::bytea_of(text).datum)); });
  if (hash != of_dead.input->key_hash)
    throw Misfit{ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE,
                 "the key has another form than when the record failed, so it might overwrite a newer row: call "
                 "outbox.repair_mirror()"};
}

void settle_conflict(const Input& dead) {
  static pg::Statement settle{"SELECT outbox._settle_mirror_dead($1, NULL)"};
  pg::call([&dead] { settle(dead.record_id); });
}

}  // namespace outbox::mirror
