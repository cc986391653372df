// Warns of a statement that calls outbox.receive() and also reads a table. Server code.
//
// The statement reads with the snapshot from its beginning, while receive() takes newer ones. So it can hand out a record whose
// predecessor was completed after that snapshot, together with a row that lacks the predecessor's work.
#pragma once

#include "base/pg/postgres.hpp"

namespace outbox::consume {

// Once in a session. `fcinfo` is that of a function that returns a set.
void warn_of_stale_join(FunctionCallInfo fcinfo);

}  // namespace outbox::consume
