// Plans the statements of a mirror, which have one parameter. Server code, connected to SPI.
#pragma once

#include "base/pg/postgres.hpp"

namespace outbox::mirror {

// The plan lasts until SPI_finish().
SPIPlanPtr new_plan(const char* sql, Oid parameter);
// The plan also serves the next batches of this process. Each call may free another one, so no statement that has such a plan
// may be running.
SPIPlanPtr kept_plan(const char* sql, Oid parameter);

}  // namespace outbox::mirror
