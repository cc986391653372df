#include "send/search/pages.hpp"

#include <algorithm>
#include <cstdlib>
#include <string_view>

#include "base/pg/lookup.hpp"
#include "base/pg/role.hpp"
#include "base/pg/sql.hpp"
#include "base/pg/text.hpp"
#include "send/message/page_map.hpp"
#include "write/enqueue/message.hpp"

namespace outbox::search {

namespace {

// Each value is a pass over the summaries, and a hundred of them take as long as one over the segment.
constexpr std::size_t most_values = 100;
constexpr int32 most_ids = 4'000'000;  // 32 MB

// The lanes' cursors and the ids of failed messages, in the snapshot of a query. All its segments share them.
struct OfQuery {
  EState* query;
  pg::Result lanes;  // outbox._unpassed; empty until a segment asks
  bool has_lanes;
  std::span<const int64> ids[2][2];  // by whether parked and dead messages are wanted
  bool has_ids[2][2];
  MemoryContextCallback at_end;
};
OfQuery* last_query = nullptr;

void forget_query(void* ended) {
  if (last_query == ended) last_query = nullptr;
}

OfQuery* of_query(EState* query) {
  if (last_query && last_query->query == query) return last_query;
  last_query = static_cast<OfQuery*>(MemoryContextAllocZero(query->es_query_cxt, sizeof(OfQuery)));
  last_query->query = query;
  last_query->at_end = {forget_query, last_query, nullptr};
  MemoryContextRegisterResetCallback(query->es_query_cxt, &last_query->at_end);
  return last_query;
}

// Readers of the view have no rights on these tables. Nothing of the result reaches them but the rows of the view.
template <class... Values>
pg::Result ask(EState* query, const char* sql, const Values&... values) {
  MemoryContext before = MemoryContextSwitchTo(query->es_query_cxt);
  const pg::Result result = pg::with_settings({{"search_path", "pg_catalog, pg_temp"}}, [&] {
    return pg::as_owner([&] { return pg::sql(query->es_snapshot, sql, values...); });
  });
  MemoryContextSwitchTo(before);
  return result;
}

template <class Element>
std::span<const Element> elements_of(Datum value) {
  const ArrayType* array = DatumGetArrayTypeP(value);
  return {reinterpret_cast<const Element*>(ARR_DATA_PTR(array)),
          static_cast<std::size_t>(ArrayGetNItems(ARR_NDIM(array), ARR_DIMS(array)))};
}

// Without nulls, which match nothing.
std::span<const Datum> values_of(const Condition& condition, Datum value, bool is_null) {
  if (is_null) return {};
  auto* values = static_cast<Datum*>(palloc(sizeof(Datum)));
  *values = value;
  if (!condition.is_array) return {values, 1};
  ArrayType* array = DatumGetArrayTypeP(value);
  int16 length = 0;
  bool by_value = false;
  char alignment = 0;
  get_typlenbyvalalign(ARR_ELEMTYPE(array), &length, &by_value, &alignment);
  bool* nulls = nullptr;
  int count = 0;
  deconstruct_array(array, ARR_ELEMTYPE(array), length, by_value, alignment, &values, &nulls, &count);
  std::size_t kept = 0;
  for (int i = 0; i < count; i++)
    if (!nulls[i]) values[kept++] = values[i];
  return {values, kept};
}

// False: the index cannot answer the condition.
bool make_key(Relation index, const Condition& condition, Datum value, ScanKey key) {
  const FormData_pg_index* form = index->rd_index;
  if (index->rd_rel->relam != BRIN_AM_OID || !form->indisvalid ||
      !heap_attisnull(index->rd_indextuple, Anum_pg_index_indpred, nullptr))
    return false;
  for (int i = 0; i < form->indnkeyatts; i++) {
    if (form->indkey.values[i] != condition.column || !op_in_opfamily(condition.operation, index->rd_opfamily[i]))
      continue;
    int strategy = 0;
    Oid left = InvalidOid;
    Oid right = InvalidOid;
    get_op_opfamily_properties(condition.operation, index->rd_opfamily[i], false, &strategy, &left, &right);
    if (condition.is_text && GetDatabaseEncoding() != PG_SQL_ASCII) value = pg::utf8_bytea(value, "key");
    ScanKeyEntryInitialize(key, 0, static_cast<AttrNumber>(i + 1), static_cast<StrategyNumber>(strategy), right,
                           index->rd_indcollation[i], get_opcode(condition.operation), value);
    return true;
  }
  return false;
}

}  // namespace

Pages::Pages(Relation segment, EState* query)
    : segment_(segment),
      query_(query),
      count_(RelationGetNumberOfBlocks(segment)),
      pages_(static_cast<bool*>(palloc(count_))) {
  std::fill_n(pages_, count_, true);
}

void Pages::narrow(const Condition& condition, Datum value, bool is_null) {
  if (std::find(pages_, pages_ + count_, true) == pages_ + count_) return;
  const std::span<const Datum> values = values_of(condition, value, is_null);
  auto* found = static_cast<bool*>(palloc0(count_));
  const auto find = [&](Datum one) { return find_in_summaries(condition, one, found); };
  const bool is_complete = condition.column == Condition::state
                               ? find_states(values, found)
                               : values.size() <= most_values && std::ranges::all_of(values, find);
  for (BlockNumber page = 0; is_complete && page < count_; page++) pages_[page] &= found[page];
  pfree(found);
}

bool Pages::find_in_summaries(const Condition& condition, Datum value, bool* found) {
  const List* indexes = RelationGetIndexList(segment_);
  bool has_index = false;
  for (int i = 0; !has_index && i < list_length(indexes); i++) {
    Relation index = index_open(list_nth_oid(indexes, i), AccessShareLock);
    auto* key = static_cast<ScanKey>(palloc(sizeof(ScanKeyData)));
    has_index = make_key(index, condition, value, key);
    if (has_index) {
      TIDBitmap* bitmap = tbm_create(work_mem * 1024L, nullptr);
      IndexScanDesc scan = pg::begin_bitmap_scan(index, query_->es_snapshot, 1);
      index_rescan(scan, key, 1, nullptr, 0);
      (void)index_getbitmap(scan, bitmap);
      index_endscan(scan);
      pg::for_each_page(bitmap, [&](BlockNumber page) {
        if (page < count_) found[page] = true;
      });
      tbm_free(bitmap);
      key->sk_attno = condition.column;
      if (!condition.is_array) comparisons_ = lappend(comparisons_, key);
    }
    index_close(index, NoLock);
  }
  return has_index;
}

bool Pages::find_states(std::span<const Datum> states, bool* found) {
  const auto wants = [states](std::string_view state) {
    return std::ranges::find(states, state, pg::view_of) != states.end();
  };
  if (std::ranges::any_of(states, is_published_state) || (wants("pending") && !find_pending(found))) return false;
  const bool parked = wants("parked");
  const bool dead = wants("dead");
  if (!parked && !dead) return true;
  OfQuery* known = of_query(query_);
  std::span<const int64>& ids = known->ids[parked][dead];
  if (!known->has_ids[parked][dead]) {
    const pg::Result failed = ask(query_, "SELECT outbox._failed_ids($1, $2, $3)", parked, dead, most_ids);
    MemoryContext before = MemoryContextSwitchTo(query_->es_query_cxt);  // a short array is copied
    ids = elements_of<int64>(failed[0].datum(1, INT8ARRAYOID));
    MemoryContextSwitchTo(before);
    known->has_ids[parked][dead] = true;
  }
  if (ids.size() == most_ids) return false;
  find_ids(ids, found);
  if (!wants("pending")) only_ids_ = &ids;
  return true;
}

bool Pages::find_pending(bool* found) const {
  enum : int { segment_column = 1, lane_column, running_column, xmax_column };
  using enqueue::Column;
  OfQuery* known = of_query(query_);
  if (!known->has_lanes)
    known->lanes = ask(query_,
                       "SELECT segment, lane, running, xmax FROM outbox._unpassed UNION ALL "
                       "SELECT segment, NULL, NULL, NULL FROM outbox._log WHERE state = 'drained'");
  known->has_lanes = true;
  const long number = strtol(strrchr(RelationGetRelationName(segment_), '_') + 1, nullptr, 10);
  const auto is_here = [number](const pg::Row& lane) { return lane.int4(segment_column) == number; };
  const auto is_drained = [&](const pg::Row& lane) { return is_here(lane) && lane.is_null(lane_column); };
  if (std::ranges::any_of(known->lanes, is_drained)) return true;
  // After a partial restore the log may not know the segment or its lanes, and all its messages are pending.
  const auto is_its_lane = [&](const pg::Row& lane) { return is_here(lane) && lane.int4(lane_column) >= 0; };
  if (std::ranges::none_of(known->lanes, is_its_lane)) return false;
  // An old snapshot may not know yet that the segment is drained, and has lost this index.
  const Oid index_oid = pg::index_on(segment_, BTREE_AM_OID, {Column::lane, Column::xid, Column::id});
  if (!OidIsValid(index_oid)) return false;

  Relation index = index_open(index_oid, AccessShareLock);
  IndexScanDesc scan = pg::begin_index_scan(segment_, index, query_->es_snapshot, 2);
  const auto walk = [&](Datum lane, StrategyNumber strategy, RegProcedure compare, Datum xid) {
    ScanKeyData keys[2];
    ScanKeyInit(&keys[0], 1, BTEqualStrategyNumber, F_INT4EQ, lane);
    ScanKeyInit(&keys[1], 2, strategy, compare, xid);
    index_rescan(scan, keys, 2, nullptr, 0);
    while (ItemPointer row = index_getnext_tid(scan, ForwardScanDirection))
      if (ItemPointerGetBlockNumber(row) < count_) found[ItemPointerGetBlockNumber(row)] = true;
  };
  for (const pg::Row& lane : known->lanes) {
    if (!is_here(lane)) continue;
    for (const uint64 xid : elements_of<uint64>(lane.datum(running_column, XID8ARRAYOID)))
      walk(lane.datum(lane_column, INT4OID), BTEqualStrategyNumber, F_XID8EQ, UInt64GetDatum(xid));
    walk(lane.datum(lane_column, INT4OID), BTGreaterEqualStrategyNumber, F_XID8GE, lane.datum(xmax_column, XID8OID));
  }
  index_endscan(scan);
  index_close(index, NoLock);
  return true;
}

// `ids` ascend.
void Pages::find_ids(std::span<const int64> ids, bool* found) const {
  if (ids.empty()) return;
  static message::PageMap map;  // Its memory outlives an error, and is then used again.
  map.read(segment_);
  map.for_each_range([&](BlockNumber first, BlockNumber end, message::IdSpan span) {
    const auto next = std::ranges::lower_bound(ids, span.min);
    if (next != ids.end() && span.has(*next))
      std::fill(found + std::min(first, count_), found + std::min(end, count_), true);
  });
  map.release();
}

bool Pages::next_run(BlockNumber* first, BlockNumber* end) const {
  *first = static_cast<BlockNumber>(std::find(pages_ + *end, pages_ + count_, true) - pages_);
  *end = static_cast<BlockNumber>(std::find(pages_ + *first, pages_ + count_, false) - pages_);
  return *first < *end;
}

bool Pages::may_match(TupleTableSlot* row) const {
  bool is_null = false;
  for (int i = 0; i < list_length(comparisons_); i++) {
    auto* key = static_cast<ScanKey>(list_nth(comparisons_, i));
    const Datum value = slot_getattr(row, key->sk_attno, &is_null);
    if (is_null || !DatumGetBool(FunctionCall2Coll(&key->sk_func, key->sk_collation, value, key->sk_argument)))
      return false;
  }
  return !only_ids_ ||
         std::ranges::binary_search(*only_ids_, DatumGetInt64(slot_getattr(row, enqueue::Column::id, &is_null)));
}

}  // namespace outbox::search
