// Gets a chunk of a source's rows, and appends those that the relay does not have to the log, with their ids and times. C++ code.
//
// The columns of the log cannot change, so a message names its source in the *source header* (shared::source_header). That header puts
// the message under the lease of the source. Kafka does not get it (send/claim/fetch.cpp). Whoever appends the message
// again must strip it, as resend and replay do, or the copy would need a lease too and could lapse, although no
// source would bring it again.
#pragma once

#include <functional>
#include <string>

#include "managed/relay/outstanding.hpp"

namespace outbox::relay {

struct Appending {
  const std::string& source;
  std::int64_t first_id;  // of its lease
  // Whether a row that the relay has needs no further place among the outstanding ones.
  std::function<bool(const SourceRow& row)> is_outstanding;
  // Decides whether a row that would be appended stays at the source. One that replaces its parked copy needs no room.
  std::function<bool(const SourceRow& row, bool needs_room)> leaves;
  struct Result {
    std::size_t count = 0;  // of rows that were new
    // A message that was fetched under an earlier lease is still pending, and the worker has to publish it or let it lapse first. Nothing
    // was appended then.
    const SourceRow* awaited = nullptr;
  };
};

// Each of these is one transaction.
Appending::Result append_chunk(std::vector<SourceRow>& rows, const Appending& how, Outstanding& outstanding);
bool is_pending(const MessageId& id);
// An id above all that the log has.
std::int64_t next_log_id();

}  // namespace outbox::relay
