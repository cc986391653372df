// Gives a statement that changes many rows one batch for their messages. Server code.
//
// AFTER triggers fire together at the end of their statement, and the batch is finished right after the last one. In between, a
// trigger of the user's could look for its messages and miss them. So a statement gets a batch only if its other AFTER triggers
// do nothing but check constraints.
#pragma once

#include <optional>

#include "write/enqueue/batch.hpp"

namespace outbox::capture {

void define_executor_hook();

// Lifetime: the call that fires the triggers of a statement.
class Statement {
 public:
  // `query` is nullptr for COPY.
  explicit Statement(const QueryDesc* query) : query_(query) {}

  template <class F>
  void run(F fire_triggers) {
    Statement* outer = innermost;
    innermost = this;
    PG_TRY();
    { fire_triggers(); }
    PG_FINALLY();
    { innermost = outer; }
    PG_END_TRY();
    batch_.finish();
  }

  // For the row trigger on `table`, whose function is `ours`. nullptr if each message is to be written at once.
  enqueue::Batch* batch_for(Relation table, Oid ours);

  static inline Statement* innermost = nullptr;

 private:
  const QueryDesc* query_;
  enqueue::Batch batch_;
  std::optional<bool> may_batch_;  // A statement can have thousands of partitions, and is judged once.
};

}  // namespace outbox::capture
