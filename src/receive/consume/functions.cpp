// The C functions of receive/consume/ that SQL calls. The public ones cannot be SECURITY DEFINER: they need something
// of their caller's before they go on with the rights of the extension's owner. Server code.
#include "base/pg/error.hpp"
#include "base/pg/lookup.hpp"
#include "base/pg/role.hpp"
#include "receive/consume/handler.hpp"

namespace outbox::consume {

namespace {

pg::Value argument(FunctionCallInfo fcinfo, int i) {
  return {get_fn_expr_argtype(fcinfo->flinfo, i), PG_GETARG_DATUM(i), PG_ARGISNULL(i)};
}

// An argument of any type becomes text while the caller's rights hold: to_json() runs the casts and the output function of that type,
// which the caller may have written. It is JSON's text, because that of a time does not depend on DateStyle.
pg::Value as_text(const pg::Value& value) {
  const pg::Row row = pg::sql("SELECT pg_catalog.to_json($1) OPERATOR(pg_catalog.#>>) '{}'", value)[0];
  return {TEXTOID, row.datum(1), row.is_null(1)};
}

const char* caller() { return GetUserNameFromId(GetUserId(), false); }

// Runs `sql` as the extension's owner, with the caller's role behind `arguments`: a SECURITY DEFINER function could not tell who has
// called it. Unlike pg::as_owner() it is no restricted operation, in which the function of a resent record could defer no trigger.
template <class... Arguments>
Datum for_caller(const char* sql, const Arguments&... arguments) {
  const char* role = caller();
  pg::as_role(pg::extension_owner(), pg::Restricted::no, [&] { pg::sql(sql, arguments..., role); });
  PG_RETURN_VOID();
}

// Runs `sql` as the extension's owner, with the caller's role and search_path as $1 and $2, and `arguments` behind them.
template <class... Arguments>
pg::Row register_for_caller(const char* sql, const Arguments&... arguments) {
  const char* role = caller();
  const char* search_path = namespace_search_path;
  return pg::as_owner([&] { return pg::sql(sql, role, search_path, arguments...); })[0];
}

template <class... Arguments>
Datum register_function(const pg::Value& function, const char* sql, const Arguments&... arguments) {
  register_for_caller(sql, arguments...);
  if (!function.null) pg::warn_of_owner(DatumGetObjectId(function.datum));
  PG_RETURN_VOID();
}

Datum subscribe(PG_FUNCTION_ARGS) {
  const auto at = [fcinfo](int i) { return argument(fcinfo, i); };
  return register_function(at(2), "SELECT outbox._subscribe($1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11, $12)", at(0),
                           at(1), at(2), as_text(at(3)), at(4), at(5), at(6), at(7), at(8), at(9));
}

Datum on_ack(PG_FUNCTION_ARGS) {
  const pg::Value function = argument(fcinfo, 1);
  return register_function(function, "SELECT outbox._on_ack($1, $2, $3, $4)", argument(fcinfo, 0), function);
}

Datum mirror_table(PG_FUNCTION_ARGS) {
  const auto at = [fcinfo](int i) { return argument(fcinfo, i); };
  register_for_caller("SELECT outbox._set_mirror($1, $2, $3, $4, $5, $6, $7, $8)", at(0), at(1), at(2), at(3), at(4),
                      as_text(at(5)));
  PG_RETURN_VOID();
}

Datum mirror_schema(PG_FUNCTION_ARGS) {
  const auto at = [fcinfo](int i) { return argument(fcinfo, i); };
  return register_for_caller("SELECT outbox._mirror_schema($1, $2, $3, $4, $5)", at(0), at(1), at(2)).datum(1);
}

// Planning a query of a table can run its owner's functions, and a default can name anybody's sequence. So the owner moves it.
void move_sequence(const pg::Row& move) {
  enum : int { sequence = 1, statement, owner, may_run };
  if (!move.boolean(may_run)) {
    ereport(WARNING, (errmsg("sequence %s may be behind the rows that the mirror has written", move.text(sequence)),
                      errdetail("The owner of the table may not move it."),
                      errhint("Move it with setval() before your application writes to the table.")));
    return;
  }
  const int guc_level = NewGUCNestLevel();
  const uint64 moved = pg::as_role(DatumGetObjectId(move.datum(owner)), pg::Restricted::yes,
                                   [&move] { return pg::sql(move.text(statement)).count; });
  AtEOXact_GUC(false, guc_level);
  if (moved > 0) ereport(NOTICE, (errmsg("moved sequence %s past the rows of its table", move.text(sequence))));
}

// The SQL of 0.4 moves no sequences.
Datum end_mirrors(const char* sql, const char* moves_sql, const pg::Value& which) {
  pg::Result moves;
  if (OidIsValid(pg::relation_oid("_mirror_difference")))
    moves = pg::as_owner([&] { return pg::sql(moves_sql, which); });
  for_caller(sql, which);
  for (const pg::Row& move : moves) move_sequence(move);
  PG_RETURN_VOID();
}

Datum unmirror(PG_FUNCTION_ARGS) {
  return end_mirrors("SELECT outbox._unmirror($1, $2)", "SELECT * FROM outbox._sequence_moves($1, NULL)",
                     argument(fcinfo, 0));
}

Datum unmirror_schema(PG_FUNCTION_ARGS) {
  return end_mirrors("SELECT outbox._unmirror_schema($1, $2)", "SELECT * FROM outbox._sequence_moves(NULL, $1)",
                     argument(fcinfo, 0));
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

Datum resend_record(PG_FUNCTION_ARGS) {
  return for_caller("SELECT outbox._resend_record($1, $2)", argument(fcinfo, 0));
}

Datum discard_record(PG_FUNCTION_ARGS) {
  return for_caller("SELECT outbox._discard_record($1, $2, $3)", argument(fcinfo, 0), argument(fcinfo, 1));
}

Datum call_handler(PG_FUNCTION_ARGS) {
  constexpr int record_arguments = 7;  // the function of on_ack has fewer
  const int count = PG_NARGS() - 1;
  if (PG_ARGISNULL(0) || count > record_arguments)
    elog(ERROR, "outbox._call_handler() takes a handler and its arguments");
  auto* arguments = static_cast<pg::Value*>(palloc(sizeof(pg::Value) * count));
  for (int i = 0; i < count; i++) arguments[i] = argument(fcinfo, i + 1);
  const Handler::Of kind = count == record_arguments ? Handler::Of::subscription : Handler::Of::acks;
  Handler(PG_GETARG_DATUM(0), kind).call({arguments, arguments + count});
  PG_RETURN_VOID();
}

}  // namespace
}  // namespace outbox::consume

OUTBOX_SERVER_FUNCTION(outbox_subscribe, outbox::consume::subscribe);
OUTBOX_SERVER_FUNCTION(outbox_on_ack, outbox::consume::on_ack);
OUTBOX_SERVER_FUNCTION(outbox_mirror, outbox::consume::mirror_table);
OUTBOX_SERVER_FUNCTION(outbox_mirror_schema, outbox::consume::mirror_schema);
OUTBOX_SERVER_FUNCTION(outbox_unmirror, outbox::consume::unmirror);
OUTBOX_SERVER_FUNCTION(outbox_unmirror_schema, outbox::consume::unmirror_schema);
OUTBOX_SERVER_FUNCTION(outbox_seek, outbox::consume::seek);
OUTBOX_SERVER_FUNCTION(outbox_unsubscribe, outbox::consume::unsubscribe);
OUTBOX_SERVER_FUNCTION(outbox_pause_subscription, outbox::consume::pause_subscription);
OUTBOX_SERVER_FUNCTION(outbox_resume_subscription, outbox::consume::resume_subscription);
OUTBOX_SERVER_FUNCTION(outbox_resend_record, outbox::consume::resend_record);
OUTBOX_SERVER_FUNCTION(outbox_discard_record, outbox::consume::discard_record);
OUTBOX_SERVER_FUNCTION(outbox_call_handler, outbox::consume::call_handler);
