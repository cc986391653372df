// Whether another server publishes under the identity of this database. Server code.
//
// A disk snapshot and a standby that was promoted for a test look like a restart and a failover from inside. Only Kafka can tell
// that their original lives. The first worker asks it (send/deliver/gates/heartbeat_gate.hpp), and shows the others what it finds.
#pragma once

#include "base/pg/postgres.hpp"
#include "write/log/other_server_state.hpp"

namespace outbox::log {

// For so long after the end of recovery, all work waits for Kafka's answer.
constexpr int heartbeat_answer_ms = 5000;

constexpr const char* other_server_reason =
    "this server may be a copy, and waits until Kafka shows that no other one publishes for this database: see the "
    "first worker in outbox.workers. To go on all the same, SELECT outbox.adopt()";

// The row of outbox._heartbeat. Its texts are palloc'd.
struct HeartbeatRow {
  const char* group = nullptr;  // null: there is no row
  const char* topic = nullptr;
  const char* cluster = "";
  kafka::Doubt doubt = kafka::Doubt::none;
  bool is_on_this_timeline = false;
};
// In a transaction. It needs no rights.
HeartbeatRow read_heartbeat();

// The launcher calls this at its start.
TimestampTz note_end_of_recovery();

OtherServer other_server();
void show_other_server(OtherServer found);
// In a transaction: whether this database must wait, see stops_all(). It waits while that is unknown.
bool has_other_server();

}  // namespace outbox::log
