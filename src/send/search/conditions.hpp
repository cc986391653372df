// The conditions of a query by which a segment can be searched. Server code, for the planner and the executor.
#pragma once

#include "base/pg/postgres.hpp"

namespace outbox::search {

// Says what is compared, and how. The value that it is compared with is an expression, which is kept in a list of its own.
struct Condition {
  static constexpr AttrNumber state = 0;

  AttrNumber column;  // of the segment, or `state`
  Oid operation;      // with the column on its left
  bool is_text;       // the value is text, and the column has its bytes in UTF-8
  bool is_array;      // any of its elements will do

  // A plan can hold only nodes.
  [[nodiscard]] List* to_node() const { return list_make4_oid(static_cast<Oid>(column), operation, is_text, is_array); }
  static Condition of_node(const List* node) {
    return {static_cast<AttrNumber>(list_nth_oid(node, 0)), list_nth_oid(node, 1), list_nth_oid(node, 2) != 0,
            list_nth_oid(node, 3) != 0};
  }
};

struct Conditions {
  List* conditions = NIL;  // of Condition::to_node()
  List* values = NIL;      // their expressions
};

// There are none if the query names its rows by id or xid, since the planner finds those by itself.
Conditions find_conditions(PlannerInfo* root, RelOptInfo* segment);

// Whether a message can have this state only if it is published.
bool is_published_state(Datum state);

}  // namespace outbox::search
