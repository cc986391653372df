#include "consume/handler.hpp"

#include "pg/error.hpp"
#include "pg/lookup.hpp"

namespace outbox::consume {

namespace {

constexpr int most_arguments = 7;
// Operators get outbox.subscribe() and outbox.on_ack() together.
constexpr pg::Purpose handling{"function", "outbox.on_ack(text, regproc)",
                               "register it again with outbox.subscribe() or outbox.on_ack()"};

// In the consumer process: as whom the deferred triggers of this transaction run.
Oid finishing_role = InvalidOid;

const char* field(Datum stored, const char* name) {
  bool null = false;
  const Datum value = GetAttributeByName(DatumGetHeapTupleHeader(stored), name, &null);
  return null ? "" : TextDatumGetCString(value);
}

}  // namespace

Handler::Handler(Datum stored)
    : callee_(pg::look_up({field(stored, "function"), field(stored, "role"), field(stored, "owner")}, handling)),
      search_path_(field(stored, "search_path")) {
  // The function may have been replaced since it was registered.
  static pg::Statement check{"SELECT outbox._check_handler($1)"};
  check(pg::Value(OIDOID, ObjectIdGetDatum(callee_.function)));
  fmgr_info(callee_.function, &function_);
}

void Handler::begin() const { finishing_role = callee_.role; }

// The role can become nobody else. Deferred triggers, temporary tables and held cursors would run its code as whoever ends the
// transaction. A "restricted operation" refuses them, but deferred foreign keys too, so it is one only where that role has other rights.
template <class F>
void Handler::as_role(F body) const {
  Oid user = InvalidOid;
  int security_context = 0;
  GetUserIdAndSecContext(&user, &security_context);
  const bool trusted =
      has_privs_of_role(callee_.role, OidIsValid(finishing_role) ? finishing_role : GetSessionUserId());
  SetUserIdAndSecContext(
      callee_.role, security_context | SECURITY_LOCAL_USERID_CHANGE | (trusted ? 0 : SECURITY_RESTRICTED_OPERATION));
  const int guc_level = NewGUCNestLevel();
  (void)set_config_option("search_path", search_path_, PGC_USERSET, PGC_S_SESSION, GUC_ACTION_SAVE, true, 0, false);
  body();
  AtEOXact_GUC(false, guc_level);
  SetUserIdAndSecContext(user, security_context);
}

void Handler::call(std::span<const pg::Value> arguments) {
  if (std::ssize(arguments) != function_.fn_nargs) elog(ERROR, "the handler takes other arguments");
  auto* call = static_cast<FunctionCallInfo>(palloc(SizeForFunctionCallInfo(arguments.size())));
  InitFunctionCallInfoData(*call, &function_, function_.fn_nargs, DEFAULT_COLLATION_OID, nullptr, nullptr);
  for (std::size_t i = 0; i < arguments.size(); i++) call->args[i] = {arguments[i].datum, arguments[i].null};
  as_role([call] { (void)FunctionCallInvoke(call); });
}

void Handler::finish() const {
  CommandCounterIncrement();
  as_role([] {
    AfterTriggerFireDeferred();
    PortalHashTableDeleteAll();
    ResetTempTableNamespace();
  });
}

namespace {

pg::Value argument(FunctionCallInfo fcinfo, int i) {
  return {get_fn_expr_argtype(fcinfo->flinfo, i), PG_GETARG_DATUM(i), PG_ARGISNULL(i)};
}

Datum call_handler(PG_FUNCTION_ARGS) {
  const int count = PG_NARGS() - 1;
  if (PG_ARGISNULL(0) || count > most_arguments)
    elog(ERROR, "outbox._call_handler() takes a handler and its arguments");
  auto* arguments = static_cast<pg::Value*>(palloc(sizeof(pg::Value) * count));
  for (int i = 0; i < count; i++) arguments[i] = argument(fcinfo, i + 1);
  Handler(PG_GETARG_DATUM(0)).call({arguments, arguments + count});
  PG_RETURN_VOID();
}

// A SECURITY DEFINER function knows neither its caller's role nor the caller's search_path. So `sql` is run as the extension's owner,
// with these as $1 and $2 and the function's own arguments behind them.
template <int... i>
Datum with_caller(FunctionCallInfo fcinfo, const char* sql, std::integer_sequence<int, i...>) {
  const char* role = GetUserNameFromId(GetUserId(), false);
  const char* search_path = namespace_search_path;
  (void)pg::as_owner([&] { return pg::sql(sql, role, search_path, argument(fcinfo, i)...); });
  PG_RETURN_VOID();
}

Datum subscribe(PG_FUNCTION_ARGS) {
  return with_caller(fcinfo, "SELECT outbox._subscribe($1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11, $12)",
                     std::make_integer_sequence<int, 10>());
}

Datum on_ack(PG_FUNCTION_ARGS) {
  return with_caller(fcinfo, "SELECT outbox._on_ack($1, $2, $3, $4)", std::make_integer_sequence<int, 2>());
}

}  // namespace
}  // namespace outbox::consume

OUTBOX_SERVER_FUNCTION(outbox_call_handler, outbox::consume::call_handler);
OUTBOX_SERVER_FUNCTION(outbox_subscribe, outbox::consume::subscribe);
OUTBOX_SERVER_FUNCTION(outbox_on_ack, outbox::consume::on_ack);
