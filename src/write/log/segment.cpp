#include "write/log/segment.hpp"

#include "base/pg/error.hpp"
#include "base/pg/lookup.hpp"
#include "base/pg/role.hpp"
#include "base/pg/sql.hpp"
#include "write/log/columns.hpp"

namespace outbox::log {

namespace {

enum LayoutColumn : int { number_column = 1, server_column, lanes_column };

Relation open_table(const char* name, std::initializer_list<Oid> columns) {
  const Oid oid = pg::relation_oid(name);
  Relation relation = OidIsValid(oid) ? pg::try_open(oid, AccessShareLock) : nullptr;
  if (relation) pg::require_columns(relation, columns, 0);
  return relation;
}

Segment row_of(HeapTuple tuple, TupleDesc desc) {
  return {DatumGetInt32(pg::not_null(tuple, segment_column, desc)),
          DatumGetInt32(pg::not_null(tuple, generation_column, desc)),
          DatumGetInt32(pg::not_null(tuple, layout_column, desc)), State::open, HeapTupleHeaderGetXmin(tuple->t_data)};
}

int by_number(const void* a, const void* b) {
  return static_cast<const Segment*>(a)->segment - static_cast<const Segment*>(b)->segment;
}

Segments read_rows(Relation relation, Snapshot snapshot) {
  int room = 16;
  Segments result{static_cast<Segment*>(palloc(sizeof(Segment) * room)), 0};
  SysScanDesc scan = systable_beginscan(relation, InvalidOid, false, snapshot, 0, nullptr);
  HeapTuple tuple;
  while (HeapTupleIsValid(tuple = systable_getnext(scan))) {
    if (result.count == room) result.rows = static_cast<Segment*>(repalloc(result.rows, sizeof(Segment) * (room *= 2)));
    result.rows[result.count++] = row_of(tuple, RelationGetDescr(relation));
  }
  systable_endscan(scan);
  qsort(result.rows, result.count, sizeof(Segment), by_number);
  return result;
}

bool is(text* event, const char* name) {
  const auto size = VARSIZE_ANY_EXHDR(event);
  return size == strlen(name) && memcmp(VARDATA_ANY(event), name, size) == 0;
}

void apply_event(Segment* row, text* event, TransactionId written_by) {
  if (is(event, "dropped") || is(event, "detached")) {
    row->generation = gone;
  } else if (is(event, "drained")) {
    row->state = State::drained;
  } else if (is(event, "rolled")) {
    row->closed_by = written_by;
    if (row->state == State::open) row->state = State::rolled;
  }
}

void apply_events(Segments* rows, Relation relation, Snapshot snapshot) {
  TupleDesc desc = RelationGetDescr(relation);
  SysScanDesc scan = systable_beginscan(relation, InvalidOid, false, snapshot, 0, nullptr);
  HeapTuple tuple;
  while (HeapTupleIsValid(tuple = systable_getnext(scan))) {
    const Segment wanted{DatumGetInt32(pg::not_null(tuple, of_column, desc)), 0, 0, State::open, InvalidTransactionId};
    auto* row = static_cast<Segment*>(bsearch(&wanted, rows->rows, rows->count, sizeof(Segment), by_number));
    if (row)
      apply_event(row, DatumGetTextPP(pg::not_null(tuple, event_column, desc)), HeapTupleHeaderGetXmin(tuple->t_data));
  }
  systable_endscan(scan);
}

void leave_out_gone(Segments* rows) {
  int kept = 0;
  for (int i = 0; i < rows->count; i++)
    if (rows->rows[i].generation != gone) rows->rows[kept++] = rows->rows[i];
  rows->count = kept;
}

}  // namespace

Relation open_segments() { return open_table("_segment", {INT4OID, INT4OID, INT4OID, TIMESTAMPTZOID}); }

Relation open_events() {
  return open_table("_segment_event", {INT4OID, TEXTOID, TIMESTAMPTZOID, PG_SNAPSHOTOID, TEXTOID});
}

Relation open_layouts() { return open_table("_layout", {INT4OID, TEXTOID, INT4ARRAYOID}); }

Segments read_all(Snapshot snapshot) {
  Segments result{nullptr, 0};
  Relation segments = open_segments();
  Relation events = segments ? open_events() : nullptr;
  if (events) {
    result = read_rows(segments, snapshot);
    apply_events(&result, events, snapshot);
    leave_out_gone(&result);
    table_close(events, AccessShareLock);
  }
  if (segments) table_close(segments, AccessShareLock);
  return result;
}

bool read_newest(Snapshot snapshot, Segment* newest) {
  Relation relation = open_segments();
  if (!relation) return false;
  Relation index = index_open(pg::primary_key_index(relation), AccessShareLock);
  SysScanDesc scan = systable_beginscan_ordered(relation, index, snapshot, 0, nullptr);
  HeapTuple tuple = systable_getnext_ordered(scan, BackwardScanDirection);
  const bool found = HeapTupleIsValid(tuple);
  if (found) *newest = row_of(tuple, RelationGetDescr(relation));
  systable_endscan_ordered(scan);
  index_close(index, AccessShareLock);
  table_close(relation, AccessShareLock);
  return found;
}

bool read_open(Segment* open, Segment* before) {
  Snapshot snapshot = RegisterSnapshot(GetLatestSnapshot());
  Segments all = read_all(snapshot);
  UnregisterSnapshot(snapshot);
  bool found = false;
  for (int i = all.count - 1; i >= 0 && !found; i--) {
    if (all.rows[i].state != State::open) continue;
    *open = all.rows[i];
    found = true;
    if (before) *before = i > 0 && all.rows[i - 1].group() == open->group() ? all.rows[i - 1] : Segment{};
  }
  if (all.rows) pfree(all.rows);
  return found;
}

bool is_over(int32 segment) {
  Snapshot snapshot = RegisterSnapshot(GetLatestSnapshot());
  Segments all = read_all(snapshot);
  UnregisterSnapshot(snapshot);
  bool over = true;
  for (int i = 0; i < all.count; i++)
    if (all.rows[i].segment == segment) over = all.rows[i].state == State::drained;
  if (all.rows) pfree(all.rows);
  return over;
}

namespace {

Lanes lanes_from(Datum value) {
  Datum* elements;
  int count;
  deconstruct_array(DatumGetArrayTypeP(value), INT4OID, sizeof(int32), true, TYPALIGN_INT, &elements, nullptr, &count);
  Lanes result{static_cast<int32*>(palloc(sizeof(int32) * count)), count};
  for (int i = 0; i < count; i++) result.lanes[i] = DatumGetInt32(elements[i]);
  pfree(elements);
  return result;
}

void add(Servers* to, HeapTuple tuple, TupleDesc desc) {
  const auto bytes = sizeof(ServerLanes) * (to->count + 1);
  to->servers = static_cast<ServerLanes*>(to->servers ? repalloc(to->servers, bytes) : palloc(bytes));
  ServerLanes* added = &to->servers[to->count++];
  strlcpy(added->server, TextDatumGetCString(pg::not_null(tuple, server_column, desc)), sizeof added->server);
  added->lanes = lanes_from(pg::not_null(tuple, lanes_column, desc));
}

}  // namespace

Servers read_servers(int32 layout, Snapshot snapshot) {
  Servers result{nullptr, 0};
  Relation relation = open_layouts();
  if (!relation) return result;
  TupleDesc desc = RelationGetDescr(relation);
  SysScanDesc scan = systable_beginscan(relation, InvalidOid, false, snapshot, 0, nullptr);
  HeapTuple tuple;
  while (HeapTupleIsValid(tuple = systable_getnext(scan)))
    if (DatumGetInt32(pg::not_null(tuple, number_column, desc)) == layout) add(&result, tuple, desc);
  systable_endscan(scan);
  table_close(relation, AccessShareLock);
  return result;
}

const Lanes* lanes_of(const Servers& servers, const char* server) {
  for (int i = 0; i < servers.count; i++)
    if (strcmp(servers.servers[i].server, server) == 0) return &servers.servers[i].lanes;
  return nullptr;
}

Lanes read_lanes(int32 layout, Snapshot snapshot) {
  const Servers all = read_servers(layout, snapshot);
  const Lanes* found = lanes_of(all, "");
  return found ? *found : Lanes{nullptr, 0};
}

Lanes read_lanes_of_all(int32 layout, Snapshot snapshot) {
  const Servers all = read_servers(layout, snapshot);
  Lanes result{static_cast<int32*>(palloc(0)), 0};
  for (int i = 0; i < all.count; i++) {
    const Lanes& more = all.servers[i].lanes;
    result.lanes = static_cast<int32*>(repalloc(result.lanes, sizeof(int32) * (result.count + more.count)));
    memcpy(result.lanes + result.count, more.lanes, sizeof(int32) * more.count);
    result.count += more.count;
  }
  return result;
}

void open_next() {
  // outbox._open_segment() is SECURITY DEFINER, so it needs the right to be called only: we call it as its owner.
  pg::as_owner([] { return pg::sql("SELECT outbox._open_segment()"); });
}

}  // namespace outbox::log
