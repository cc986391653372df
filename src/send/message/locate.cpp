// Gets the message id of an acknowledgement, and returns the segment and the topic of its message. Server code.
//
// It finds the row that outbox._find_row() finds, but without a query, and faster from the second call of a process on.
// It also finds the *holder* of an id that a producer gives: the message that already has this id. Nearly always there is none.
#include <charconv>

#include "base/pg/error.hpp"
#include "base/pg/lookup.hpp"
#include "send/message/log_map.hpp"
#include "write/enqueue/message.hpp"

namespace outbox::message {

namespace {

Relation open_table(const char* name) { return table_open(pg::relation_oid(name), AccessShareLock); }

// A copy of the first row that the primary key finds for these keys, or nullptr.
HeapTuple first_row(Relation table, ScanKey keys, int count, Snapshot snapshot = GetActiveSnapshot()) {
  Relation index = index_open(pg::primary_key_index(table), AccessShareLock);
  SysScanDesc scan = systable_beginscan_ordered(table, index, snapshot, count, keys);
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

// Of an id that outbox.enqueue() has made (write/enqueue/insert.cpp).
uint32 low_bits_in(const pg_uuid_t* message_id) {
  uint32 low_bits = 0;
  memcpy(&low_bits, message_id->data + UUID_LEN - sizeof low_bits, sizeof low_bits);
  return pg_ntoh32(low_bits);
}

TimestampTz time_in(const pg_uuid_t* message_id) {
  constexpr int64 epoch_ms = int64{POSTGRES_EPOCH_JDATE - UNIX_EPOCH_JDATE} * SECS_PER_DAY * 1000;
  uint64 high_bits = 0;
  memcpy(&high_bits, message_id->data, sizeof high_bits);
  return (static_cast<int64>(pg_ntoh64(high_bits) >> 16) - epoch_ms) * 1000;
}

// A message id does not hold the id of its row if it was given, or if the message was resent, scheduled or fetched from a source. Such a
// message may have got its row just now.
Wanted row_of(const pg_uuid_t* message_id, bool is_older_than_statement) {
  int64 id = 0;
  if (read_noted_id("_dead_letter", 2, message_id, &id) || read_noted_id("_released", 1, message_id, &id))
    return {message_id, id, false};
  return {message_id, low_bits_in(message_id), is_older_than_statement};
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

// Producers write to these tables. A read with the transaction's snapshot would take predicate locks, by which SERIALIZABLE producers
// fail each other. PostgreSQL takes none for SnapshotSelf.
HeapTuple latest_row(Relation table, AttrNumber message_id_column, const pg_uuid_t* message_id) {
  ScanKeyData key;
  ScanKeyInit(&key, message_id_column, BTEqualStrategyNumber, F_UUID_EQ, PointerGetDatum(message_id));
  return first_row(table, &key, 1, SnapshotSelf);
}

Located find_in_scheduled(const pg_uuid_t* message_id) {
  enum : AttrNumber { enqueued_at_column = 4, message_id_column, topic_column };
  Relation table = open_table("_scheduled");
  pg::require_columns(table, {TIMESTAMPTZOID, INT8OID, XID8OID, TIMESTAMPTZOID, UUIDOID, TEXTOID}, 0);
  Located found;
  if (HeapTuple row = latest_row(table, message_id_column, message_id)) {
    found.topic = DatumGetTextPCopy(pg::not_null(row, topic_column, RelationGetDescr(table)));
    found.enqueued_at = pg::not_null(row, enqueued_at_column, RelationGetDescr(table));
  }
  table_close(table, NoLock);
  return found;
}

// The segments in which a message with an id of this time can be, newest first. They are those that were open then, and
// those that a clock that was ahead may have stamped: the newest one, and any whose time is after that of a newer one.
// If the log begins later, its oldest segment may have a copy that outbox.adopt() has made.
List* segments_at(TimestampTz time) {
  enum : AttrNumber { segment_column = 1, opened_at_column = 4 };
  constexpr int64 leeway = USECS_PER_MINUTE;  // for a roll that commits late, and for a clock that was set back
  Relation table = open_table("_segment");
  pg::require_columns(table, {INT4OID, INT4OID, INT4OID, TIMESTAMPTZOID}, 0);
  Relation index = index_open(pg::primary_key_index(table), AccessShareLock);
  SysScanDesc scan = systable_beginscan_ordered(table, index, GetActiveSnapshot(), 0, nullptr);
  List* segments = NIL;
  int32 oldest = 0;
  TimestampTz earliest = DT_NOEND;  // of the newer segments
  while (HeapTuple row = systable_getnext_ordered(scan, BackwardScanDirection)) {
    oldest = DatumGetInt32(pg::not_null(row, segment_column, RelationGetDescr(table)));
    const TimestampTz opened_at = DatumGetTimestampTz(pg::not_null(row, opened_at_column, RelationGetDescr(table)));
    if (segments == NIL || opened_at > earliest || opened_at <= time + leeway) segments = lappend_int(segments, oldest);
    earliest = Min(earliest, opened_at);
    if (opened_at < time - leeway) break;
  }
  systable_endscan_ordered(scan);
  index_close(index, AccessShareLock);
  table_close(table, NoLock);
  return segments == NIL ? NIL : list_append_unique_int(segments, oldest);
}

// It is next to certain that the application has made the id itself, so a segment that is locked is left out.
Located find_generated(const Wanted& wanted) {
  const List* segments = segments_at(time_in(wanted.message_id));
  const int64 newest_id =
      DatumGetInt64(DirectFunctionCall1(pg_sequence_last_value, ObjectIdGetDatum(pg::relation_oid("_message_id"))));
  Located found;
  for (int i = 0; i < list_length(segments) && !found.topic; i++)
    found = find_unless_locked(list_nth_int(segments, i), wanted, newest_id);
  return found;
}

// The caller has looked among the dead letters. A scheduled message moves to outbox._released, so that table is read later.
Located find_holder(const pg_uuid_t* message_id) {
  enum : AttrNumber { message_id_column = 1, id_column, segment_column };
  Located found = find_in_scheduled(message_id);
  if (found.topic) return found;
  Wanted wanted{message_id, low_bits_in(message_id), false};
  Relation released = open_table("_released");
  if (HeapTuple row = latest_row(released, message_id_column, message_id)) {
    wanted.id = DatumGetInt64(pg::not_null(row, id_column, RelationGetDescr(released)));
    found = find_in_segment(DatumGetInt32(pg::not_null(row, segment_column, RelationGetDescr(released))), wanted);
  } else {
    found = find_generated(wanted);
  }
  table_close(released, NoLock);
  return found.topic ? found : find_in_parked(wanted);
}

Located find_message(const Wanted& wanted) {
  const Located found = find_in_segments(wanted);
  return found.topic ? found : find_in_parked(wanted);
}

// All columns are null if there is no such message. Only outbox._locate_row() has the last two.
Datum result_for(FunctionCallInfo fcinfo, const pg_uuid_t* message_id, const Located& found) {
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

Datum locate(PG_FUNCTION_ARGS) {
  const pg_uuid_t* message_id = PG_ARGISNULL(0) ? nullptr : PG_GETARG_UUID_P(0);
  return result_for(fcinfo, message_id, message_id ? find_message(row_of(message_id, false)) : Located{});
}

// Segments and outbox._parked_message have the columns of the result.
Datum message_row(PG_FUNCTION_ARGS) {
  Wanted wanted = row_of(PG_GETARG_UUID_P(0), false);
  wanted.whole_row = true;
  HeapTuple row = find_message(wanted).row;
  if (!row) PG_RETURN_NULL();
  return heap_copy_tuple_as_datum(row, pg::result_columns(fcinfo));
}

// The record answers a message that was published, and it was fetched before the transaction that handles it began.
Datum locate_by_key(PG_FUNCTION_ARGS) {
  pg_uuid_t message_id;
  const bool is_id = !PG_ARGISNULL(0) && parse_uuid(PG_GETARG_BYTEA_PP(0), &message_id);
  return result_for(fcinfo, &message_id, is_id ? find_message(row_of(&message_id, true)) : Located{});
}

Datum locate_holder(PG_FUNCTION_ARGS) {
  pg_uuid_t message_id;
  const bool is_id = !PG_ARGISNULL(0) && parse_uuid(PG_GETARG_BYTEA_PP(0), &message_id);
  return result_for(fcinfo, &message_id, is_id ? find_holder(&message_id) : Located{});
}

}  // namespace
}  // namespace outbox::message

OUTBOX_SERVER_FUNCTION(outbox_locate, outbox::message::locate);
OUTBOX_SERVER_FUNCTION(outbox_locate_by_key, outbox::message::locate_by_key);
OUTBOX_SERVER_FUNCTION(outbox_locate_holder, outbox::message::locate_holder);
OUTBOX_SERVER_FUNCTION(outbox_message_row, outbox::message::message_row);
