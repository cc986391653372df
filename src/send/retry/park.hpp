// Parks messages. C++ code, in the transaction that moves the cursor past them.
#pragma once

#include <span>

#include "base/pg/postgres.hpp"
#include "send/retry/changes.hpp"

namespace outbox::retry {

// `layout`: of the lane.
void park(int32 lane, int32 layout, std::span<const Parked> parked);

}  // namespace outbox::retry
