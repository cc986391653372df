// Turns the rows of a source into messages, with the checks of outbox.enqueue(): whoever owns the source can write any row. Server code.
#pragma once

#include <span>

#include "managed/relay/protocol.hpp"
#include "write/enqueue/message.hpp"

namespace outbox::relay {

struct Checked {
  enqueue::Message message;  // its headers name the source
  TimestampTz enqueued_at;
  enqueue::Failed failed;  // with a reason: it is to be a dead letter, and `message` has what can be stored of it
};

// One for each row, in the caller's memory context.
Checked* check_rows(std::span<const SourceRow* const> rows, const char* source);

// Whether its topic has only the characters and the length that Kafka allows. No server call.
bool has_legal_topic(const SourceRow& row);

}  // namespace outbox::relay
