// Rows into tables of ours and their indexes, without SPI, planner, executor and triggers. Server code, with an active snapshot.
#pragma once

#include "base/pg/postgres.hpp"

namespace outbox::pg {

void insert_index_entries(Relation table, HeapTuple tuple);

// Many rows. Some hundred at a time go into the table with one WAL record a page, and then into its indexes.
class Rows {
 public:
  struct Row {
    Datum* values;  // of all columns of the table
    bool* nulls;    // true at first
  };
  // The table is open for insertion.
  explicit Rows(Relation table);
  // The caller fills the row of next(), and add() then copies it.
  Row next();
  void add();
  // Closes the indexes, and makes the rows visible to the transaction's next command.
  void finish();

 private:
  static constexpr int most = 500;
  static constexpr Size most_bytes = 65536;  // as in COPY
  void write();

  Relation table_;
  MemoryContext memory_ = CurrentMemoryContext;
  MemoryContext scratch_;  // It is reset after each write().
  EState* estate_ = nullptr;
  int index_count_ = 0;
  Relation* indexes_;
  IndexInfo** infos_;
  TupleTableSlot** slots_;
  int slot_count_ = 0;
  int used_ = 0;
  Size bytes_ = 0;  // of the slots that are used
};

}  // namespace outbox::pg
