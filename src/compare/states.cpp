#include "compare/states.hpp"

#include <new>

#include "capture/send/send.hpp"
#include "capture/state.hpp"
#include "pg/error.hpp"
#include "pg/text.hpp"

namespace outbox::compare {

namespace {

// Nothing equals a row without a message, or a record that cannot be read.
constexpr std::uint64_t failed_row = 1;
constexpr std::uint64_t unreadable_record = 2;

// Server code.
const char* quoted_name(const FormData_pg_attribute* column) {
  StringInfo json = makeStringInfo();
  escape_json(json, NameStr(column->attname));
  return pg_server_to_any(json->data, json->len, PG_UTF8);
}

// Server code.
bool has_default(Oid table, const char* column) {
  constexpr const char* select = "SELECT FROM outbox._defaulted_columns WHERE source = $1 AND name = quote_ident($2)";
  return capture::has_shapes() && capture::call_state(select, pg::oid_value(table), column).count > 0;
}

}  // namespace

States::States(Oid table, Oid function) : table_(table), function_(function) {
  TupleDesc columns = pg::call([this] {
    Relation relation = table_open(table_, NoLock);
    const capture::Table captured(relation, function_);
    topic_ = pstrdup(captured.definition().topic);
    is_debezium_ = captured.definition().format == capture::Format::debezium;
    has_schemas_ = schema::of_topic(topic_, schema::Part::key) || schema::of_topic(topic_, schema::Part::value);
    origin_ = capture::own_origin();
    scratch_ = capture::make_row_context();
    TupleDesc published = CreateTupleDescCopy(captured.published_columns());
    table_close(relation, NoLock);
    return published;
  });
  std::vector<Digest::Column> published;
  for (int i = 0; i < columns->natts; i++) {
    const FormData_pg_attribute* column = TupleDescAttr(columns, i);
    published.push_back({pg::call([column] { return quoted_name(column); }),
                         pg::call([=] { return has_default(table, NameStr(column->attname)); })});
  }
  digest_ = Digest(std::move(published));
}

void States::close() {
  keys_.close();
  pg::call([this] { MemoryContextDelete(scratch_); });
}

// Server code. nullopt for Debezium's envelope of a delete. The id of a schema and the times of an envelope do not count.
std::optional<std::uint64_t> States::digest_of(std::string_view payload, std::string_view json_nulls) const {
  std::optional<std::string_view> json = schema::id_in(payload) != 0 ? schema::try_decode(payload) : payload;
  if (json && is_debezium_) json = member_of(*json, "\"after\"");
  if (is_debezium_ && json == "null") return std::nullopt;
  return json ? digest_.of(*json, json_nulls).value_or(unreadable_record) : unreadable_record;
}

// Server code. The row takes the way of a message, through the schema and back, which may round its values.
KeyState States::state_of(const capture::Table& table, TupleTableSlot* row) {
  KeyState state{.place = row->tts_tableOid, .digest = failed_row};
  const enqueue::Field key = table.key_of(row);
  state.key_at = keys_.append(key.null ? "" : pg::view_of(key.value));
  // A row without a key is missing, whatever the topic has.
  if (table.null_in_key(row)) {
    state.key = {0, static_cast<std::uint64_t>(state.key_at)};
    return state;
  }
  state.key = hash_of(pg::view_of(has_schemas_ ? capture::published_key(table, key.value) : key.value));
  const capture::Content content = capture::content_of(table, capture::Operation::read, nullptr, row);
  if (content.failed.reason) return state;
  const schema::Encoded encoded =
      has_schemas_ ? schema::encode(topic_, schema::Part::value, content.payload.value, schema::Form::text)
                   : schema::Encoded{content.payload.value};
  const char* json_nulls = table.json_nulls_of(row);
  json_nulls = json_nulls ? pg_server_to_any(json_nulls, static_cast<int>(strlen(json_nulls)), PG_UTF8) : "";
  state.digest =
      digest_of(pg::view_of(encoded.misfit ? content.payload.value : encoded.bytes), json_nulls).value_or(failed_row);
  return state;
}

void States::read_leaf(Oid oid, Snapshot snapshot, const std::function<void(std::span<const KeyState>)>& take) {
  Relation leaf = pg::call([oid] { return table_open(oid, NoLock); });
  auto* table = pg::call([&] { return new (palloc(sizeof(capture::Table))) capture::Table(leaf, function_); });
  TupleTableSlot* row = pg::call([leaf] { return table_slot_create(leaf, nullptr); });
  TableScanDesc scan = pg::call([=] { return table_beginscan(leaf, snapshot, 0, nullptr); });
  std::array<KeyState, 256> some;
  for (std::size_t count = some.size(); count == some.size();) {
    count = 0;
    pg::call([&] {
      table->as_owner([&] {
        while (count < some.size() && table_scan_getnextslot(scan, ForwardScanDirection, row)) {
          CHECK_FOR_INTERRUPTS();
          MemoryContext before = MemoryContextSwitchTo(scratch_);
          if (table->includes(row)) some[count++] = state_of(*table, row);
          MemoryContextSwitchTo(before);
          MemoryContextReset(scratch_);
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

void States::read_rows(Snapshot snapshot, const std::function<void(std::span<const KeyState>)>& take) {
  List* leaves = pg::call([this] {
    Relation table = table_open(table_, NoLock);
    List* found = capture::leaves_of(table, AccessShareLock);
    table_close(table, NoLock);
    return found;
  });
  for (int i = 0; i < list_length(leaves); i++) read_leaf(list_nth_oid(leaves, i), snapshot, take);
}

KeyState States::state_of(const kafka::Record& record) {
  const std::string_view key = record.key.value_or("");
  KeyState state{hash_of(key),
                 static_cast<std::uint32_t>(record.partition),
                 KeyState::Of::tombstone,
                 Origin::unknown,
                 record.offset,
                 record.timestamp_ms};

  std::string_view json_nulls;
  for (const kafka::Record::Header& header : record.headers) {
    if (header.name == enqueue::json_nulls_header) json_nulls = header.value.value_or("");
    if (header.name == enqueue::origin_header && origin_)
      state.origin = header.value == origin_ ? Origin::own : Origin::other;
  }
  if (!record.payload) return state;
  pg::call([&] {
    MemoryContext before = MemoryContextSwitchTo(scratch_);
    const std::optional<std::uint64_t> digest = digest_of(*record.payload, json_nulls);
    MemoryContextSwitchTo(before);
    MemoryContextReset(scratch_);
    if (!digest) return;
    state.of = KeyState::Of::record;
    state.digest = *digest;
    state.key_at = keys_.append(key);
  });
  return state;
}

KeyState States::of_later_message(std::string_view key) {
  return {.key = hash_of(key), .of = KeyState::Of::later_message};
}

}  // namespace outbox::compare
