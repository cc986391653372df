#include "base/pg/hide_values.hpp"

#include <algorithm>
#include <utility>

#include "base/pg/callee.hpp"
#include "base/pg/lookup.hpp"

namespace outbox::pg {

namespace {

constexpr std::size_t nowhere = std::string_view::npos;

// PostgreSQL's messages with these codes name objects and sizes. A row or a key is only in their detail.
bool names_only_objects(int sqlstate) {
  switch (ERRCODE_TO_CATEGORY(sqlstate)) {
    case ERRCODE_CONNECTION_EXCEPTION:
    case ERRCODE_INTEGRITY_CONSTRAINT_VIOLATION:
    case ERRCODE_INVALID_TRANSACTION_STATE:
    case ERRCODE_DEPENDENT_PRIVILEGE_DESCRIPTORS_STILL_EXIST:
    case ERRCODE_INVALID_SCHEMA_NAME:
    case ERRCODE_TRANSACTION_ROLLBACK:
    case ERRCODE_INSUFFICIENT_RESOURCES:
    case ERRCODE_PROGRAM_LIMIT_EXCEEDED:
    case ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE:
    case ERRCODE_OPERATOR_INTERVENTION:
    case ERRCODE_SYSTEM_ERROR:
      return true;
    case ERRCODE_SYNTAX_ERROR_OR_ACCESS_RULE_VIOLATION:
      return sqlstate != ERRCODE_SYNTAX_ERROR;  // The input of a tsquery or a jsonpath has this code, too.
    default:
      return sqlstate == ERRCODE_STRING_DATA_RIGHT_TRUNCATION;
  }
}

// `before` is the text of the message that leads to the argument.
bool may_show(std::string_view before, std::string_view argument, const Shown& shown) {
  constexpr std::string_view before_names[] = {" type ", " enum ", "column \"", "constraint \"", "relation \""};
  return std::ranges::any_of(before_names, [before](auto words) { return before.ends_with(words); }) ||
         std::ranges::any_of(shown.known, [argument](auto text) { return text.find(argument) != nowhere; });
}

// Removes the text up to the next placeholder from `format`, and returns it.
std::string_view take_text(std::string_view& format) {
  const std::string_view text = format.substr(0, format.find('%'));
  format.remove_prefix(text.size());
  return text;
}

// The format of a message is a constant of the server, so all values are in its arguments. They are found between the texts of the
// format. A translated message does not have these texts, and loses all of its arguments.
char* without_values(std::string_view format, std::string_view message, const Shown& shown) {
  StringInfo result = makeStringInfo();
  const auto append = [result](std::string_view text) {
    appendBinaryStringInfo(result, text.data(), static_cast<int>(text.size()));
  };
  std::string_view before = take_text(format);
  bool matches = message.starts_with(before);
  append(before);
  while (!format.empty()) {
    format.remove_prefix(std::min(format.find_first_of("%cdefgimopsuxX", 1), format.size() - 1) + 1);
    const std::string_view after = take_text(format);
    if (matches) message.remove_prefix(before.size());
    const std::size_t end = format.empty() ? message.rfind(after) : message.find(after);
    matches = matches && end != nowhere;
    append(matches && may_show(before, message.substr(0, end), shown) ? message.substr(0, end) : "...");
    append(after);
    if (matches) message.remove_prefix(end);
    before = after;
  }
  return result->data;
}

// Procedural languages pass a finished text, and so do extensions that report the error of another server.
bool has_format(const ErrorData& error) {
  return error.message && error.message_id && strcmp(error.message_id, "%s") != 0;
}

bool is_of_raise(const ErrorData& error) { return error.funcname && strcmp(error.funcname, "exec_stmt_raise") == 0; }

}  // namespace

// The client gets the error, but a function on the way to it can catch it. Our own SECURITY DEFINER functions do not.
bool caller_has_privileges_of(Oid role) {
  return has_privs_of_role(GetOuterUserId(), role) &&
         (!OidIsValid(acting_role) || has_privs_of_role(acting_role, role)) &&
         (has_privs_of_role(GetUserId(), role) || GetUserId() == extension_owner());
}

// PostgreSQL and its languages are written in C.
bool is_own_error(const ErrorData& error) {
  const std::string_view file = error.filename ? error.filename : "";
  return file.ends_with(".cpp") || file.ends_with(".hpp");
}

bool hide_values(ErrorData& error, const Shown& shown) {
  error.context = error.internalquery = nullptr;
  error.cursorpos = error.internalpos = 0;
  if (is_own_error(error)) {
    if (error.detail_log) error.detail = error.detail_log;
    return false;
  }
  if (shown.raised_text && is_of_raise(error)) return false;
  error.detail = error.detail_log = nullptr;
  const char* whole = error.message;
  if (has_format(error)) {
    if (names_only_objects(error.sqlerrcode)) return false;
    error.message = without_values(error.message_id, whole, shown);
    if (strcmp(error.message, whole) == 0) return false;
  } else {
    if (shown.raised_text && ERRCODE_TO_CATEGORY(error.sqlerrcode) != ERRCODE_DATA_EXCEPTION) return false;
    error.message = psprintf("an error with SQLSTATE %s, which may quote a value", unpack_sql_state(error.sqlerrcode));
    error.schema_name = error.table_name = error.column_name = error.datatype_name = error.constraint_name = nullptr;
  }
  error.hint = nullptr;
  return true;
}

// A backfill catches the error of each row that it cannot convert, and would fill the log.
void keep_out_of_log(ErrorData& error, const char* what) {
  static TimestampTz logged_in = 0;
  error.output_to_server = false;
  if (std::exchange(logged_in, GetCurrentStatementStartTimestamp()) == GetCurrentStatementStartTimestamp()) return;
  ereport(LOG_SERVER_ONLY, (errcode(error.sqlerrcode),
                            errmsg("outbox: %s has failed with SQLSTATE %s", what, unpack_sql_state(error.sqlerrcode)),
                            errdetail("Only the client gets the error, because it may quote a value.")));
}

}  // namespace outbox::pg
