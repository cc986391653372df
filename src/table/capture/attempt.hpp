// Server code.
#pragma once

#include "base/pg/postgres.hpp"

namespace outbox::capture {

// Runs `body` in a subtransaction, in the caller's memory context, and returns its error; nullptr if there was none. An error for which
// `is_expected(sqlstate)` is false is raised again.
template <class F>
ErrorData* attempt(bool (*is_expected)(int sqlstate), F body) {
  MemoryContext memory = CurrentMemoryContext;
  ResourceOwner resources = CurrentResourceOwner;
  ErrorData* volatile error = nullptr;
  BeginInternalSubTransaction(nullptr);
  MemoryContextSwitchTo(memory);
  PG_TRY();
  {
    body();
    ReleaseCurrentSubTransaction();
  }
  PG_CATCH();
  {
    MemoryContextSwitchTo(memory);
    error = CopyErrorData();
    FlushErrorState();
    RollbackAndReleaseCurrentSubTransaction();
  }
  PG_END_TRY();
  MemoryContextSwitchTo(memory);
  CurrentResourceOwner = resources;
  if (error && !is_expected(error->sqlerrcode)) ReThrowError(error);
  return error;
}

inline bool is_lock_timeout(int sqlstate) { return sqlstate == ERRCODE_LOCK_NOT_AVAILABLE; }

// The same input would fail again: it is no cancel, lock wait, or lack of memory or disk.
inline bool is_bad_input(int sqlstate) {
  const int category = ERRCODE_TO_CATEGORY(sqlstate);
  return category != ERRCODE_OPERATOR_INTERVENTION && category != ERRCODE_INSUFFICIENT_RESOURCES &&
         category != ERRCODE_TRANSACTION_ROLLBACK && !is_lock_timeout(sqlstate);
}

}  // namespace outbox::capture
