// Compares a mirror, and hands on what its repair has to do: the records to write, and the rows to delete. C++ code, as the
// extension's owner.
//
// The comparison keeps only digests. So the records that are needed are read from the topic a second time.
#pragma once

#include "table/compare/mirror/comparison.hpp"
#include "table/compare/unasked.hpp"
#include "table/compare/work_list.hpp"

namespace outbox::compare {

// It outlasts transactions. Server code.
struct Plan {
  WorkList records;       // see operate/readback/whole.hpp
  WorkList unknown_rows;  // see table/mirror/key_text.hpp; empty without `deletes`
  long long rows_to_write = 0;
  long long rows_to_delete = 0;
  // These members count the rows that the repair leaves as they are.
  long long kept_rows = 0;     // of which the topic knows nothing
  long long lone_records = 0;  // that may have outlived their tombstone
  ExtraKeys extra_keys;
  bool has_tied_keys = false;
  bool has_truncate = false;  // of Debezium
  Datum first_offsets = 0;    // bigint[], by partition
  MemoryContext memory = CurrentMemoryContext;

  void keep_first_offsets(const std::vector<kafka::PartitionOffsets>& offsets) {
    MemoryContext before = MemoryContextSwitchTo(memory);
    first_offsets = pg::array(offsets, &kafka::PartitionOffsets::first).datum;
    MemoryContextSwitchTo(before);
  }
};

void make_plan(const CheckedMirror& mirror, Occasion occasion, bool deletes, Plan& plan);

}  // namespace outbox::compare
