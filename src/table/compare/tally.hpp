// The result of outbox.verify_table() and outbox.verify_mirror(): counts the differences, and keeps a few keys of each kind. Server code.
#pragma once

#include "table/compare/differences.hpp"

namespace outbox::compare {

class Tally {
 public:
  void add(Difference::Kind kind, std::string_view key);
  // Whether add() needs the key.
  [[nodiscard]] bool wants_key(Difference::Kind kind) const { return counts_[static_cast<int>(kind)] < most_keys; }
  [[nodiscard]] bool is_empty() const { return counts_[0] + counts_[1] + counts_[2] == 0; }
  [[nodiscard]] Datum result(FunctionCallInfo fcinfo, int64 rows) const;

 private:
  static constexpr int kinds = 3;
  static constexpr int most_keys = 10;

  MemoryContext memory_ = CurrentMemoryContext;
  int64 counts_[kinds] = {};
  List* keys_[kinds] = {};
};

}  // namespace outbox::compare
