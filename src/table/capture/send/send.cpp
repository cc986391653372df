#include "table/capture/send/send.hpp"
#include "settings.hpp"
#include "table/capture/attempt.hpp"
#include "table/capture/send/copies.hpp"
#include "table/capture/send/failed.hpp"
#include "table/capture/state.hpp"

namespace outbox::capture {

namespace {

void append_row(StringInfo json, const Table& table, TupleTableSlot* row) {
  if (!row) return appendStringInfoString(json, "null");
  const text* written = DatumGetTextPP(table.json_of(row));
  appendBinaryStringInfo(json, VARDATA_ANY(written), static_cast<int>(VARSIZE_ANY_EXHDR(written)));
}

Datum debezium_envelope(const Table& table, Operation operation, TupleTableSlot* before, TupleTableSlot* after) {
  constexpr int64 epoch_ms = int64{POSTGRES_EPOCH_JDATE - UNIX_EPOCH_JDATE} * SECS_PER_DAY * 1000;
  const long long now_ms = GetCurrentTimestamp() / 1000 + epoch_ms;
  const Oid oid = table.definition().table;
  StringInfo json = makeStringInfo();
  appendStringInfoString(json, R"({"before":)");
  append_row(json, table, before);
  appendStringInfoString(json, R"(,"after":)");
  append_row(json, table, after);
  appendStringInfo(json, R"(,"source":{"connector":"postgresql","name":"outbox","ts_ms":%lld,"snapshot":"%s","db":)",
                   now_ms, operation == Operation::read ? "true" : "false");
  escape_json(json, get_database_name(MyDatabaseId));
  appendStringInfoString(json, R"(,"schema":)");
  escape_json(json, get_namespace_name(get_rel_namespace(oid)));
  appendStringInfoString(json, R"(,"table":)");
  escape_json(json, get_rel_name(oid));
  appendStringInfo(json, R"(,"txId":%u},"transaction":null,"op":"%c","ts_ms":%lld})", GetTopTransactionIdIfAny(),
                   "cudr"[static_cast<int>(operation)], now_ms);
  return PointerGetDatum(cstring_to_text_with_len(json->data, json->len));
}

// A row that is known to be far too large is not converted, since that takes several times its size in memory.
enqueue::Failed known_too_large(const Table& table, TupleTableSlot* before, TupleTableSlot* after) {
  // The dead letter of an event is its only copy.
  const int64 always_converted = int64{table.definition().key ? 4 : 64} * 1024 * 1024;
  Table::Size size;
  for (TupleTableSlot* row : {before, after})
    if (row) table.add_size_of(row, size);
  if (size.stored <= always_converted || size.least <= settings::max_message_bytes) return {};
  return {psprintf("The message would have at least %lld bytes, and outbox.max_message_bytes allows %d.",
                   static_cast<long long>(size.least), settings::max_message_bytes),
          enqueue::message_too_large};
}

// A backfill and a repair hold back by themselves, so outbox.backlog_limit does not refuse them.
void write_message(const Table& table, const enqueue::Message& message, enqueue::Refusal refusal) {
  if (table.batch) {
    if (settings::backlog_limit > 0) enqueue::check_backlog(enqueue::topic_of(message), refusal);
    table.batch->add(message);
    return;
  }
  const enqueue::Reserved reserved = enqueue::reserve(message);
  enqueue::write(message, reserved, refusal);
  table_close(reserved.leaf, NoLock);
}

// A dump without data brings a capture in the format avro, but not its schemas. The row must not go out as JSON then.
void enqueue_or_keep(Table& table, enqueue::Message message, Operation operation) {
  const enqueue::Failed failed =
      table.definition().format == Format::avro && !enqueue::has_schemas(message)
          ? enqueue::Failed{"The topic has no schema for the format avro.", enqueue::invalid_record}
          : enqueue::make_publishable(&message, {schema::Form::unknown, schema::Form::text});
  if (failed.reason) return keep_failed(table, message, failed, true);
  refuse_loop(table.definition(), message);
  write_message(table, message, operation == Operation::read ? enqueue::Refusal::never : enqueue::Refusal::possible);
}

}  // namespace

Content content_of(const Table& table, Operation operation, TupleTableSlot* before, TupleTableSlot* after) {
  const bool is_debezium = table.definition().format == Format::debezium;
  if (!after && !is_debezium && !table.definition().key) after = before;
  Content content{.failed = known_too_large(table, is_debezium ? before : nullptr, after)};
  if (content.failed.reason || (!after && !is_debezium)) return content;
  const auto convert = [&] {
    const Datum json = is_debezium ? debezium_envelope(table, operation, before, after) : table.json_of(after);
    content.payload = {pg::utf8_bytea(json, "row"), false};
  };
  if (operation != Operation::read || !table.fallible_columns())
    convert();
  else if (const ErrorData* error = attempt(is_bad_input, convert))  // Its message may quote the value.
    content.failed = {psprintf("The conversion of column %s to JSON fails with SQLSTATE %s.", table.fallible_columns(),
                               unpack_sql_state(error->sqlerrcode)),
                      enqueue::invalid_record};
  return content;
}

Datum published_key(const Table& table, Datum key) {
  const schema::Encoded encoded =
      schema::encode(table.definition().topic, schema::Part::key, key, schema::Form::unknown);
  return encoded.misfit ? key : encoded.bytes;
}

int64 send(Table& table, Operation operation, TupleTableSlot* before, TupleTableSlot* after) {
  TupleTableSlot* row = after ? after : before;
  const Content content = content_of(table, operation, before, after);
  enqueue::Message message{table.topic(), table.key_of(row), content.payload,
                           headers_of(operation, after ? table.json_nulls_of(after) : nullptr), true};
  if (const char* column = table.null_in_key(row)) {
    const char* reason = psprintf("Column %s of the key is NULL.", quote_identifier(column));
    keep_failed(table, message, {reason, enqueue::invalid_record}, !content.failed.reason);
    return 0;
  }
  if (content.failed.reason) keep_failed(table, message, content.failed, false);
  if (!content.payload.null) enqueue_or_keep(table, message, operation);
  message.payload = {};
  if (!after && table.definition().key) enqueue_or_keep(table, message, operation);
  return content.payload.null ? 0 : static_cast<int64>(toast_raw_datum_size(content.payload.value));
}

// Consumers of Debezium's format may heed only its envelope. One that lacks what the topic's schema demands is left out.
void send_removal(Table& table, Datum key, TupleTableSlot* with_key) {
  enqueue::Message message{table.topic(), {key, false}, {}, headers_of(Operation::remove), true};
  message.payload = content_of(table, Operation::remove, with_key, nullptr).payload;
  if (!message.payload.null && !enqueue::make_publishable(&message, {schema::Form::bytes, schema::Form::text}).reason)
    write_message(table, message, enqueue::Refusal::never);
  write_message(table, {table.topic(), {key, false}, {}, message.headers}, enqueue::Refusal::never);
}

// A key of bytes may be no text for a header. Bytes are equal in the same way everywhere, so no consumer needs the header then.
void send_former_key(Table& table, Datum key, TupleTableSlot* row) {
  StringInfo header = makeStringInfo();
  appendStringInfoString(header, R"({"outbox-former-key": "true")");
  if (row) {
    const std::string_view bytes = pg::view_of(table.key_of(row).value);
    if (const text* present = pg::from_utf8(bytes.data(), static_cast<int>(bytes.size()))) {
      appendStringInfoString(header, R"(, "outbox-present-key": )");
      escape_json(header, text_to_cstring(present));
    }
  }
  appendStringInfoChar(header, '}');
  write_message(table, {table.topic(), {key, false}, {}, with_header(headers_of(Operation::remove), header->data)},
                enqueue::Refusal::never);
}

}  // namespace outbox::capture
