// Whether another server publishes under the identity of this database. Server code.
//
// A disk snapshot and a standby that was promoted for a test look like a restart and a failover from inside. Only Kafka can tell
// that their original lives. The first worker asks it (send/deliver/gates/heartbeat_gate.hpp), and shows the others what it finds.
#pragma once

#include "base/pg/postgres.hpp"

namespace outbox::log {

enum class OtherServer : uint8 {
  unknown,
  cannot_ask,  // Only the messages for the default Kafka server wait, which could not leave anyway.
  seen,
  none,  // This is final, since a server that publishes never stops for another one.
};

// For so long after the end of recovery, all work waits for Kafka's answer.
constexpr int heartbeat_answer_ms = 5000;

constexpr const char* other_server_reason =
    "another server has just published for this database, so this one waits until that has been silent for 7 seconds. "
    "If it goes on for a minute, this database is a copy. To publish from here all the same, SELECT outbox.adopt()";

// The launcher calls this at its start.
TimestampTz note_end_of_recovery();

OtherServer other_server();
void show_other_server(OtherServer found);
// In a transaction. It waits while that is unknown.
bool has_other_server();

}  // namespace outbox::log
