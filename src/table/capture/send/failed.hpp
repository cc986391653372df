// Keeps a change that cannot be published, without failing the write. Server code.
//
// The remedy is always the row as it is now, so a dead letter is needed only as an example. Beyond a thousand of a topic, further
// changes leave just a difference, which outbox.repair() clears.
#pragma once

#include "table/capture/send/table.hpp"

namespace outbox::capture {

// `header` is a JSON object.
enqueue::Field with_header(enqueue::Field headers, const char* header);

// `has_payload` is false for a row that was not converted. Warns once a statement.
void keep_failed(Table& table, enqueue::Message message, enqueue::Failed failed, bool has_payload);

}  // namespace outbox::capture
