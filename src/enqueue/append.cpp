// The check and the insert of a message, for the SQL of the extension: resend, replay, scheduled messages. Server code.
#include "enqueue/message.hpp"
#include "pg/error.hpp"

namespace outbox::enqueue {

namespace {

enum Argument : int { topic_arg, key_arg, payload_arg, headers_arg, message_id_arg, enqueued_at_arg, refusal_arg };

Message message_of(FunctionCallInfo fcinfo) {
  if (PG_ARGISNULL(topic_arg)) refuse_null_topic();
  return {PG_GETARG_DATUM(topic_arg), argument(fcinfo, key_arg), argument(fcinfo, payload_arg),
          argument(fcinfo, headers_arg)};
}

Datum check_message(PG_FUNCTION_ARGS) {
  check(message_of(fcinfo));
  PG_RETURN_VOID();
}

// Looked up once for all rows of a statement.
TupleDesc result_columns(FunctionCallInfo fcinfo) {
  if (!fcinfo->flinfo->fn_extra) {
    MemoryContext before = MemoryContextSwitchTo(fcinfo->flinfo->fn_mcxt);
    TupleDesc desc = nullptr;
    if (get_call_result_type(fcinfo, nullptr, &desc) != TYPEFUNC_COMPOSITE)
      elog(ERROR, "return type must be a row type");
    fcinfo->flinfo->fn_extra = BlessTupleDesc(desc);
    MemoryContextSwitchTo(before);
  }
  return static_cast<TupleDesc>(fcinfo->flinfo->fn_extra);
}

Datum append(PG_FUNCTION_ARGS) {
  if (PG_ARGISNULL(message_id_arg) || PG_ARGISNULL(enqueued_at_arg))
    elog(ERROR, "outbox._append() needs message_id and enqueued_at");
  check_transaction("outbox._append()");
  const Kept kept{PG_GETARG_UUID_P(message_id_arg), PG_GETARG_TIMESTAMPTZ(enqueued_at_arg),
                  PG_GETARG_BOOL(refusal_arg) ? Refusal::possible : Refusal::never};
  const Place place = insert(message_of(fcinfo), &kept);
  Datum values[] = {Int64GetDatum(place.id), Int32GetDatum(place.segment), Int32GetDatum(place.lane)};
  bool nulls[lengthof(values)] = {};
  return HeapTupleGetDatum(heap_form_tuple(result_columns(fcinfo), values, nulls));
}

}  // namespace
}  // namespace outbox::enqueue

OUTBOX_SERVER_FUNCTION(outbox_check_message, outbox::enqueue::check_message);
OUTBOX_SERVER_FUNCTION(outbox_append, outbox::enqueue::append);
