// The rows of refusing topics: how often a lane has tried each, and when it tries next. Server code.
#pragma once

#include <span>
#include <string_view>

#include "base/pg/postgres.hpp"
#include "send/retry/changes.hpp"

namespace outbox::retry {

// Of each topic in turn: the attempts before this transaction, or `not_refusing`.
constexpr int32 not_refusing = -1;
void attempts_before(int32 lane, std::span<const std::string_view> topics, int32* attempts);

struct Refusing {
  std::string_view topic;
  const Cause* cause;
};
// None of them is refusing yet. A topic that was not tried has no attempt, and is tried at once.
void begin_refusals(int32 lane, std::span<const Refusing> topics);
// Tried in vain.
void count_failed_attempt(int32 lane, std::string_view topic, const Cause& cause);

// The row of a refusing topic is ours until the end of the transaction, or there is none. False: somebody else has it, an operator
// who is just changing when the topic is tried; such a one is not waited for.
bool lock_refusing_topic(int32 lane, std::string_view topic);

// The topic is not refusing any more, unless something is parked for it that does not wait behind a dead letter. Its row is
// not locked by others.
bool end_refusal(int32 lane, std::string_view topic);

}  // namespace outbox::retry
