#include "base/pg/insert.hpp"

#include <algorithm>
#include <span>
#include <utility>

#include "base/pg/role.hpp"

namespace outbox::pg {

namespace {

// Our indexes are on plain columns, but whoever owns a table may add one that calls functions. These run as they do in REINDEX: as the
// table's owner, restricted, and with a search_path that the writer has not chosen. Reading such an index's definition already
// evaluates its constant parts.
template <class F>
void with_rights_for(Relation index, F&& body) {
  if (heap_attisnull(index->rd_indextuple, Anum_pg_index_indexprs, nullptr) &&
      heap_attisnull(index->rd_indextuple, Anum_pg_index_indpred, nullptr))
    return body();
  Assert(ActiveSnapshotSet());  // Functions in SQL and PL/pgSQL need one.
  as_role(index->rd_rel->relowner, Restricted::yes, [&] {
    const int guc_level = NewGUCNestLevel();
    (void)set_config_option("search_path", "pg_catalog, pg_temp", PGC_USERSET, PGC_S_SESSION, GUC_ACTION_SAVE, true, 0,
                            false);
    body();
    AtEOXact_GUC(false, guc_level);
  });
}

// Expressions are compiled at their first use, into `estate`, which must last as long as `info`. A plain index needs no `estate`.
void insert_index_entry(Relation table, Relation index, IndexInfo* info, TupleTableSlot* slot, EState* estate) {
  Datum values[INDEX_MAX_KEYS];
  bool nulls[INDEX_MAX_KEYS];
  if (!info->ii_ReadyForInserts) return;
  if (estate) {
    ResetPerTupleExprContext(estate);
    GetPerTupleExprContext(estate)->ecxt_scantuple = slot;
  }
  if (info->ii_Predicate) {
    if (!info->ii_PredicateState) info->ii_PredicateState = ExecPrepareQual(info->ii_Predicate, estate);
    if (!ExecQual(info->ii_PredicateState, GetPerTupleExprContext(estate))) return;
  }
  FormIndexDatum(info, slot, estate, values, nulls);
  index_insert(index, values, nulls, &slot->tts_tid, table,
               index->rd_index->indisunique ? UNIQUE_CHECK_YES : UNIQUE_CHECK_NO, false, info);
}

// Makes `estate`, in the current memory context, for the first index that needs one.
IndexInfo* begin_inserts(Relation index, EState** estate) {
  IndexInfo* info = nullptr;
  with_rights_for(index, [&] { info = BuildIndexInfo(index); });
  if (!*estate && (info->ii_Expressions || info->ii_Predicate)) *estate = CreateExecutorState();
  return info;
}

void end_inserts([[maybe_unused]] Relation index, [[maybe_unused]] IndexInfo* info) {
#if PG_VERSION_NUM >= 170000
  index_insert_cleanup(index, info);
#endif
}

// A session that was idle for a while still has an old page as its target. Each further row there would widen the page's
// summaries, and write them again.
void leave_page(Relation table, BlockNumber page) {
  const BlockNumber last = RelationGetNumberOfBlocks(table) - 1;
  if (page == last) return;
  RecordPageWithFreeSpace(table, page, 0);
  RelationSetTargetBlock(table, last);
}

// BRIN does nothing for a row whose page has no summary, but would find that out anew for each row. The rows are in the table
// already, so a summary that is begun later includes them.
bool needs_entries(Relation table, Relation index, std::span<TupleTableSlot*> rows) {
  if (index->rd_rel->relam != BRIN_AM_OID || !index->rd_index->indisvalid || BrinGetAutoSummarize(index)) return true;
  BlockNumber pages_per_range = 0;
  BrinRevmap* revmap = open_brin_revmap(index, &pages_per_range);
  Buffer buffer = InvalidBuffer;
  BlockNumber last_page = InvalidBlockNumber;
  const bool has_summary = std::ranges::any_of(rows, [&](const TupleTableSlot* row) {
    const BlockNumber page = ItemPointerGetBlockNumber(&row->tts_tid);
    return std::exchange(last_page, page) != page && lock_brin_summary(revmap, page, &buffer);
  });
  if (has_summary) LockBuffer(buffer, BUFFER_LOCK_UNLOCK);
  if (BufferIsValid(buffer)) ReleaseBuffer(buffer);
  brinRevmapTerminate(revmap);
  if (has_summary) leave_page(table, last_page);
  return has_summary;
}

}  // namespace

void insert_index_entries(Relation table, HeapTuple tuple) {
  TupleTableSlot* slot = MakeSingleTupleTableSlot(RelationGetDescr(table), &TTSOpsHeapTuple);
  ExecStoreHeapTuple(tuple, slot, false);
  EState* estate = nullptr;
  List* indexes = RelationGetIndexList(table);
  ListCell* cell;
  foreach (cell, indexes) {
    Relation index = index_open(lfirst_oid(cell), RowExclusiveLock);
    if (needs_entries(table, index, {&slot, 1})) {
      IndexInfo* info = begin_inserts(index, &estate);
      with_rights_for(index, [&] { insert_index_entry(table, index, info, slot, estate); });
      end_inserts(index, info);
    }
    index_close(index, NoLock);
  }
  list_free(indexes);
  if (estate) FreeExecutorState(estate);
  ExecDropSingleTupleTableSlot(slot);
}

Rows::Rows(Relation table)
    : table_(table), scratch_(AllocSetContextCreate(CurrentMemoryContext, "outbox rows", ALLOCSET_DEFAULT_SIZES)) {
  List* indexes = RelationGetIndexList(table);
  indexes_ = static_cast<Relation*>(palloc(sizeof(Relation) * (list_length(indexes) + 1)));
  infos_ = static_cast<IndexInfo**>(palloc(sizeof(IndexInfo*) * (list_length(indexes) + 1)));
  slots_ = static_cast<TupleTableSlot**>(palloc(sizeof(TupleTableSlot*) * most));
  ListCell* cell;
  foreach (cell, indexes) {
    indexes_[index_count_] = index_open(lfirst_oid(cell), RowExclusiveLock);
    infos_[index_count_] = begin_inserts(indexes_[index_count_], &estate_);
    index_count_++;
  }
  list_free(indexes);
}

Rows::Row Rows::next() {
  if (used_ == slot_count_) {
    MemoryContext before = MemoryContextSwitchTo(memory_);
    slots_[slot_count_++] = table_slot_create(table_, nullptr);
    MemoryContextSwitchTo(before);
  }
  TupleTableSlot* slot = slots_[used_];
  memset(slot->tts_isnull, true, sizeof(bool) * slot->tts_tupleDescriptor->natts);
  return {slot->tts_values, slot->tts_isnull};
}

void Rows::add() {
  bytes_ += ExecFetchSlotHeapTuple(ExecStoreVirtualTuple(slots_[used_++]), true, nullptr)->t_len;
  if (used_ == most || bytes_ >= most_bytes) write();
}

void Rows::write() {
  CHECK_FOR_INTERRUPTS();
  MemoryContext before = MemoryContextSwitchTo(scratch_);
  table_multi_insert(table_, slots_, used_, GetCurrentCommandId(true), 0, nullptr);
  // Index by index, whose pages then stay in the processor's cache.
  for (int index = 0; index < index_count_; index++) {
    if (!needs_entries(table_, indexes_[index], {slots_, slots_ + used_})) continue;
    with_rights_for(indexes_[index], [&] {
      for (int i = 0; i < used_; i++) insert_index_entry(table_, indexes_[index], infos_[index], slots_[i], estate_);
    });
  }
  MemoryContextSwitchTo(before);
  MemoryContextReset(scratch_);
  for (int i = 0; i < used_; i++) ExecClearTuple(slots_[i]);
  used_ = 0;
  bytes_ = 0;
}

void Rows::finish() {
  if (used_ > 0) write();
  for (int i = 0; i < index_count_; i++) {
    end_inserts(indexes_[i], infos_[i]);
    index_close(indexes_[i], NoLock);
  }
  for (int i = 0; i < slot_count_; i++) ExecDropSingleTupleTableSlot(slots_[i]);
  if (estate_) FreeExecutorState(estate_);
  MemoryContextDelete(scratch_);
  CommandCounterIncrement();
}

}  // namespace outbox::pg
