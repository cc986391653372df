// A message with publish_at: it is written into outbox._scheduled, and the worker hears of its time at commit. Server code.
#include "base/pg/error.hpp"
#include "base/pg/lookup.hpp"
#include "write/enqueue/message.hpp"

namespace outbox::enqueue {

void schedule(const Message& message, const Stamp& place, TimestampTz publish_at, Field dedup_key) {
  Relation table = table_open(pg::relation_oid("_scheduled"), RowExclusiveLock);
  pg::require_columns(
      table,
      {TIMESTAMPTZOID, INT8OID, XID8OID, TIMESTAMPTZOID, UUIDOID, TEXTOID, BYTEAOID, BYTEAOID, JSONBOID, TEXTOID}, 0);
  insert_row(table, {{TimestampTzGetDatum(publish_at), false},
                     {Int64GetDatum(place.id), false},
                     {FullTransactionIdGetDatum(GetTopFullTransactionId()), false},
                     {TimestampTzGetDatum(place.enqueued_at), false},
                     {UUIDPGetDatum(place.message_id), false},
                     {message.topic, false},
                     message.key,
                     message.payload,
                     message.headers,
                     dedup_key});
  table_close(table, NoLock);
  schedule_at_commit(publish_at);
}

namespace {

Datum announce_due(PG_FUNCTION_ARGS) {
  schedule_at_commit(PG_GETARG_TIMESTAMPTZ(0));
  PG_RETURN_VOID();
}

}  // namespace
}  // namespace outbox::enqueue

OUTBOX_SERVER_FUNCTION(outbox_announce_due, outbox::enqueue::announce_due);
