#include "write/log/other_server.hpp"

#include "base/pg/error.hpp"
#include "base/pg/lookup.hpp"
#include "base/shared/shared.hpp"

namespace outbox::log {

// A session may come before the launcher.
TimestampTz note_end_of_recovery() {
  const TimestampTz now = GetCurrentTimestamp();
  uint64 noted = 0;
  const bool is_first = pg_atomic_compare_exchange_u64(&shared::get()->writable_at, &noted, now);
  return is_first ? now : static_cast<TimestampTz>(noted);
}

OtherServer other_server() {
  if (!shared::get()) return OtherServer::none;
  shared::Database* database = shared::find(MyDatabaseId);
  const auto shown = static_cast<OtherServer>(database ? pg_atomic_read_u32(&database->other_server) : 0);
  if (shown != OtherServer::unknown) return shown;
  const TimestampTz since = note_end_of_recovery();
  const TimestampTz now = GetCurrentTimestamp();
  const bool is_overdue = now < since || TimestampDifferenceExceeds(since, now, heartbeat_answer_ms);
  return is_overdue ? OtherServer::cannot_ask : shown;
}

void show_other_server(OtherServer found) {
  if (shared::Database* database = shared::find(MyDatabaseId))
    pg_atomic_write_u32(&database->other_server, static_cast<uint32>(found));
}

bool has_other_server() {
  constexpr long between_looks_us = 5000;
  if (RecoveryInProgress() || other_server() == OtherServer::none || !pg::has_row("_heartbeat")) return false;
  while (other_server() == OtherServer::unknown) {
    pg_usleep(between_looks_us);
    CHECK_FOR_INTERRUPTS();
  }
  return other_server() == OtherServer::seen;
}

namespace {

Datum has_other_server_sql(PG_FUNCTION_ARGS) {
  (void)fcinfo;
  PG_RETURN_BOOL(has_other_server());
}

}  // namespace
}  // namespace outbox::log

OUTBOX_SERVER_FUNCTION(outbox_has_other_server, outbox::log::has_other_server_sql);
