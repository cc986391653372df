// Writes many messages into the log together, as COPY would. Server code.
//
// A message gets its id and its segment when it is added, so it has the same place in the order as if it were written alone.
// Only its row comes later, and no query sees that before finish().
#pragma once

#include <span>

#include "base/pg/insert.hpp"
#include "write/enqueue/message.hpp"

namespace outbox::enqueue {

void add_row(pg::Rows& rows, std::span<const Field> fields);

// Lifetime: the memory context and the subtransaction in which it is made. After an error the abort releases all that it has.
class Batch {
 public:
  // The message is copied. The caller has checked it, and outbox.backlog_limit too.
  Stamp add(const Message& message, const Kept* kept = nullptr);
  void finish();

 private:
  void begin(Relation leaf);

  MemoryContext memory_ = CurrentMemoryContext;
  SubTransactionId subtransaction_ = GetCurrentSubTransactionId();
  // These three are null until the first message.
  MemoryContext of_leaf_ = nullptr;
  Relation leaf_ = nullptr;
  pg::Rows* rows_ = nullptr;
};

}  // namespace outbox::enqueue
