// Finds a row by its primary key, where a query for each record would cost too much. Server code.
#pragma once

#include "base/pg/lookup.hpp"

namespace outbox::consume {

struct KeyPart {
  RegProcedure equality;
  Datum value;
};

// As it is committed now, at any isolation level. Returns a composite value, or 0.
// The scan goes backward for the reason that ../consume/live_rows.sql gives.
inline Datum latest_row(const char* name, std::initializer_list<KeyPart> key) {
  Relation table = table_open(pg::relation_oid(name), AccessShareLock);
  Relation index = index_open(pg::primary_key_index(table), AccessShareLock);
  ScanKeyData keys[INDEX_MAX_KEYS];
  AttrNumber count = 0;
  for (const KeyPart& part : key) {
    ScanKeyInit(&keys[count], index->rd_index->indkey.values[count], BTEqualStrategyNumber, part.equality, part.value);
    keys[count].sk_collation = index->rd_indcollation[count];
    ++count;
  }
  Snapshot snapshot = RegisterSnapshot(GetLatestSnapshot());
  SysScanDesc scan = systable_beginscan_ordered(table, index, snapshot, count, keys);
  HeapTuple row = systable_getnext_ordered(scan, BackwardScanDirection);
  const Datum found = row ? heap_copy_tuple_as_datum(row, RelationGetDescr(table)) : 0;
  systable_endscan_ordered(scan);
  UnregisterSnapshot(snapshot);
  index_close(index, AccessShareLock);
  table_close(table, NoLock);
  return found;
}

// Of a composite value; 0 for NULL.
inline Datum field_of(Datum row, const char* name) {
  bool is_null = true;
  const Datum value = row ? GetAttributeByName(DatumGetHeapTupleHeader(row), name, &is_null) : 0;
  return is_null ? 0 : value;
}

}  // namespace outbox::consume
