// Tells a background process whether it has the server to itself. Server code, in a transaction.
#pragma once

namespace outbox::process {

// Whether a session of any database, or a background worker that is not ours, runs a statement, or has just done so.
bool others_work();

}  // namespace outbox::process
