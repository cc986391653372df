#include "write/log/log.hpp"

#include <charconv>
#include <span>

#include "base/pg/error.hpp"
#include "base/pg/lookup.hpp"
#include "base/pg/sql.hpp"
#include "base/shared/shared.hpp"
#include "base/shared/sources.hpp"
#include "write/log/columns.hpp"

namespace outbox::log {

namespace {

int by_segment(const void* a, const void* b) {
  return static_cast<const Entry*>(a)->row.segment - static_cast<const Entry*>(b)->row.segment;
}

void read_segments(Log* log, Relation relation, Snapshot snapshot) {
  TupleDesc desc = RelationGetDescr(relation);
  int room = 16;
  log->entries = static_cast<Entry*>(palloc(sizeof(Entry) * room));
  SysScanDesc scan = systable_beginscan(relation, InvalidOid, false, snapshot, 0, nullptr);
  HeapTuple tuple;
  while (HeapTupleIsValid(tuple = systable_getnext(scan))) {
    if (log->count == room) log->entries = static_cast<Entry*>(repalloc(log->entries, sizeof(Entry) * (room *= 2)));
    Entry entry{};
    entry.row = {DatumGetInt32(pg::not_null(tuple, segment_column, desc)),
                 DatumGetInt32(pg::not_null(tuple, generation_column, desc)),
                 DatumGetInt32(pg::not_null(tuple, layout_column, desc)), State::open,
                 HeapTupleHeaderGetXmin(tuple->t_data)};
    entry.opened_at = DatumGetTimestampTz(pg::not_null(tuple, opened_at_column, desc));
    log->entries[log->count++] = entry;
  }
  systable_endscan(scan);
  qsort(log->entries, log->count, sizeof(Entry), by_segment);
}

void apply_archived(Entry* entry, const char* event, std::string_view note, TimestampTz at, TransactionId by) {
  constexpr std::string_view removed = "payloads removed ";
  if (strcmp(event, "archive_failed") == 0) {
    entry->failures++;
    // A failure under a clock that was ahead would hide all later ones, and so their pauses.
    if (at <= GetCurrentTimestamp()) entry->failed_at = Max(entry->failed_at, at);
  } else if (note == "kept") {
    entry->kept = true;
  } else if (note == "parked saved") {
    entry->parked_saved_by = by;
  } else if (note.starts_with(removed)) {
    std::from_chars(note.begin() + removed.size(), note.end(), entry->removed_under);
  } else if (!note.starts_with("payloads ")) {
    entry->taken = true;
  }
}

// Whoever wrote the event has ended, and no snapshot is older: a row version that is deleted now can be removed at once.
bool is_old(HeapTuple tuple, TransactionId horizon) {
  return TransactionIdPrecedes(HeapTupleHeaderGetXmin(tuple->t_data), horizon);
}

void apply_event(Log* log, Entry* entry, HeapTuple tuple, TupleDesc desc, TransactionId horizon) {
  const char* event = TextDatumGetCString(pg::not_null(tuple, event_column, desc));
  const TimestampTz at = DatumGetTimestampTz(pg::not_null(tuple, at_column, desc));
  bool no_note;
  Datum note = heap_getattr(tuple, note_column, desc, &no_note);
  if (strcmp(event, "dropped") == 0 || strcmp(event, "detached") == 0) {
    entry->row.generation = gone;
    log->gone_in_all++;
    if (is_old(tuple, horizon)) log->gone[log->gone_count++] = entry->row.segment;
  } else if (strcmp(event, "drained") == 0) {
    entry->row.state = State::drained;
    entry->drained_at = at;
    entry->drained_by = HeapTupleHeaderGetXmin(tuple->t_data);
  } else if (strcmp(event, "rolled") == 0) {
    if (entry->row.state == State::open) entry->row.state = State::rolled;
  } else if (strcmp(event, "quiet") == 0) {
    entry->moment = PointerGetDatum(PG_DETOAST_DATUM_COPY(pg::not_null(tuple, moment_column, desc)));
  } else {
    apply_archived(entry, event, no_note ? "" : TextDatumGetCString(note), at, HeapTupleHeaderGetXmin(tuple->t_data));
  }
}

void apply_events(Log* log, Relation relation, Snapshot snapshot) {
  TupleDesc desc = RelationGetDescr(relation);
  const TransactionId horizon = GetOldestNonRemovableTransactionId(relation);
  log->gone = static_cast<int32*>(palloc(sizeof(int32) * (log->count + 1)));
  SysScanDesc scan = systable_beginscan(relation, InvalidOid, false, snapshot, 0, nullptr);
  HeapTuple tuple;
  while (HeapTupleIsValid(tuple = systable_getnext(scan))) {
    Entry wanted{};
    wanted.row.segment = DatumGetInt32(pg::not_null(tuple, of_column, desc));
    auto* entry = static_cast<Entry*>(bsearch(&wanted, log->entries, log->count, sizeof(Entry), by_segment));
    if (entry && entry->row.generation != gone) apply_event(log, entry, tuple, desc, horizon);
  }
  systable_endscan(scan);
}

void leave_out_gone(Log* log) {
  int kept = 0;
  for (int i = 0; i < log->count; i++) {
    Entry entry = log->entries[i];
    if (entry.row.generation == gone) continue;
    entry.messages = pg::leaf_oid("_message", entry.row.segment);
    entry.progress = pg::leaf_oid("_progress", entry.row.segment);
    entry.lacks_indexes = OidIsValid(entry.messages) && !OidIsValid(index_of_keys(entry.row.segment));
    log->entries[kept++] = entry;
  }
  log->count = kept;
}

}  // namespace

Log read_log(Snapshot snapshot) {
  Log log{};
  Relation segments = open_segments();
  Relation events = segments ? open_events() : nullptr;
  if (events) {
    read_segments(&log, segments, snapshot);
    apply_events(&log, events, snapshot);
    leave_out_gone(&log);
    table_close(events, AccessShareLock);
  }
  if (segments) table_close(segments, AccessShareLock);
  return log;
}

Oid index_of_keys(int32 segment) { return pg::relation_oid(psprintf("_message_%d_key", segment)); }

const Entry* find(const Log& log, int32 segment) {
  for (int i = 0; i < log.count; i++)
    if (log.entries[i].row.segment == segment) return &log.entries[i];
  return nullptr;
}

int32 find_unknown() {
  const char* tables =
      "SELECT n FROM pg_inherits JOIN pg_class c ON c.oid = inhrelid, "
      "CAST(substring(c.relname, '^_message_([0-9]{1,9})$') AS integer) n "
      "WHERE inhparent = 'outbox._message'::regclass AND n NOT IN (SELECT segment FROM outbox._segment)";
  for (const pg::Row& table : pg::sql(tables))
    if (pg::sql(psprintf("SELECT FROM outbox._message_%d LIMIT 1", table.int4(1))).count > 0) return table.int4(1);
  return 0;
}

void add_event(int32 segment, const char* event, Datum moment, const char* note) {
  pg::sql(
      "INSERT INTO outbox._segment_event (segment, event, at, moment, note) "
      "VALUES ($1, $2, pg_catalog.clock_timestamp(), $3, $4)",
      segment, event, pg::Value(PG_SNAPSHOTOID, moment, moment == 0), note);
}

namespace {

// The relay learns from outbox._released that a parked message was published, and may take a minute or two to look.
bool relay_may_need_released() {
  constexpr int five_minutes_ms = 300'000;
  constexpr int until_its_commit_ms = 5'000;
  shared::Database* database = shared::find(MyDatabaseId);
  if (!database || pg_atomic_read_u32(&database->relay_wanted) == 0) return false;
  const auto unparked_at = static_cast<TimestampTz>(pg_atomic_read_u64(&database->unparked_at));
  return !TimestampDifferenceExceeds(unparked_at, GetCurrentTimestamp(), five_minutes_ms) &&
         !shared::have_sources_settled(TimestampTzPlusMilliseconds(unparked_at, until_its_commit_ms));
}

}  // namespace

void forget(const Log& log) {
  // A parked message outlives its segment.
  if (log.count > 0) {
    pg::sql(
        "DELETE FROM outbox._released r WHERE r.segment < $1 AND $2 "
        "AND NOT EXISTS (SELECT FROM outbox._parked p WHERE p.id = r.id OFFSET 0)",
        log.entries[0].row.segment, !relay_may_need_released());
    pg::sql("SELECT outbox._forget_acks($1)", log.entries[0].row.segment);
  }
  const pg::Value numbers = pg::array(std::span(log.gone, log.gone_count));
  pg::sql("DELETE FROM outbox._segment WHERE segment = ANY ($1)", numbers);
  pg::sql("DELETE FROM outbox._segment_event WHERE segment = ANY ($1)", numbers);
}

bool lock_log() {
  const Oid table = pg::relation_oid("_segment");
  return OidIsValid(table) && ConditionalLockRelationOid(table, ShareRowExclusiveLock);
}

}  // namespace outbox::log
