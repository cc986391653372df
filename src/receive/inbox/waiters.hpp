// Wakes the sessions that wait in outbox.receive(). Server code.
//
// Waking all of them would cost each idle worker a query for each record. So a commit wakes one, and a session that gets records wakes the
// next. A wake-up that is lost costs only time, see longest_sleep. So a slot in shared memory needs neither a lock nor an owner.
#pragma once

namespace outbox::consume {

// Before each look at the inbox, so that no commit falls between the look and the wait. `name`: of a subscription or a consumer.
void join_waiters(const char* name);
void leave_waiters();

void wake_waiter(const char* name);
// Wakes one session that waits under the name of the subscription, and one under that of its consumer.
void wake_waiter_at_end(const char* subscription);

}  // namespace outbox::consume
