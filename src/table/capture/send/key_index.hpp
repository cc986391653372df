// Finds rows through the unique index on a captured table's key. No SQL: its operators would depend on a search_path, and its rows on
// row-level security. Server code.
#pragma once

#include "base/pg/postgres.hpp"

namespace outbox::capture {

// A valid unique index on just these columns (names) that is checked at once and has no predicate; InvalidOid if there is none.
Oid unique_index_on(Relation table, List* key);
// The same, and an error if there is none.
Oid require_unique_index(Relation table, List* key);

// Locks a row FOR SHARE, with the active snapshot, and puts it into the slot. If it was updated meanwhile, that is its newest version.
TM_Result lock_newest_version(Relation table, ItemPointerData version, TupleTableSlot* into, bool may_wait);

class KeyIndex {
 public:
  KeyIndex(Relation table, Oid index) : table_(table), index_(index_open(index, AccessShareLock)) {}
  void close() { index_close(index_, NoLock); }

  [[nodiscard]] int size() const { return IndexRelationGetNumberOfKeyAttributes(index_); }
  // The table's column that is the index's column `i`, counted from 0.
  [[nodiscard]] Form_pg_attribute column(int i) const;
  // In the order of the index's columns. They point into the slot.
  [[nodiscard]] Datum* values_of(TupleTableSlot* row) const;

  // False if there is no row with these values.
  bool find(const Datum* values, Snapshot snapshot, TupleTableSlot* into) const;

  // Puts the rows that follow `values` into the slot one by one, in the order of the index, while `go_on()`. nullptr: from the first row.
  // True if the index has ended.
  template <class F>
  bool walk(const Datum* values, Snapshot snapshot, TupleTableSlot* into, F go_on) const {
    // After (1, 2) come the rows with a = 1 and b > 2, then those with a > 1.
    for (int count = values ? size() : 0;; count--) {
      IndexScanDesc scan = begin_scan(snapshot, values, count, Last::follows);
      bool stopped = false;
      while (!stopped && index_getnext_slot(scan, ForwardScanDirection, into)) stopped = !go_on();
      index_endscan(scan);
      if (stopped || count <= 1) return !stopped;
    }
  }

 private:
  enum class Last : bool { equals, follows };
  // The first `count` columns equal the values, except perhaps the last of them.
  IndexScanDesc begin_scan(Snapshot snapshot, const Datum* values, int count, Last last) const;

  Relation table_;
  Relation index_;
};

}  // namespace outbox::capture
