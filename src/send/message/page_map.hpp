// Finds the row with an id in one segment, in a page or two however large the segment is. Server code.
//
// The simple way, a scan of the BRIN index on id, reads the summaries of all ranges of pages for each id. So a process keeps a copy
// of them. It bisects that copy for the ranges that may have the id, and in a range begins with the page where the id would be if
// all rows were of one size. Rows that were written after the copy was made may be missed: the caller says when to read it again.
#pragma once

#include "base/pg/postgres.hpp"

namespace outbox::message {

// The smallest and the largest of some ids; at first of none.
struct IdSpan {
  int64 min = PG_INT64_MAX;
  int64 max = PG_INT64_MIN;

  [[nodiscard]] bool has(int64 id) const { return min <= id && id <= max; }
  void add(IdSpan other) { *this = {Min(min, other.min), Max(max, other.max)}; }
};

// It lives as long as the process, unless its owner calls release(). An error in the middle of a read leaves it unread.
class PageMap {
 public:
  // False if it was never read, or if the table was replaced or rewritten since, as by VACUUM FULL.
  [[nodiscard]] bool is_of(Relation table) const;
  [[nodiscard]] BlockNumber pages() const { return pages_; }
  [[nodiscard]] IdSpan ids() const { return ids_; }
  [[nodiscard]] Size bytes() const { return sizeof(Range) * count_; }

  // Afterwards it covers every row that was written before.
  void read(Relation table) { read_from(table, 0); }
  // Reads only the last range and new ones, where nearly all new rows are.
  void read_end(Relation table) { read_from(table, count_ > 0 ? count_ - 1 : 0); }
  // Frees the ranges. ids() and pages() stay, so the owner still knows when it has to read them again.
  void release();
  [[nodiscard]] bool is_released() const { return ranges_ == nullptr; }

  // Calls `visit(first page, end, ids)`.
  template <class Visit>
  void for_each_range(Visit visit) const {
    for (BlockNumber i = 0; i < count_; i++) visit(i * pages_per_range_, (i + 1) * pages_per_range_, ranges_[i].ids);
  }

  // A copy of the row with this id that the active snapshot sees, or nullptr.
  [[nodiscard]] HeapTuple find(Relation table, int64 id) const;

 private:
  struct Range {
    IdSpan ids;
    // Both ascend from range to range, also where ranges overlap.
    int64 max_up_to_here;
    int64 min_from_here;
  };

  void read_from(Relation table, BlockNumber first);
  void read_ranges(Relation table, Relation index, BlockNumber first);
  [[nodiscard]] HeapTuple find_in_range(Relation table, BlockNumber range, int64 id) const;

  Oid table_ = InvalidOid;
  pg::RelFile file_ = InvalidOid;
  BlockNumber pages_ = 0;
  BlockNumber pages_per_range_ = 0;
  BlockNumber count_ = 0;
  Range* ranges_ = nullptr;
  IdSpan ids_;
};

}  // namespace outbox::message
