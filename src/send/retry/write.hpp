// Writes down what became of messages that were not simply published. C++ code, in the transaction that appends a
// lane's progress.
#pragma once

#include <string>
#include <vector>

#include "base/pg/postgres.hpp"
#include "send/retry/changes.hpp"

namespace outbox::retry {

// `layout`: of the lane.
Written write_changes(int32 lane, int32 layout, const Changes& changes);

// Server code. Without its row in outbox._released the relay does not know a message of a source, and no view shows it.
void forget_lapsed(const std::vector<Lapsed>& lapsed);

}  // namespace outbox::retry
