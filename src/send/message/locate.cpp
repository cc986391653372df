// Gets the message id of an acknowledgement, and returns the segment and the topic of its message. Server code.
//
// It finds the row that outbox._find_row() finds, but without a query, and faster from the second call of a process on.
#include <charconv>

#include "base/pg/error.hpp"
#include "base/pg/lookup.hpp"
#include "send/message/log_map.hpp"
#include "write/enqueue/message.hpp"

namespace outbox::message {

namespace {

Relation open_table(const char* name) { return table_open(pg::relation_oid(name), AccessShareLock); }

// A copy of the first row that the primary key finds for these keys, or nullptr.
HeapTuple first_row(Relation table, ScanKey keys, int count) {
  Relation index = index_open(pg::primary_key_index(table), AccessShareLock);
  SysScanDesc scan = systable_beginscan_ordered(table, index, GetActiveSnapshot(), count, keys);
  HeapTuple row = heap_copytuple(systable_getnext_ordered(scan, ForwardScanDirection));
  systable_endscan_ordered(scan);
  index_close(index, AccessShareLock);
  return row;
}

// Both tables begin with their primary key, and the id follows. That of a dead letter also has `replayed`, which is empty here.
bool read_noted_id(const char* name, int key_columns, const pg_uuid_t* message_id, int64* id) {
  Relation table = open_table(name);
  ScanKeyData keys[2];
  ScanKeyInit(&keys[0], 1, BTEqualStrategyNumber, F_UUID_EQ, PointerGetDatum(message_id));
  ScanKeyInit(&keys[1], 2, BTEqualStrategyNumber, F_TEXTEQ, CStringGetTextDatum(""));
  HeapTuple row = first_row(table, keys, key_columns);
  if (row) *id = DatumGetInt64(pg::not_null(row, key_columns + 1, RelationGetDescr(table)));
  table_close(table, NoLock);
  return row != nullptr;
}

// A message id does not hold the id of its row if it was given, or if the message was resent, scheduled or fetched from a source. Such a
// message may have got its row just now.
Wanted row_of(const pg_uuid_t* message_id, bool is_older_than_statement) {
  int64 id = 0;
  if (read_noted_id("_dead_letter", 2, message_id, &id) || read_noted_id("_released", 1, message_id, &id))
    return {message_id, id, false};
  uint32 low_bits = 0;
  memcpy(&low_bits, message_id->data + UUID_LEN - sizeof low_bits, sizeof low_bits);
  return {message_id, pg_ntoh32(low_bits), is_older_than_statement};
}

// A parked message outlives its segment.
Located find_in_parked(const Wanted& wanted) {
  Relation table = open_table("_parked_message");
  Located found;
  for (int64 id = wanted.id; !found.topic;) {
    ScanKeyData key;
    ScanKeyInit(&key, enqueue::Column::id, BTGreaterEqualStrategyNumber, F_INT8GE, Int64GetDatum(id));
    HeapTuple row = first_row(table, &key, 1);
    if (!row) break;
    const int64 row_id = DatumGetInt64(pg::not_null(row, enqueue::Column::id, RelationGetDescr(table)));
    if (row_id == id) found = located_if_wanted(row, table, wanted);
    id = wanted.first_id_from(Max(row_id, id + 1));
  }
  table_close(table, NoLock);
  return found;
}

// `message_id` may be nullptr. All columns are null if there is no such message. Only outbox._locate_row() has the last two.
Datum result_for(FunctionCallInfo fcinfo, const pg_uuid_t* message_id, bool is_older_than_statement) {
  Located found;
  if (message_id) {
    const Wanted wanted = row_of(message_id, is_older_than_statement);
    found = find_in_segments(wanted);
    if (!found.topic) found = find_in_parked(wanted);
  }
  Datum values[] = {PointerGetDatum(message_id), Int32GetDatum(found.segment), PointerGetDatum(found.topic),
                    found.enqueued_at, found.headers};
  bool nulls[] = {!found.topic, !found.topic, !found.topic, !found.topic, !found.headers};
  return HeapTupleGetDatum(heap_form_tuple(pg::result_columns(fcinfo), values, nulls));
}

// Takes only the form 8-4-4-4-12, in any letter case.
bool parse_uuid(const bytea* key, pg_uuid_t* uuid) {
  constexpr int length = 2 * UUID_LEN + 4;
  if (VARSIZE_ANY_EXHDR(key) != length) return false;
  const char* next = VARDATA_ANY(key);
  for (int i = 0; i < UUID_LEN; i++, next += 2) {
    if ((i == 4 || i == 6 || i == 8 || i == 10) && *next++ != '-') return false;
    const auto [end, error] = std::from_chars(next, next + 2, uuid->data[i], 16);
    if (error != std::errc{} || end != next + 2) return false;
  }
  return true;
}

Datum locate(PG_FUNCTION_ARGS) { return result_for(fcinfo, PG_ARGISNULL(0) ? nullptr : PG_GETARG_UUID_P(0), false); }

// The record answers a message that was published, and it was fetched before the transaction that handles it began.
Datum locate_by_key(PG_FUNCTION_ARGS) {
  pg_uuid_t message_id;
  const bool is_id = !PG_ARGISNULL(0) && parse_uuid(PG_GETARG_BYTEA_PP(0), &message_id);
  return result_for(fcinfo, is_id ? &message_id : nullptr, true);
}

}  // namespace
}  // namespace outbox::message

OUTBOX_SERVER_FUNCTION(outbox_locate, outbox::message::locate);
OUTBOX_SERVER_FUNCTION(outbox_locate_by_key, outbox::message::locate_by_key);
