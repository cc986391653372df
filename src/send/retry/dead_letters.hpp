// Dead letters: a full copy of the message, with the reason. In the transaction that appends a lane's progress; C++ code.
#pragma once

#include <span>
#include <string_view>

#include "base/pg/postgres.hpp"
#include "send/retry/changes.hpp"

namespace outbox::retry {

// Of messages in the log.
void make_dead_of_refused(int32 lane, std::span<const Refused> refused);
// Of parked messages, whose rows are deleted.
void make_dead_of_parked(int32 lane, std::span<const GivenUp> given_up);
// Those of a topic that have used up their attempts, at most some thousand of them. True: there may be more. How many they
// were, and the keys that wait for an operator from now on, are added to `written`.
bool make_dead_of_exhausted(int32 lane, std::string_view topic, Written& written);

}  // namespace outbox::retry
