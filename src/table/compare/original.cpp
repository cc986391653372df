#include "table/compare/original.hpp"

#include <array>

#include "base/pg/error.hpp"
#include "base/pg/text.hpp"
#include "table/capture/send/headers.hpp"
#include "table/capture/send/send.hpp"
#include "table/capture/state.hpp"
#include "table/compare/unasked.hpp"

namespace outbox::compare {

namespace {

// Server code.
const char* quoted_name(const FormData_pg_attribute* column) {
  StringInfo json = makeStringInfo();
  escape_json(json, NameStr(column->attname));
  return pg_server_to_any(json->data, json->len, PG_UTF8);
}

// Server code.
bool has_default(Oid table, const char* column) {
  constexpr const char* select = "SELECT FROM outbox._defaulted_columns WHERE source = $1 AND name = quote_ident($2)";
  return capture::call_state(select, pg::oid_value(table), column).count > 0;
}

// Server code.
std::int64_t rows_since_ms(Oid table) {
  constexpr const char* select =
      "SELECT pg_catalog.max(time_ms) FROM outbox._rows_since WHERE source OPERATOR(pg_catalog.=) $1";
  return capture::call_state(select, pg::oid_value(table))[0].int8(1);
}

// Server code.
const char* description_to_read_by(Oid table) {
  constexpr const char* select =
      "SELECT description FROM outbox._unrewritten_tables WHERE source OPERATOR(pg_catalog.=) $1";
  const pg::Result rows = capture::call_state(select, pg::oid_value(table));
  return rows.count > 0 ? pg::in_utf8(rows[0].text(1)) : "";
}

// Server code.
KeyState state_of_tuple(States& states, const capture::Table& table, TupleTableSlot* row) {
  const enqueue::Field key = table.key_of(row);
  if (table.null_in_key(row)) return states.state_without_key(key.null ? "" : pg::view_of(key.value));
  const capture::Content content = capture::content_of(table, capture::Operation::read, nullptr, row);
  const char* json_nulls = content.failed.reason ? nullptr : table.json_nulls_of(row);
  json_nulls = json_nulls ? pg_server_to_any(json_nulls, static_cast<int>(strlen(json_nulls)), PG_UTF8) : "";
  KeyState state = states.state_of_row(
      pg::view_of(key.value), content.failed.reason ? std::nullopt : std::optional(pg::view_of(content.payload.value)),
      json_nulls);
  state.place = row->tts_tableOid;
  return state;
}

}  // namespace

Published OwnTable::describe() {
  Relation relation = pg::call([this] { return table_open(table_, NoLock); });
  auto* table = pg::call([&] { return new (palloc(sizeof(capture::Table))) capture::Table(relation, function_); });
  const char* origin = pg::call([] { return capture::own_origin(); });
  Published published{table->definition().topic, origin ? origin : "",
                      table->definition().format == capture::Format::debezium};
  published.rows_since_ms = pg::call([this] { return rows_since_ms(table_); });
  published.description = mirror::Description::parse(pg::call([this] { return description_to_read_by(table_); }));
  TupleDesc columns = pg::call([table] { return table->published_columns(); });
  for (int i = 0; i < columns->natts; i++) {
    const FormData_pg_attribute* column = TupleDescAttr(columns, i);
    published.columns.push_back({pg::call([column] { return quoted_name(column); }),
                                 pg::call([&] { return has_default(table_, NameStr(column->attname)); })});
  }
  pg::call([relation] { table_close(relation, NoLock); });
  return published;
}

void OwnTable::read_leaf(Oid oid, Snapshot snapshot, States& states, const Take& take) const {
  Relation leaf = pg::call([oid] { return table_open(oid, NoLock); });
  auto* table = pg::call([&] { return new (palloc(sizeof(capture::Table))) capture::Table(leaf, function_); });
  TupleTableSlot* row = pg::call([leaf] { return table_slot_create(leaf, nullptr); });
  TableScanDesc scan = pg::call([=] { return pg::begin_table_scan(leaf, snapshot); });
  std::array<KeyState, 256> some;
  for (std::size_t count = some.size(); count == some.size();) {
    count = 0;
    pg::call([&] {
      table->as_owner([&] {
        while (count < some.size() && table_scan_getnextslot(scan, ForwardScanDirection, row)) {
          CHECK_FOR_INTERRUPTS();
          states.in_scratch([&] {
            if (table->includes(row)) some[count++] = state_of_tuple(states, *table, row);
          });
        }
      });
    });
    take({some.data(), count});
  }
  pg::call([=] {
    table_endscan(scan);
    ExecDropSingleTupleTableSlot(row);
    table_close(leaf, NoLock);
  });
}

void OwnTable::read_rows(Snapshot log, States& states, const Take& take) {
  List* leaves = pg::call([this] {
    Relation table = table_open(table_, NoLock);
    List* found = capture::leaves_of(table, AccessShareLock);
    table_close(table, NoLock);
    return found;
  });
  for (int i = 0; i < list_length(leaves); i++) read_leaf(list_nth_oid(leaves, i), log, states, take);
}

void OwnTable::await_published(const char* topic) {
  pg::call([topic] { compare::await_published(topic); });
}

}  // namespace outbox::compare
