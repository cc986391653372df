#include "send/message/page_map.hpp"

#include <algorithm>
#include <cstdlib>

#include "base/pg/lookup.hpp"
#include "write/enqueue/message.hpp"

namespace outbox::message {

namespace {

// Calls `visit(id, row, buffer)` for the rows of a page, visible or not, while the page is locked.
template <class Visit>
void for_each_row(Relation table, BlockNumber page_number, Visit visit) {
  CHECK_FOR_INTERRUPTS();
  const Buffer buffer = ReadBuffer(table, page_number);
  LockBuffer(buffer, BUFFER_LOCK_SHARE);
  Page page = BufferGetPage(buffer);
  const OffsetNumber last = PageGetMaxOffsetNumber(page);
  for (OffsetNumber offset = FirstOffsetNumber; offset <= last; offset++) {
    ItemId item = PageGetItemId(page, offset);
    if (!ItemIdIsNormal(item)) continue;
    HeapTupleData row{ItemIdGetLength(item), {}, RelationGetRelid(table), nullptr};
    row.t_data = reinterpret_cast<HeapTupleHeader>(PageGetItem(page, item));
    ItemPointerSet(&row.t_self, page_number, offset);
    static_assert(enqueue::Column::id == 1);
    visit(*reinterpret_cast<const int64*>(GETSTRUCT(&row)), &row, buffer);
  }
  UnlockReleaseBuffer(buffer);
}

IdSpan ids_in_pages(Relation table, BlockNumber first, BlockNumber end) {
  IdSpan ids;
  for (BlockNumber page = first; page < end; page++)
    for_each_row(table, page, [&ids](int64 id, HeapTuple, Buffer) { ids.add({id, id}); });
  return ids;
}

// Reads the summaries of a BRIN index, from the constructor to close().
class Summaries {
 public:
  // Without an index, or with an operator's own that keeps something else than minimum and maximum, there are none.
  explicit Summaries(Relation index) {
    if (!index) return;
    desc_ = brin_build_desc(index);
    const BrinOpcInfo* kept = desc_->bd_info[0];
    if (kept->oi_nstored != 2 || kept->oi_typcache[0]->type_id != INT8OID) return;
    revmap_ = pg::open_brin_revmap(index, &pages_per_range_);
    values_ = brin_new_memtuple(desc_);
  }

  [[nodiscard]] BlockNumber pages_per_range() const { return pages_per_range_; }

  // False if the range that begins with this page has no summary yet.
  bool read(BlockNumber page, IdSpan* ids) {
    BrinTuple* tuple = revmap_ ? pg::lock_brin_summary(revmap_, page, &buffer_) : nullptr;
    if (!tuple) return false;
    brin_deform_tuple(desc_, tuple, values_);
    LockBuffer(buffer_, BUFFER_LOCK_UNLOCK);
    const BrinValues& column = values_->bt_columns[0];
    if (values_->bt_placeholder || column.bv_allnulls) return false;
    *ids = {DatumGetInt64(column.bv_values[0]), DatumGetInt64(column.bv_values[1])};
    return true;
  }

  void close() {
    if (BufferIsValid(buffer_)) ReleaseBuffer(buffer_);
    if (revmap_) brinRevmapTerminate(revmap_);
    if (values_) MemoryContextDelete(values_->bt_context);
    if (desc_) brin_free_desc(desc_);
  }

 private:
  BrinDesc* desc_ = nullptr;
  BrinRevmap* revmap_ = nullptr;
  BrinMemTuple* values_ = nullptr;
  Buffer buffer_ = InvalidBuffer;
  BlockNumber pages_per_range_ = 32;
};

// PostgreSQL puts a small row into the room that is left in an older page. Such a row is found only after many pages, and the next
// one is likely to be wanted soon. So a search notes the pages of the neighbouring ids that it passes. A note may be wrong.
struct Note {
  uint32 id;  // the low bits
  BlockNumber page;
};
constexpr int64 note_count = 32768;
Note notes[note_count];

Note& note_of(int64 id) { return notes[static_cast<uint64>(id) % note_count]; }

HeapTuple find_in_page(Relation table, BlockNumber page, int64 wanted) {
  HeapTuple found = nullptr;
  for_each_row(table, page, [&](int64 id, HeapTuple row, Buffer buffer) {
    if (std::abs(id - wanted) < note_count / 2) note_of(id) = {static_cast<uint32>(id), page};
    if (id == wanted && HeapTupleSatisfiesVisibility(row, GetActiveSnapshot(), buffer)) found = heap_copytuple(row);
  });
  return found;
}

}  // namespace

bool PageMap::is_of(Relation table) const { return table_ == RelationGetRelid(table) && file_ == pg::rel_file(table); }

void PageMap::release() {
  if (ranges_) pfree(ranges_);
  ranges_ = nullptr;
  count_ = 0;
}

void PageMap::read_from(Relation table, BlockNumber first) {
  if (!is_of(table)) first = 0;
  table_ = InvalidOid;
  using enqueue::Column;
  Oid index_oid = pg::index_on(table, BRIN_AM_OID, {Column::id, Column::enqueued_at, Column::topic});
  if (!OidIsValid(index_oid)) index_oid = pg::index_on(table, BRIN_AM_OID, {Column::id});  // opened before version 0.7
  Relation index = OidIsValid(index_oid) ? index_open(index_oid, AccessShareLock) : nullptr;
  read_ranges(table, index, first);
  if (index) index_close(index, AccessShareLock);

  IdSpan up_to_here;
  IdSpan from_here;
  for (BlockNumber i = 0; i < count_; i++) {
    Range& mirrored = ranges_[count_ - 1 - i];
    up_to_here.add(ranges_[i].ids);
    from_here.add(mirrored.ids);
    ranges_[i].max_up_to_here = up_to_here.max;
    mirrored.min_from_here = from_here.min;
  }
  ids_ = up_to_here;
  table_ = RelationGetRelid(table);
  file_ = pg::rel_file(table);
}

void PageMap::read_ranges(Relation table, Relation index, BlockNumber first) {
  Summaries summaries(index);
  if (summaries.pages_per_range() != pages_per_range_) first = 0;
  pages_per_range_ = summaries.pages_per_range();
  pages_ = RelationGetNumberOfBlocks(table);
  const BlockNumber count = (pages_ + pages_per_range_ - 1) / pages_per_range_;
  const Size size = sizeof(Range) * count;
  ranges_ = static_cast<Range*>(ranges_ ? repalloc(ranges_, size) : MemoryContextAlloc(TopMemoryContext, size));
  count_ = count;
  for (BlockNumber i = first; i < count_; i++) {
    const BlockNumber page = i * pages_per_range_;
    if (!summaries.read(page, &ranges_[i].ids))
      ranges_[i].ids = ids_in_pages(table, page, Min(page + pages_per_range_, pages_));
  }
  summaries.close();
}

HeapTuple PageMap::find(Relation table, int64 id) const {
  const Note note = note_of(id);
  if (note.id == static_cast<uint32>(id) && note.page < pages_)
    if (HeapTuple row = find_in_page(table, note.page, id)) return row;
  // Backwards: a row may be in an older page than its neighbours, but hardly in a newer one.
  const Range* end =
      std::partition_point(ranges_, ranges_ + count_, [id](const Range& range) { return range.min_from_here <= id; });
  for (auto i = static_cast<BlockNumber>(end - ranges_); i > 0 && ranges_[i - 1].max_up_to_here >= id; i--)
    if (ranges_[i - 1].ids.has(id))
      if (HeapTuple row = find_in_range(table, i - 1, id)) return row;
  return nullptr;
}

// From the most likely page outwards.
HeapTuple PageMap::find_in_range(Relation table, BlockNumber range, int64 id) const {
  const BlockNumber first = range * pages_per_range_;
  const int64 pages = Min(pages_per_range_, pages_ - first);
  IdSpan usual = ranges_[range].ids;  // without later rows that have filled gaps
  if (range + 1 < count_ && ranges_[range + 1].ids.min > id) usual.max = Min(usual.max, ranges_[range + 1].ids.min - 1);
  const double share = static_cast<double>(id - usual.min) / (static_cast<double>(usual.max - usual.min) + 1);
  const int64 likely = Min(static_cast<int64>(share * static_cast<double>(pages)), pages - 1);
  for (int64 step = 0; step < 2 * pages; step++) {
    const int64 page = step % 2 == 0 ? likely - step / 2 : likely + 1 + step / 2;
    if (page < 0 || page >= pages) continue;
    if (HeapTuple row = find_in_page(table, first + static_cast<BlockNumber>(page), id)) return row;
  }
  return nullptr;
}

}  // namespace outbox::message
