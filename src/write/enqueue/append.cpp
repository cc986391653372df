// The check and the insert of a message, for the SQL of the extension: resend, replay, scheduled messages. Server code.
#include "base/pg/error.hpp"
#include "base/pg/lookup.hpp"
#include "write/enqueue/message.hpp"

namespace outbox::enqueue {

namespace {

namespace arg {
enum : int { topic, key, payload, headers, message_id, enqueued_at, refusal };
}

Message message_of(FunctionCallInfo fcinfo) {
  if (PG_ARGISNULL(arg::topic)) refuse_null_topic();
  return {PG_GETARG_DATUM(arg::topic), argument(fcinfo, arg::key), argument(fcinfo, arg::payload),
          argument(fcinfo, arg::headers)};
}

Datum check_message(PG_FUNCTION_ARGS) {
  check(message_of(fcinfo));
  PG_RETURN_VOID();
}

Datum append(PG_FUNCTION_ARGS) {
  if (PG_ARGISNULL(arg::enqueued_at)) elog(ERROR, "outbox._append() needs enqueued_at");
  check_transaction("outbox._append()");
  const Kept kept{PG_ARGISNULL(arg::message_id) ? nullptr : PG_GETARG_UUID_P(arg::message_id),
                  PG_GETARG_TIMESTAMPTZ(arg::enqueued_at),
                  PG_GETARG_BOOL(arg::refusal) ? Refusal::possible : Refusal::never};
  const Stamp place = insert(message_of(fcinfo), &kept);
  Datum values[] = {Int64GetDatum(place.id), Int32GetDatum(place.segment), Int32GetDatum(place.lane)};
  bool nulls[lengthof(values)] = {};
  return HeapTupleGetDatum(heap_form_tuple(pg::result_columns(fcinfo), values, nulls));
}

}  // namespace
}  // namespace outbox::enqueue

OUTBOX_SERVER_FUNCTION(outbox_check_message, outbox::enqueue::check_message);
OUTBOX_SERVER_FUNCTION(outbox_append, outbox::enqueue::append);
