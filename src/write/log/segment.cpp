#include "write/log/segment.hpp"

#include <algorithm>

#include "base/pg/error.hpp"
#include "base/pg/lookup.hpp"
#include "base/pg/role.hpp"
#include "base/pg/sql.hpp"
#include "write/log/columns.hpp"

namespace outbox::log {

namespace {

enum LayoutColumn : int { number_column = 1, server_column, lanes_column, pattern_column };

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
  added->own = static_cast<OwnLane*>(palloc(sizeof(OwnLane) * added->lanes.count));
  added->own_count = 0;
}

ServerLanes* find_server(const Servers& servers, const char* server) {
  for (int i = 0; i < servers.count; i++)
    if (strcmp(servers.servers[i].server, server) == 0) return &servers.servers[i];
  return nullptr;
}

// Moves the lane behind the shared ones, which keep their order.
void add_own_lane(const Servers& to, HeapTuple tuple, TupleDesc desc) {
  ServerLanes* server = find_server(to, TextDatumGetCString(pg::not_null(tuple, server_column, desc)));
  if (!server) return;
  int32* const shared_end = server->lanes.lanes + server->lanes.count - server->own_count;
  int32* const lane =
      std::find(server->lanes.lanes, shared_end, DatumGetInt32(pg::not_null(tuple, lanes_column, desc)));
  if (lane == shared_end) return;
  std::rotate(lane, lane + 1, shared_end);
  server->own[server->own_count++] = {shared_end - 1, TextDatumGetCString(pg::not_null(tuple, pattern_column, desc))};
}

template <class Visit>
void for_each_row(Relation relation, int32 layout, Snapshot snapshot, Visit visit) {
  if (!relation) return;
  TupleDesc desc = RelationGetDescr(relation);
  SysScanDesc scan = systable_beginscan(relation, InvalidOid, false, snapshot, 0, nullptr);
  HeapTuple tuple;
  while (HeapTupleIsValid(tuple = systable_getnext(scan)))
    if (DatumGetInt32(pg::not_null(tuple, number_column, desc)) == layout) visit(tuple, desc);
  systable_endscan(scan);
  table_close(relation, AccessShareLock);
}

}  // namespace

Servers read_servers(int32 layout, Snapshot snapshot) {
  Servers result{nullptr, 0};
  for_each_row(open_layouts(), layout, snapshot, [&](HeapTuple tuple, TupleDesc desc) { add(&result, tuple, desc); });
  // An own lane is never the only one, and most sessions need not open that table.
  if (result.count == 1 && result.servers[0].lanes.count == 1) return result;
  for_each_row(open_table("_own_lane", {INT4OID, TEXTOID, INT4OID, TEXTOID}), layout, snapshot,
               [&](HeapTuple tuple, TupleDesc desc) { add_own_lane(result, tuple, desc); });
  return result;
}

Lanes lanes_of(const Servers& servers, const char* server, std::string_view topic) {
  const ServerLanes* of_server = find_server(servers, server);
  if (!of_server) return {nullptr, 0};
  const OwnLane* longest = nullptr;
  for (int i = 0; i < of_server->own_count; i++) {
    const OwnLane& own = of_server->own[i];
    if (own.pattern == topic) return {own.lane, 1};
    const bool covers = own.pattern.ends_with('*') && topic.starts_with(own.pattern.substr(0, own.pattern.size() - 1));
    if (covers && (!longest || own.pattern.size() > longest->pattern.size())) longest = &own;
  }
  if (longest) return {longest->lane, 1};
  return {of_server->lanes.lanes, of_server->lanes.count - of_server->own_count};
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
