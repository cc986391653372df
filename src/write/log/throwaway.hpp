// The database of outbox-relay ends with that command, so it must not be the only place that has something. Server code.
#pragma once

namespace outbox::log {

// An error in such a database. `action` is as in "cannot enqueue".
void refuse_if_throwaway(const char* action);

}  // namespace outbox::log
