#include "consume/handler.hpp"

#include <utility>

#include "enqueue/message.hpp"
#include "pg/amend_error.hpp"
#include "pg/role.hpp"

namespace outbox::consume {

namespace {

constexpr pg::Purpose for_records{
    "function",
    "outbox.subscribe(text, text, regproc, anycompatible, integer, interval, interval, integer, interval, boolean)",
    "register it again with outbox.subscribe()", "subscriber"};
constexpr pg::Purpose for_acks{"function", "outbox.on_ack(text, regproc)", "register it again with outbox.on_ack()"};

// In the consumer process: as whom the deferred triggers of this transaction run.
Oid finishing_role = InvalidOid;

const char* field(Datum stored, const char* name) {
  bool null = false;
  const Datum value = GetAttributeByName(DatumGetHeapTupleHeader(stored), name, &null);
  return null ? "" : TextDatumGetCString(value);
}

// The name was stored under the caller's quote_all_identifiers.
bool names_mirror(std::string_view function) {
  return function.starts_with("outbox.mirror(") || function.starts_with(R"("outbox"."mirror"()");
}

// The error of a handler may quote what the handler was called with. The caller of outbox.resend_record() or outbox.ack() gets all of it,
// and the server log only its SQLSTATE. A consumer process writes its own line, which names the record.
void keep_out_of_log(ErrorData& error) {
  error.output_to_server = false;
  if (OidIsValid(finishing_role)) return;
  ereport(LOG_SERVER_ONLY,
          (errcode(error.sqlerrcode),
           errmsg("outbox: a function of outbox.subscribe() or outbox.on_ack() has failed with SQLSTATE %s",
                  unpack_sql_state(error.sqlerrcode)),
           errdetail("Only the client gets the error, because it may quote a payload.")));
}

}  // namespace

Handler::Handler(Datum stored, Of kind)
    : callee_(pg::look_up({field(stored, "function"), field(stored, "role"), field(stored, "owner")},
                          kind == Of::subscription ? for_records : for_acks)),
      search_path_(field(stored, "search_path")),
      is_mirror_(names_mirror(field(stored, "function"))) {
  if (is_mirror_) return;
  // The function may have been replaced since it was registered.
  static pg::Statement check{"SELECT outbox._check_handler($1)"};
  check(pg::oid_value(callee_.function));
  fmgr_info(callee_.function, &function_);
}

void Handler::begin() const { finishing_role = callee_.role; }

// The role can become nobody else. Deferred triggers, temporary tables and WITH HOLD cursors would run its code as whoever ends the
// transaction. A "restricted operation" refuses them, but deferred foreign keys too, so it is one only where that role has other rights.
Handler::Entered Handler::enter(Oid role) const {
  const bool trusted = has_privs_of_role(role, OidIsValid(finishing_role) ? finishing_role : GetSessionUserId());
  const pg::CurrentRole before = pg::become(role, trusted ? pg::Restricted::no : pg::Restricted::yes);
  const int guc_level = NewGUCNestLevel();
  (void)set_config_option("search_path", search_path_, PGC_USERSET, PGC_S_SESSION, GUC_ACTION_SAVE, true, 0, false);
  return {before, guc_level, std::exchange(pg::acting_role, role)};
}

void Handler::leave(const Entered& entered) {
  pg::acting_role = entered.acting_before;
  AtEOXact_GUC(false, entered.guc_level);
  pg::go_back(entered.before);
}

template <class F>
void Handler::as_role(F body) const {
  const Entered entered = enter(callee_.role);
  PG_TRY();
  { body(); }
  PG_FINALLY();
  { pg::acting_role = entered.acting_before; }
  PG_END_TRY();
  leave(entered);
}

void Handler::call(std::span<const pg::Value> arguments, Datum headers) {
  if (std::ssize(arguments) != function_.fn_nargs) elog(ERROR, "the handler takes other arguments");
  auto* call = static_cast<FunctionCallInfo>(palloc(SizeForFunctionCallInfo(arguments.size())));
  InitFunctionCallInfoData(*call, &function_, function_.fn_nargs, DEFAULT_COLLATION_OID, nullptr, nullptr);
  for (std::size_t i = 0; i < arguments.size(); i++) call->args[i] = {arguments[i].datum, arguments[i].null};
  as_role([call, headers] {
    if (headers) {
      const Datum all = enqueue::with_transaction_headers({headers, false}).value;
      (void)set_config_option("outbox.headers", DatumGetCString(DirectFunctionCall1(jsonb_out, all)), PGC_USERSET,
                              PGC_S_SESSION, GUC_ACTION_SAVE, true, 0, false);
    }
    pg::amend_error([call] { (void)FunctionCallInvoke(call); }, keep_out_of_log);
  });
}

void Handler::finish() const {
  CommandCounterIncrement();
  as_role([] {
    AfterTriggerFireDeferred();
    PortalHashTableDeleteAll();
    ResetTempTableNamespace();
  });
}

}  // namespace outbox::consume
