// Changes an error on its way out. Its use is to keep a payload that the error quotes out of the server log, which more people read
// than may read messages. Server code.
#pragma once

#include "base/pg/postgres.hpp"

namespace outbox::pg {

// If `body` raises an error, `amend` gets a copy of it, and that copy is raised in its place.
template <class Body, class Amend>
void amend_error(Body body, Amend amend) {
  MemoryContext memory = CurrentMemoryContext;
  PG_TRY();
  { body(); }
  PG_CATCH();
  {
    MemoryContextSwitchTo(memory);
    ErrorData* error = CopyErrorData();
    FlushErrorState();
    amend(*error);
    ReThrowError(error);
  }
  PG_END_TRY();
}

}  // namespace outbox::pg
