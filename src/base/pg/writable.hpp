// A transaction can declare itself READ ONLY after it has written. What outbox still has to store for those writes is part of them, so it
// must not fail the transaction. Server code.
#pragma once

#include <utility>

#include "base/pg/postgres.hpp"

namespace outbox::pg {

// Only for a transaction that has written, and for a `body` that runs no code of a user. After an error, the abort of the subtransaction
// or the start of the next transaction sets the mode anew.
template <class F>
void as_writable(F body) {
  const bool was_read_only = std::exchange(XactReadOnly, false);
  body();
  XactReadOnly = was_read_only;
}

}  // namespace outbox::pg
