#include "table/capture/send/key_index.hpp"
#include "table/capture/define/definition.hpp"

namespace outbox::capture {

namespace {

bool is_unique_on(Oid index, Bitmapset* key) {
  HeapTuple tuple = SearchSysCache1(INDEXRELID, ObjectIdGetDatum(index));
  if (!HeapTupleIsValid(tuple)) return false;
  const auto* form = reinterpret_cast<Form_pg_index>(GETSTRUCT(tuple));
  Bitmapset* columns = nullptr;
  for (int i = 0; i < form->indnkeyatts; i++) columns = bms_add_member(columns, form->indkey.values[i]);
  const bool is = form->indisunique && !form->indisexclusion && form->indimmediate && form->indisvalid &&
                  heap_attisnull(tuple, Anum_pg_index_indpred, nullptr) && bms_equal(columns, key);
  ReleaseSysCache(tuple);
  return is;
}

}  // namespace

Oid unique_index_on(Relation table, List* key) {
  Bitmapset* columns = nullptr;
  ListCell* cell;
  foreach (cell, key) {
    const AttrNumber number = get_attnum(RelationGetRelid(table), static_cast<char*>(lfirst(cell)));
    if (number <= 0 || !TupleDescAttr(RelationGetDescr(table), number - 1)->attnotnull) return InvalidOid;
    columns = bms_add_member(columns, number);
  }
  List* indexes = RelationGetIndexList(table);
  foreach (cell, indexes)
    if (is_unique_on(lfirst_oid(cell), columns)) return lfirst_oid(cell);
  return InvalidOid;
}

Oid require_unique_index(Relation table, List* key) {
  const Oid index = unique_index_on(table, key);
  if (!OidIsValid(index))
    ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
                    errmsg("the key of captured table %s is not unique any more", name_of(RelationGetRelid(table))),
                    errdetail("Its unique index or a NOT NULL constraint was dropped."),
                    errhint("Create it again, or call outbox.capture() with another key.")));
  return index;
}

// The server can follow updates by itself, but raises an error for a row that has moved to another partition.
TM_Result lock_newest_version(Relation table, ItemPointerData version, TupleTableSlot* into, bool may_wait) {
  for (;;) {
    TM_FailureData failure;
    const TM_Result result = table_tuple_lock(table, &version, GetActiveSnapshot(), into, GetCurrentCommandId(true),
                                              LockTupleShare, may_wait ? LockWaitBlock : LockWaitSkip, 0, &failure);
    if (result != TM_Updated) return result;
    if (ItemPointerIndicatesMovedPartitions(&failure.ctid)) return TM_Deleted;
    version = failure.ctid;
  }
}

Form_pg_attribute KeyIndex::column(int i) const {
  return TupleDescAttr(RelationGetDescr(table_), index_->rd_index->indkey.values[i] - 1);
}

Datum* KeyIndex::values_of(TupleTableSlot* row) const {
  auto* values = static_cast<Datum*>(palloc(sizeof(Datum) * size()));
  for (int i = 0; i < size(); i++) {
    bool null = false;
    values[i] = slot_getattr(row, column(i)->attnum, &null);
    if (null) elog(ERROR, "column \"%s\" of a key is null", NameStr(column(i)->attname));
  }
  return values;
}

bool KeyIndex::find(const Datum* values, Snapshot snapshot, TupleTableSlot* into) const {
  IndexScanDesc scan = begin_scan(snapshot, values, size(), Last::equals);
  const bool found = index_getnext_slot(scan, ForwardScanDirection, into);
  index_endscan(scan);
  return found;
}

IndexScanDesc KeyIndex::begin_scan(Snapshot snapshot, const Datum* values, int count, Last last) const {
  ScanKeyData keys[INDEX_MAX_KEYS];
  for (int i = 0; i < count; i++) {
    const int16 follows = index_->rd_indoption[i] & INDOPTION_DESC ? BTLessStrategyNumber : BTGreaterStrategyNumber;
    const int16 strategy = i == count - 1 && last == Last::follows ? follows : int16{BTEqualStrategyNumber};
    const Oid type = index_->rd_opcintype[i];
    ScanKeyEntryInitialize(&keys[i], 0, static_cast<AttrNumber>(i + 1), strategy, InvalidOid,
                           index_->rd_indcollation[i],
                           get_opcode(get_opfamily_member(index_->rd_opfamily[i], type, type, strategy)), values[i]);
  }
  IndexScanDesc scan = pg::begin_index_scan(table_, index_, snapshot, count);
  index_rescan(scan, keys, count, nullptr, 0);
  return scan;
}

}  // namespace outbox::capture
