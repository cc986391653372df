// Gets what has happened to one key of a captured table, and enqueues its messages in the table's format. Server code.
#pragma once

#include "table/capture/send/headers.hpp"
#include "table/capture/send/table.hpp"

namespace outbox::capture {

// All of these are called in Table::as_owner(). `before` is null for an insert and a read, `after` for a removal.

struct Content {
  enqueue::Field payload{};  // JSON in UTF-8, before the topic's schema; null for a tombstone, and if it has failed
  enqueue::Failed failed{};
};
// A value without JSON is an error for a write, which must not be published wrongly, and has only failed for a read.
Content content_of(const Table& table, Operation operation, TupleTableSlot* before, TupleTableSlot* after);
// The key of Table::key_of() as the topic's schema encodes it; unchanged if it does not fit.
Datum published_key(const Table& table, Datum key);

// Returns the bytes of the payload.
int64 send(Table& table, Operation operation, TupleTableSlot* before, TupleTableSlot* after);
// These two are for the key of a record, which is not encoded again. `with_key` is a row that has only that key.
void send_removal(Table& table, Datum key, TupleTableSlot* with_key);
// For a key that the table now writes differently. Its row may live on, so the tombstone gets the header outbox-former-key. `row` is that
// row if it is known, and its key becomes the header outbox-present-key.
void send_former_key(Table& table, Datum key, TupleTableSlot* row);

}  // namespace outbox::capture
