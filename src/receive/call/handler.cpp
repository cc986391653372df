#include "receive/call/handler.hpp"

#include <utility>

#include "base/pg/amend_error.hpp"
#include "base/pg/hide_values.hpp"
#include "base/pg/role.hpp"
#include "base/pg/text.hpp"
#include "receive/fetch/arguments.hpp"
#include "write/enqueue/message.hpp"

namespace outbox::consume {

namespace {

constexpr pg::Purpose for_records{"function", "outbox.subscribe", "register it again with outbox.subscribe()",
                                  "subscriber"};
constexpr pg::Purpose for_acks{"function", "outbox.on_ack", "register it again with outbox.on_ack()"};
constexpr pg::Purpose for_missing_acks{"function", "outbox.on_missing_ack",
                                       "register it again with outbox.on_missing_ack()"};

struct Description {
  const char* name;  // in outbox._known_arguments
  pg::Purpose purpose;
};
constexpr Description kinds[] = {
    {"subscribe", for_records}, {"on_ack", for_acks}, {"on_missing_ack", for_missing_acks}};
const Description& described(Handler::Of kind) { return kinds[static_cast<std::size_t>(kind)]; }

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

// Who gets the error of a handler has its arguments, or may read them in outbox.dead_records. The bytes of a jsonb contain its strings.
std::span<const std::string_view> texts_of(std::span<const pg::Value> arguments) {
  auto* texts = static_cast<std::string_view*>(palloc(sizeof(std::string_view) * arguments.size()));
  std::size_t count = 0;
  for (const pg::Value& argument : arguments)
    if (!argument.null && (argument.type == TEXTOID || argument.type == BYTEAOID || argument.type == JSONBOID))
      texts[count++] = pg::view_of(argument.datum);
  return {texts, count};
}

// A tracestate that the setting had belongs to the traceparent that is replaced here.
void continue_trace(Datum trace) {
  const enqueue::Field before = enqueue::with_transaction_headers({});
  Datum all = trace;
  if (!before.null)
    all = DirectFunctionCall2(
        jsonb_concat, DirectFunctionCall2(jsonb_delete, before.value, CStringGetTextDatum("tracestate")), trace);
  (void)set_config_option("outbox.headers", DatumGetCString(DirectFunctionCall1(jsonb_out, all)), PGC_USERSET,
                          PGC_S_SESSION, GUC_ACTION_SAVE, true, 0, false);
}

}  // namespace

Handler::Handler(Datum stored, Of kind)
    : callee_(pg::look_up({field(stored, "function"), field(stored, "role"), field(stored, "owner")},
                          described(kind).purpose)),
      search_path_(field(stored, "search_path")),
      is_mirror_(names_mirror(field(stored, "function"))),
      kind_(kind) {
  if (is_mirror_) return;
  // The function may have been replaced since it was registered.
  static pg::Statement check{"SELECT outbox._check_handler($1)"};
  check(pg::oid_value(callee_.function));
  binding_ = Binding(callee_.function, described(kind).name);
  result_type_ = get_func_rettype(callee_.function);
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

// A consumer process stores the error where every operator reads it, and writes its own line to the log, which names the record.
template <class F>
void Handler::as_role(std::span<const pg::Value> arguments, F body) const {
  const bool is_stored = OidIsValid(finishing_role);
  const bool shows_values = !is_stored && pg::caller_has_privileges_of(callee_.role);
  // The caller of outbox.ack() knows its own three arguments, and may not read the message.
  const bool hides_message =
      kind_ == Of::acks && takes_content() && !(is_stored && has_privs_of_role(finishing_role, callee_.role));
  const pg::Shown shown{.known = texts_of(kind_ == Of::acks ? arguments.first(3) : arguments),
                        .raised_text = !hides_message};
  const Entered entered = enter(callee_.role);
  pg::amend_error(body, [&](ErrorData& error) {
    pg::acting_role = entered.acting_before;
    if (!shows_values) pg::hide_values(error, shown);
    error.output_to_server = false;
    if (!is_stored) pg::keep_out_of_log(error, "a function of outbox.subscribe() or outbox.on_ack()");
  });
  leave(entered);
}

pg::Value Handler::call(std::span<const pg::Value> given) {
  if (is_mirror_) elog(ERROR, "the handler of a mirror cannot be called");
  const std::span<const pg::Value> bound = binding_.bind(given);
  if (std::ssize(bound) < function_.fn_nargs) elog(ERROR, "the handler takes other arguments");
  const std::span<const pg::Value> arguments = bound.first(function_.fn_nargs);
  auto* call = static_cast<FunctionCallInfo>(palloc(SizeForFunctionCallInfo(arguments.size())));
  InitFunctionCallInfoData(*call, &function_, function_.fn_nargs, DEFAULT_COLLATION_OID, nullptr, nullptr);
  for (std::size_t i = 0; i < arguments.size(); i++) call->args[i] = {arguments[i].datum, arguments[i].null};
  const Datum trace = trace_of(given);
  Datum result = 0;
  as_role(given, [&] {
    if (trace) continue_trace(trace);
    result = FunctionCallInvoke(call);
  });
  return {JSONBOID, result, call->isnull || result_type_ != JSONBOID};
}

void Handler::finish() const {
  CommandCounterIncrement();
  as_role({}, [] {
    AfterTriggerFireDeferred();
    PortalHashTableDeleteAll();
    ResetTempTableNamespace();
  });
}

}  // namespace outbox::consume
