// A batch gives way: its waits for locks end after a moment, long before the application would look for a deadlock. Server code.
//
// lock_timeout alone would not do, as EXCEPTION WHEN OTHERS catches its error, and the record would count as consumed. So the timeout is
// turned into a cancel request, which OTHERS does not catch, and it is remembered for a function that catches even that.
#pragma once

namespace outbox::consume::lock_wait {

// Once, when the process starts.
void take_signal();
// Before a batch.
void forget();
// For the current transaction. A function that sets another lock_timeout gets the usual error.
void limit(int ms);

// Whether a wait was ended since forget().
bool was_ended();
void raise_if_ended();
// Of that wait: whether it was for a row.
bool was_for_row();
// Whether it was for a row or an advisory lock. Whoever queues for a table holds up all that come after it.
bool may_queue();
// In a transaction: what it waited for, and who has that now.
const char* describe();

}  // namespace outbox::consume::lock_wait
