// outbox.headers: headers for every message that is enqueued while the setting holds. Server code.
#include "settings.hpp"
#include "write/enqueue/message.hpp"

namespace outbox::enqueue {

namespace {

void name_setting(void* /*unused*/) { errcontext("setting outbox.headers"); }

// Null for a text that is blank, or JSON's null.
Field parse_setting(const char* text) {
  if (text[strspn(text, " \t\r\n")] == '\0') return {};
  return pg::with_context(name_setting, nullptr, [text] {
    const Field headers = given_headers({DirectFunctionCall1(jsonb_in, CStringGetDatum(text)), false});
    // Any role may set it, and large headers would make a dead letter of each change that it makes to a captured table.
    constexpr int most_bytes = 32 * 1024;
    if (!headers.null && check_headers(DatumGetJsonbP(headers.value)) > most_bytes)
      ereport(ERROR, (errcode(ERRCODE_PROGRAM_LIMIT_EXCEEDED), errmsg("outbox.headers is too large"),
                      errdetail("Names and values together may have %d bytes.", most_bytes),
                      errhint("Put large data into the payload.")));
    return headers;
  });
}

Field parsed_setting() {
  static MemoryContext memory = AllocSetContextCreate(TopMemoryContext, "outbox.headers", ALLOCSET_SMALL_SIZES);
  static const char* text = nullptr;
  static Field parsed;
  if (text && strcmp(text, settings::headers) == 0) return parsed;
  text = nullptr;
  MemoryContextReset(memory);
  MemoryContext before = MemoryContextSwitchTo(memory);
  parsed = parse_setting(settings::headers);
  text = pstrdup(settings::headers);
  MemoryContextSwitchTo(before);
  return parsed;
}

}  // namespace

// SET gets the errors of the argument `headers`. A value from a file cannot be answered with an error; it is checked when it is used.
bool check_headers_setting(char** value, void** /*extra*/, GucSource source) {
  if (source >= PGC_S_INTERACTIVE && IsTransactionState()) (void)parse_setting(*value);
  return true;
}

Field with_transaction_headers(Field own) {
  if (settings::headers[0] == '\0') return own;
  const Field general = parsed_setting();
  // What is no object is left for check() to refuse.
  if (general.null || (!own.null && !JB_ROOT_IS_OBJECT(DatumGetJsonbP(own.value)))) return own;
  const Datum copy = datumCopy(general.value, false, -1);
  return {own.null ? copy : DirectFunctionCall2(jsonb_concat, copy, own.value), false};
}

}  // namespace outbox::enqueue
