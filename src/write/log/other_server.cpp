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

// A promotion begins a timeline, so nothing has to be written to note it.
HeartbeatRow read_heartbeat() {
  enum Column : int { group_column = 1, topic_column, cluster_column, timeline_column, has_seen_other_column, columns };
  const Oid oid = pg::relation_oid("_heartbeat");
  Relation relation = OidIsValid(oid) ? pg::try_open(oid, AccessShareLock) : nullptr;
  if (!relation) return {};
  TupleDesc desc = RelationGetDescr(relation);
  const bool is_of_last_release = desc->natts == cluster_column;
  if (is_of_last_release)
    pg::require_columns(relation, {BOOLOID, TEXTOID, TEXTOID}, cluster_column);
  else
    pg::require_columns(relation, {BOOLOID, TEXTOID, TEXTOID, TEXTOID, INT4OID, BOOLOID}, columns);
  Snapshot snapshot = RegisterSnapshot(GetLatestSnapshot());
  SysScanDesc scan = systable_beginscan(relation, InvalidOid, false, snapshot, 0, nullptr);
  HeartbeatRow row;
  if (HeapTuple tuple = systable_getnext(scan)) {
    const auto value = [&](Column column) { return pg::not_null(tuple, column + 1, desc); };
    row = {TextDatumGetCString(value(group_column)), TextDatumGetCString(value(topic_column))};
    const int32 timeline = is_of_last_release ? 0 : DatumGetInt32(value(timeline_column));
    row.is_on_this_timeline = timeline == static_cast<int32>(pg::insertion_timeline());
    if (timeline != 0 && !row.is_on_this_timeline) row.doubt = kafka::Doubt::promoted;
    if (!is_of_last_release) row.cluster = TextDatumGetCString(value(cluster_column));
    if (!is_of_last_release && DatumGetBool(value(has_seen_other_column))) row.doubt = kafka::Doubt::has_seen_other;
  }
  systable_endscan(scan);
  UnregisterSnapshot(snapshot);
  table_close(relation, AccessShareLock);
  return row;
}

bool has_other_server() {
  constexpr long between_looks_us = 5000;
  if (RecoveryInProgress() || other_server() == OtherServer::none) return false;
  const HeartbeatRow row = read_heartbeat();
  if (!row.group) return false;
  while (other_server() == OtherServer::unknown) {
    pg_usleep(between_looks_us);
    CHECK_FOR_INTERRUPTS();
  }
  return stops_all(other_server(), row.doubt);
}

namespace {

Datum has_other_server_sql(PG_FUNCTION_ARGS) {
  (void)fcinfo;
  PG_RETURN_BOOL(has_other_server());
}

}  // namespace
}  // namespace outbox::log

OUTBOX_SERVER_FUNCTION(outbox_has_other_server, outbox::log::has_other_server_sql);
