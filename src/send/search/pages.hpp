// The pages of a segment that can have rows for which all conditions hold. Server code; all memory is the current context's.
#pragma once

#include <span>

#include "send/search/conditions.hpp"

namespace outbox::search {

class Pages {
 public:
  // At first all pages. Rows on later ones are younger than the query's snapshot.
  Pages(Relation segment, EState* query);
  // Leaves out the pages on which the condition holds for no row.
  void narrow(const Condition& condition, Datum value, bool is_null);

  // The next pages in a row, from `*end` on. False: there are no more.
  bool next_run(BlockNumber* first, BlockNumber* end) const;
  // False for most rows that only share their pages with a matching one. The conditions of the view cost more.
  [[nodiscard]] bool may_match(TupleTableSlot* row) const;

 private:
  // These add pages to `found`. False: any page may have such a row.
  bool find_in_summaries(const Condition& condition, Datum value, bool* found);
  bool find_states(std::span<const Datum> states, bool* found);
  bool find_pending(bool* found) const;
  void find_ids(std::span<const int64> ids, bool* found) const;

  Relation segment_;
  EState* query_;
  BlockNumber count_;
  bool* pages_;
  const std::span<const int64>* only_ids_ = nullptr;
  List* comparisons_ = NIL;  // of ScanKey, by the columns of the segment
};

}  // namespace outbox::search
