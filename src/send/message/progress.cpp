#include "send/message/progress.hpp"

#include "base/pg/error.hpp"
#include "base/pg/lookup.hpp"
#include "base/pg/sql.hpp"
#include "send/claim/server_snapshot.hpp"
#include "send/retry/write.hpp"

namespace outbox::message {

namespace {

struct Newest {
  bool found = false;
  std::int64_t seq = 0;
  Datum completed = 0;
  Datum window_end = 0;
  bool in_window = false;
  std::int64_t sent_id = 0;
};

// Server code: one step of a backward scan of the index (lane, seq).
bool read_newest_in(int32 segment, int32 lane, Snapshot snapshot, Newest* newest) {
  Oid table_oid = pg::leaf_oid("_progress", segment);
  Relation table = OidIsValid(table_oid) ? pg::try_open(table_oid, AccessShareLock) : nullptr;
  if (!table) return false;
  pg::require_columns(table,
                      {INT4OID, INT4OID, INT8OID, INT8OID, INT8OID, INT4OID, INT8OID, TIMESTAMPTZOID, PG_SNAPSHOTOID,
                       PG_SNAPSHOTOID, BYTEAOID},
                      0);
  Oid index_oid = pg::index_on(table, BTREE_AM_OID, {lane_column, seq_column});
  if (!OidIsValid(index_oid))
    elog(ERROR, "table \"%s\" has lost its index on (lane, seq)", RelationGetRelationName(table));
  Relation index = index_open(index_oid, AccessShareLock);
  ScanKeyData key;
  ScanKeyInit(&key, lane_column, BTEqualStrategyNumber, F_INT4EQ, Int32GetDatum(lane));
  SysScanDesc scan = systable_beginscan_ordered(table, index, snapshot, 1, &key);
  HeapTuple tuple = systable_getnext_ordered(scan, BackwardScanDirection);
  if (HeapTupleIsValid(tuple)) {
    TupleDesc desc = RelationGetDescr(table);
    bool null;
    newest->found = true;
    newest->seq = DatumGetInt64(pg::not_null(tuple, seq_column, desc));
    newest->completed = PointerGetDatum(PG_DETOAST_DATUM_COPY(pg::not_null(tuple, completed_column, desc)));
    Datum window_end = heap_getattr(tuple, window_end_column, desc, &null);
    newest->in_window = !null;
    if (!null) {
      newest->window_end = PointerGetDatum(PG_DETOAST_DATUM_COPY(window_end));
      newest->sent_id = DatumGetInt64(pg::not_null(tuple, sent_id_column, desc));
    }
  }
  systable_endscan_ordered(scan);
  index_close(index, AccessShareLock);
  table_close(table, AccessShareLock);
  return newest->found;
}

Newest read_newest(const log::Segments& segments, log::Group group, int32 lane, Snapshot snapshot) {
  Newest newest;
  pg::call([&] {
    for (int i = segments.count - 1; i >= 0; i--)
      if (segments.rows[i].group() == group && read_newest_in(segments.rows[i].segment, lane, snapshot, &newest)) break;
  });
  return newest;
}

// Server code.
bool lock_lane(int32 lane) {
  static pg::Statement lock{"SELECT FROM outbox._lane WHERE lane = $1 FOR UPDATE"};
  return lock(lane).count == 1;
}

// Server code. The statement names the segment's table, so it is parsed once for each segment.
pg::Statement& insert_into(int32 segment) {
  static char sql[256];
  static pg::Statement insert{sql};
  static int32 parsed_for = 0;
  if (segment == parsed_for) return insert;
  insert.forget_plan();
  pg_snprintf(
      sql, sizeof sql,
      "INSERT INTO outbox._progress_%d (segment, lane, seq, first_id, last_id, messages, sent_id, appended_at, "
      "completed, window_end, receipts) VALUES ($1, $2, $3, $4, $5, $6, $7, pg_catalog.clock_timestamp(), $8, $9, $10)",
      segment);
  parsed_for = segment;
  return insert;
}

// Server code.
void insert_row(int32 segment, const Advance& from, Datum completed, Datum window_end, const Receipts& receipts) {
  if (!OidIsValid(pg::leaf_oid("_progress", segment)))
    ereport(ERROR,
            (errcode(ERRCODE_UNDEFINED_TABLE), errmsg("segment %d of the progress log has lost its table", segment),
             errhint("SELECT outbox.roll()")));
  pg::Statement& insert = insert_into(segment);
  const bool empty = receipts.bytes.empty();
  const auto size = static_cast<int>(receipts.bytes.size());
  insert(segment, from.lane, from.to.seq + 1, pg::Value(INT8OID, Int64GetDatum(receipts.first_id), empty),
         pg::Value(INT8OID, Int64GetDatum(receipts.last_id), empty), static_cast<int32>(receipts.messages),
         pg::Value(INT8OID, Int64GetDatum(from.to.sent_id), window_end == 0), pg::Value(PG_SNAPSHOTOID, completed),
         pg::Value(PG_SNAPSHOTOID, window_end, window_end == 0),
         pg::Value(BYTEAOID, PointerGetDatum(cstring_to_text_with_len(receipts.bytes.data(), size)), empty));
}

}  // namespace

Cursor read_cursor(const log::Segments& segments, log::Group group, int32 lane, Snapshot snapshot) {
  const Newest newest = read_newest(segments, group, lane, snapshot);
  Cursor cursor;
  if (!newest.found) return cursor;
  cursor.seq = newest.seq;
  cursor.completed = claim::from_datum(newest.completed);
  if (newest.in_window) {
    cursor.window_end = claim::from_datum(newest.window_end);
    cursor.sent_id = newest.sent_id;
  }
  return cursor;
}

namespace {

// 0: the group is not there any more, or an adoption has made it one of the past.
int32 newest_segment_of(const log::Segments& segments, log::Group group) {
  if (segments.count == 0 || segments.rows[segments.count - 1].generation != group.generation) return 0;
  for (int i = segments.count - 1; i >= 0; i--)
    if (segments.rows[i].group() == group) return segments.rows[i].segment;
  return 0;
}

void append_row(Advance& advance, int32 segment, const Receipts& receipts) {
  const Datum completed = claim::to_datum(advance.to.completed);
  const Datum window_end = advance.to.window_end ? claim::to_datum(*advance.to.window_end) : 0;
  pg::call([&] { insert_row(segment, advance, completed, window_end, receipts); });
  advance.to.seq++;
}

}  // namespace

bool append(Advance& advance, log::Group group, retry::Written& written) {
  bool ours = false;
  log::Segments segments{nullptr, 0};
  Snapshot snapshot = nullptr;
  const int32 lane = advance.lane;
  pg::call([&] {
    ours = lock_lane(lane);
    snapshot = RegisterSnapshot(GetLatestSnapshot());
    segments = log::read_all(snapshot);
  });
  const Newest newest = read_newest(segments, group, lane, snapshot);
  const int32 segment = newest_segment_of(segments, group);
  const retry::Changes& changes = *advance.changes;
  const bool of_log = advance.receipts.messages > 0 || !changes.parked.empty() || !changes.refused.empty();
  // The layout is published and its segments are gone; the worker is about to hear of it. What was parked may have been on its way.
  const bool over = segment == 0 && !of_log;
  ours = ours && (over || (segment != 0 && newest.seq == advance.to.seq));
  if (ours) {
    // Parked messages are sent before later ones of their key, and outbox.verify() takes the order from the receipts.
    if (segment != 0 && advance.again.messages > 0) append_row(advance, segment, advance.again);
    if (segment != 0 && advance.moved) append_row(advance, segment, advance.receipts);
    written = retry::write_changes(lane, group.layout, changes);
  }
  pg::call([&] { UnregisterSnapshot(snapshot); });
  return ours || (over && changes.empty());
}

}  // namespace outbox::message
