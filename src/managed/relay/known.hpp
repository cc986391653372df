// The states of messages that the relay has fetched, by their message ids. C++ code, in a transaction.
//
// The log is append-only, so a message cannot be marked there as lapsed. Instead a fetched message counts only while outbox._released
// has a row for it, and it lapses when that row is deleted (retry::forget_lapsed). It is then like one that was never fetched.
#pragma once

#include <span>
#include <string>
#include <vector>

#include "base/pg/sql.hpp"
#include "managed/relay/protocol.hpp"
#include "send/retry/write.hpp"

namespace outbox::relay {

struct Known {
  // blocking: dead or resent, and later messages of its key wait for it at the source. blocking_here: they are fetched and
  // parked, so that a withdrawal reaches them. done: published.
  enum class State : std::uint8_t { new_or_lapsed, pending, parked, dead, blocking, blocking_here, done, discarded };
  State state = State::new_or_lapsed;
  std::int64_t id = 0;  // in the log
  bool resent = false;
  bool is_repeat = false;  // the same id has stood before it in the list
  std::string reason;      // of a dead letter

  [[nodiscard]] bool blocks() const { return state == State::blocking || state == State::blocking_here; }
};

// One for each id. There is one id at least.
std::vector<Known> look_up_states(std::span<const MessageId> ids);

// Producers can give ids, so a row may have that of a message of another source or topic. It must not be taken for that message. It gets
// a substitute id, under which it becomes a dead letter and is resent or discarded. Returns the states of the rows' ids after that.
std::vector<Known> substitute_taken_ids(std::span<SourceRow> rows, const std::string& source);

// Server code. The worker would let parked messages lapse only when their topic takes messages again.
void let_lapse(const std::vector<retry::Lapsed>& parked);

inline pg::Value uuid_value(const MessageId& id) { return {UUIDOID, PointerGetDatum(id.data())}; }

}  // namespace outbox::relay
