// Parked messages when the number of lanes changes. C++ code, in a transaction.
#pragma once

#include <functional>

#include "base/pg/postgres.hpp"

namespace outbox::retry {

// Gives what was parked under earlier layouts to the lanes of this one. `hold` takes a lane's session lock, or says that another
// worker still has it. False: some are still in its hands, and nothing may be published under the new layout before.
bool relane(int32 layout, const std::function<bool(int32 lane)>& hold);

}  // namespace outbox::retry
