// The C functions of subscriptions that SQL calls. Server code.
#include <algorithm>
#include <initializer_list>

#include "base/pg/error.hpp"
#include "base/pg/lookup.hpp"
#include "base/pg/role.hpp"
#include "receive/call/caller.hpp"
#include "receive/call/handler.hpp"
#include "write/enqueue/message.hpp"
#include "write/log/throwaway.hpp"

namespace outbox::consume {

namespace {

template <class... Arguments>
Datum register_function(const pg::Value& function, const char* sql, const Arguments&... arguments) {
  register_for_caller(sql, arguments...);
  if (!function.null) pg::warn_of_owner(DatumGetObjectId(function.datum));
  PG_RETURN_VOID();
}

bool has_arguments_from(FunctionCallInfo fcinfo, int first) {
  for (int i = first; i < PG_NARGS(); i++)
    if (!PG_ARGISNULL(i)) return true;
  return false;
}

// ordering, inbox_limit, ack_topic and report_offsets follow each other in all calls that have them.
void set_lasting_options(FunctionCallInfo fcinfo, int first) {
  const auto at = [=](int i) { return argument(fcinfo, first + i); };
  for_caller("SELECT outbox._set_subscription($1, $2, $3, $4, $5, $6)", argument(fcinfo, 0), at(0), at(1), at(2),
             at(3));
}

// The calls set the lasting options first.
void set_filter(FunctionCallInfo fcinfo, int headers) {
  if (PG_ARGISNULL(headers)) return;
  pg::as_owner([&] { pg::sql("SELECT outbox._set_filter($1, $2)", argument(fcinfo, 0), argument(fcinfo, headers)); });
}

Datum subscribe(PG_FUNCTION_ARGS) {
  log::refuse_if_throwaway("subscribe");
  constexpr int ordering = 10;
  constexpr int headers = 14;
  const auto at = [fcinfo](int i) { return argument(fcinfo, i); };
  register_function(at(2), "SELECT outbox._subscribe($1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11, $12)", at(0), at(1),
                    at(2), as_text(at(3)), at(4), at(5), at(6), at(7), at(8), at(9));
  if (has_arguments_from(fcinfo, ordering)) set_lasting_options(fcinfo, ordering);
  set_filter(fcinfo, headers);
  PG_RETURN_VOID();
}

Datum subscribe_inbox(PG_FUNCTION_ARGS) {
  log::refuse_if_throwaway("subscribe");
  constexpr int ordering = 9;
  constexpr int headers = 13;
  const auto at = [fcinfo](int i) { return argument(fcinfo, i); };
  register_for_caller(
      "SELECT outbox._define_subscription($1, $2, $3, $4, NULL, $5, $6, $7, $8, $9, $10, $11, "
      "'outbox.subscribe_inbox')",
      at(0), at(1), as_text(at(2)), at(3), at(4), at(5), at(6), at(7), at(8));
  if (has_arguments_from(fcinfo, ordering)) set_lasting_options(fcinfo, ordering);
  set_filter(fcinfo, headers);
  PG_RETURN_VOID();
}

Datum subscribe_outcomes(PG_FUNCTION_ARGS) {
  log::refuse_if_throwaway("subscribe");
  const auto at = [fcinfo](int i) { return argument(fcinfo, i); };
  return for_caller("SELECT outbox._subscribe_outcomes($1, $2, $3, $4, $5, $6, $7)", at(0), at(1), at(2), at(3), at(4),
                    at(5));
}

Datum set_subscription(PG_FUNCTION_ARGS) {
  constexpr int ordering = 1;
  constexpr int attempts = 5;
  constexpr int headers = 11;
  set_lasting_options(fcinfo, ordering);
  set_filter(fcinfo, headers);
  if (!has_arguments_from(fcinfo, attempts)) PG_RETURN_VOID();
  const auto at = [fcinfo](int i) { return argument(fcinfo, attempts + i); };
  pg::as_owner([&] {
    pg::sql("SELECT outbox._keep_options($1, $2, $3, $4, $5, $6, $7)", argument(fcinfo, 0), at(0), at(1), at(2), at(3),
            at(4), at(5));
  });
  PG_RETURN_VOID();
}

Datum set_consumer(PG_FUNCTION_ARGS) {
  return for_caller("SELECT outbox._set_consumer($1, $2, $3)", argument(fcinfo, 0), argument(fcinfo, 1));
}

// The record has the bytes that outbox.enqueue() would send.
Datum add_record_for_tests(PG_FUNCTION_ARGS) {
  const pg::Value given = argument(fcinfo, 1);
  const Oid type = type_is_rowtype(given.type) ? RECORDOID : getBaseType(given.type);
  const enqueue::Field payload = enqueue::payload_bytes({given.datum, given.null}, type);
  return for_caller("SELECT outbox._add_record_for_tests($1, $2, pg_catalog.convert_to($3, 'UTF8'), $4, $5)",
                    argument(fcinfo, 0), pg::Value(BYTEAOID, payload.value, payload.null), argument(fcinfo, 2),
                    argument(fcinfo, 3));
}

Datum on_ack(PG_FUNCTION_ARGS) {
  const pg::Value function = argument(fcinfo, 1);
  return register_function(function, "SELECT outbox._on_ack($1, $2, $3, $4)", argument(fcinfo, 0), function);
}

Datum on_missing_ack(PG_FUNCTION_ARGS) {
  const pg::Value function = argument(fcinfo, 1);
  return register_function(function, "SELECT outbox._on_missing_ack($1, $2, $3, $4)", argument(fcinfo, 0), function);
}

Datum enqueue_as(PG_FUNCTION_ARGS) {
  static pg::Statement enqueue{"SELECT outbox.enqueue($1, $2, $3, $4)"};
  const auto at = [fcinfo](int i) { return argument(fcinfo, i); };
  const Oid role = get_role_oid(text_to_cstring(PG_GETARG_TEXT_PP(0)), false);
  pg::as_role(role, pg::Restricted::yes, [&] { enqueue(at(1), at(2), at(3), at(4)); });
  PG_RETURN_VOID();
}

Datum seek(PG_FUNCTION_ARGS) {
  const pg::Value start = as_text(argument(fcinfo, 1));
  return for_caller("SELECT outbox._seek($1, $2, $3, $4)", argument(fcinfo, 0), start, argument(fcinfo, 2));
}

Datum unsubscribe(PG_FUNCTION_ARGS) { return for_caller("SELECT outbox._unsubscribe($1, $2)", argument(fcinfo, 0)); }

Datum pause_subscription(PG_FUNCTION_ARGS) {
  return for_caller("SELECT outbox._pause_subscription($1, $2)", argument(fcinfo, 0));
}

Datum resume_subscription(PG_FUNCTION_ARGS) {
  return for_caller("SELECT outbox._resume_subscription($1, $2)", argument(fcinfo, 0));
}

Datum recover_subscription(PG_FUNCTION_ARGS) {
  return for_caller("SELECT outbox._recover_subscription($1, $2)", argument(fcinfo, 0));
}

Datum complete_batch(PG_FUNCTION_ARGS) {
  return for_caller("SELECT outbox._complete_batch($1, $2, $3)", argument(fcinfo, 0), argument(fcinfo, 1));
}

Datum fail_batch(PG_FUNCTION_ARGS) {
  const auto at = [fcinfo](int i) { return argument(fcinfo, i); };
  return for_caller("SELECT outbox._fail_batch($1, $2, $3, $4, $5)", at(0), at(1), at(2), at(3));
}

Datum retry_record(PG_FUNCTION_ARGS) { return for_caller("SELECT outbox._retry_record($1, $2)", argument(fcinfo, 0)); }

Datum resend_record(PG_FUNCTION_ARGS) {
  return for_caller("SELECT outbox._resend_record($1, $2)", argument(fcinfo, 0));
}

Datum discard_record(PG_FUNCTION_ARGS) {
  return for_caller("SELECT outbox._discard_record($1, $2, $3)", argument(fcinfo, 0), argument(fcinfo, 1));
}

Datum resend_records(PG_FUNCTION_ARGS) {
  const auto at = [fcinfo](int i) { return argument(fcinfo, i); };
  return for_caller("SELECT outbox._resend_records($1, $2, $3, $4)", at(0), at(1), at(2));
}

Datum resend_answers(PG_FUNCTION_ARGS) {
  return for_caller("SELECT outbox._resend_answers($1, $2, $3)", argument(fcinfo, 0), argument(fcinfo, 1));
}

Datum discard_records(PG_FUNCTION_ARGS) {
  const auto at = [fcinfo](int i) { return argument(fcinfo, i); };
  return for_caller("SELECT outbox._discard_records($1, $2, $3, $4, $5, $6)", at(0), at(1), at(2), at(3), at(4));
}

// The function is variadic, so PostgreSQL has not checked its arguments.
bool has_record_arguments(FunctionCallInfo fcinfo) {
  constexpr Oid types[] = {TEXTOID, INT4OID, INT8OID, BYTEAOID, BYTEAOID, JSONBOID, TIMESTAMPTZOID};
  if (PG_ARGISNULL(0) || PG_NARGS() != 1 + std::ssize(types)) return false;
  int at = 0;
  return std::ranges::all_of(types, [&](Oid type) { return getBaseType(argument(fcinfo, ++at).type) == type; });
}

Datum call_handler(PG_FUNCTION_ARGS) {
  if (!has_record_arguments(fcinfo)) elog(ERROR, "outbox._call_handler() takes a handler and its arguments");
  Handler handler(PG_GETARG_DATUM(0), Handler::Of::subscription);
  const int count = PG_NARGS() - 1;
  auto* arguments = static_cast<pg::Value*>(palloc(sizeof(pg::Value) * count));
  for (int i = 0; i < count; i++) arguments[i] = argument(fcinfo, i + 1);
  const pg::Value result = handler.call({arguments, arguments + count});
  fcinfo->isnull = result.null;
  return result.datum;
}

}  // namespace
}  // namespace outbox::consume

OUTBOX_SERVER_FUNCTION(outbox_subscribe, outbox::consume::subscribe);
OUTBOX_SERVER_FUNCTION(outbox_on_ack, outbox::consume::on_ack);
OUTBOX_SERVER_FUNCTION(outbox_seek, outbox::consume::seek);
OUTBOX_SERVER_FUNCTION(outbox_unsubscribe, outbox::consume::unsubscribe);
OUTBOX_SERVER_FUNCTION(outbox_pause_subscription, outbox::consume::pause_subscription);
OUTBOX_SERVER_FUNCTION(outbox_resume_subscription, outbox::consume::resume_subscription);
OUTBOX_SERVER_FUNCTION(outbox_resend_record, outbox::consume::resend_record);
OUTBOX_SERVER_FUNCTION(outbox_discard_record, outbox::consume::discard_record);
OUTBOX_SERVER_FUNCTION(outbox_call_handler, outbox::consume::call_handler);
OUTBOX_SERVER_FUNCTION(outbox_subscribe_inbox, outbox::consume::subscribe_inbox);
OUTBOX_SERVER_FUNCTION(outbox_set_subscription, outbox::consume::set_subscription);
OUTBOX_SERVER_FUNCTION(outbox_resend_records, outbox::consume::resend_records);
OUTBOX_SERVER_FUNCTION(outbox_discard_records, outbox::consume::discard_records);
OUTBOX_SERVER_FUNCTION(outbox_on_missing_ack, outbox::consume::on_missing_ack);
OUTBOX_SERVER_FUNCTION(outbox_enqueue_as, outbox::consume::enqueue_as);
OUTBOX_SERVER_FUNCTION(outbox_recover_subscription, outbox::consume::recover_subscription);
OUTBOX_SERVER_FUNCTION(outbox_retry_record, outbox::consume::retry_record);
OUTBOX_SERVER_FUNCTION(outbox_set_consumer, outbox::consume::set_consumer);
OUTBOX_SERVER_FUNCTION(outbox_add_record_for_tests, outbox::consume::add_record_for_tests);
OUTBOX_SERVER_FUNCTION(outbox_subscribe_outcomes, outbox::consume::subscribe_outcomes);
OUTBOX_SERVER_FUNCTION(outbox_resend_answers, outbox::consume::resend_answers);
OUTBOX_SERVER_FUNCTION(outbox_complete_batch, outbox::consume::complete_batch);
OUTBOX_SERVER_FUNCTION(outbox_fail_batch, outbox::consume::fail_batch);
