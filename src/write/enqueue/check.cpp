// What is refused at once, before anything is written. Server code.
#include "base/pg/error.hpp"
#include "base/pg/role.hpp"
#include "base/pg/sql.hpp"
#include "base/pg/text.hpp"
#include "settings.hpp"
#include "table_hooks.hpp"
#include "write/enqueue/message.hpp"
#include "write/enqueue/record_format.hpp"
#include "write/topic/rule.hpp"

namespace outbox::enqueue {

namespace {

// Kafka's rule (org.apache.kafka.common.internals.Topic): 1 to 249 of [a-zA-Z0-9._-], not "." and not "..".
constexpr int longest_topic = 249;

}  // namespace

bool legal_in_topic(char c) {
  return (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z') || (c >= '0' && c <= '9') || c == '.' || c == '_' || c == '-';
}

void check_topic(const text* topic) {
  const char* name = VARDATA_ANY(topic);
  const int size = static_cast<int>(VARSIZE_ANY_EXHDR(topic));
  const char* found = nullptr;
  if (size == 0)
    found = "The name is empty.";
  else if (size > longest_topic)
    found = psprintf("The name has %d characters, Kafka allows %d.", size, longest_topic);
  else if (size <= 2 && name[0] == '.' && name[size - 1] == '.')
    found = "Kafka reserves the names \".\" and \"..\".";
  else
    for (int i = 0; i < size && !found; i++)
      if (!legal_in_topic(name[i])) found = psprintf("The character at position %d is not allowed.", i + 1);
  if (!found) return;
  const int shown = pg_mbcliplen(name, size, longest_topic);
  ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE), errmsg("illegal topic name \"%.*s\"", shown, name),
                  errdetail("%s", found),
                  errhint("A topic name has 1 to 249 of the characters a-z, A-Z, 0-9, \".\", \"_\" and \"-\".")));
}

namespace {

int32 limit_of(std::string_view name) {
  topic::load_rules();
  return topic::any_rules() ? topic::max_bytes(topic::rule_of(name)) : settings::max_message_bytes;
}

// Which of many rows it is, where the key is text. This is for the client, not for the server log.
const char* tell_key(const Field& key) {
  constexpr int longest = 100;
  if (key.null) return "";
  bytea* bytes = DatumGetByteaPP(key.value);
  text* shown = pg::from_utf8(VARDATA_ANY(bytes), static_cast<int>(VARSIZE_ANY_EXHDR(bytes)));
  if (!shown) return "";
  const int size = static_cast<int>(VARSIZE_ANY_EXHDR(shown));
  const int clipped = pg_mbcliplen(VARDATA_ANY(shown), size, longest);
  return psprintf("The message has the key \"%.*s%s\". ", clipped, VARDATA_ANY(shown), clipped < size ? "..." : "");
}

void check_size(std::string_view name, const Field& key, int64 size) {
  const int32 limit = limit_of(name);
  if (size <= limit) return;
  const std::string_view pattern = limit < settings::max_message_bytes ? topic::pattern_of(name) : "";
  const char* rule = pnstrdup(pattern.data(), pattern.size());
  const char* allowed =
      psprintf("Key, payload and headers together may have %d bytes (%s).", limit,
               rule[0] ? psprintf("max_message_bytes of outbox.set_topic('%s')", rule) : "outbox.max_message_bytes");
  ereport(ERROR,
          (errcode(ERRCODE_PROGRAM_LIMIT_EXCEEDED),
           errmsg("message of %lld bytes is too large for topic \"%.*s\"", (long long)size,
                  static_cast<int>(name.size()), name.data()),
           errdetail("%s%s", tell_key(key), allowed), errdetail_log("%s", allowed),
           rule[0] ? errhint("Raise it with outbox.set_topic('%s', max_message_bytes => n), or send a reference to the "
                             "data.",
                             rule)
                   : errhint("Raise outbox.max_message_bytes and the topic's max.message.bytes, or send a reference to "
                             "the data.")));
}

int64 size_of(const Field& field) {
  return field.null ? 0 : static_cast<int64>(toast_raw_datum_size(field.value)) - VARHDRSZ;
}

// It also checks the headers.
int64 size_of(const Message& message) {
  const Field all = with_constant_headers(message);
  const int64 headers = all.null ? 0 : check_headers(DatumGetJsonbP(all.value), message.may_be_captured);
  release_headers(all, message);
  return size_of(message.payload) + size_of(message.key) + headers;
}

}  // namespace

const char* why_too_large(const Message& message) {
  const int64 size = size_of(message);
  const int32 limit = limit_of(topic_of(message));
  if (size <= limit) return nullptr;
  return psprintf(
      "The message has %lld bytes, and %s allows %d.", (long long)size,
      limit < settings::max_message_bytes ? "max_message_bytes of outbox.set_topic()" : "outbox.max_message_bytes",
      limit);
}

bool is_reserved(std::string_view topic) {
  return topic.ends_with("._tables") &&
         pg::as_owner([=] { return pg::sql(GetLatestSnapshot(), table_hooks::find_reserved_topic, topic).count > 0; });
}

void refuse_reserved(std::string_view topic) {
  if (is_reserved(topic))
    ereport(ERROR, (errcode(ERRCODE_RESERVED_NAME),
                    errmsg("topic \"%.*s\" is reserved", static_cast<int>(topic.size()), topic.data()),
                    errdetail("It describes the tables of a followed schema."), errhint("Choose another topic.")));
}

void check_transaction(const char* function) {
  // In that order: on a standby the transaction is read-only as well, and the recovery is the reason to name.
  PreventCommandDuringRecovery(function);
  if (XactReadOnly)
    ereport(ERROR, (errcode(ERRCODE_READ_ONLY_SQL_TRANSACTION),
                    errmsg("cannot execute %s in a read-only transaction", function),
                    errdetail("A message is written in the caller's transaction."),
                    errhint("Enqueue in a READ WRITE transaction.")));
  PreventCommandIfParallelMode(function);
}

void refuse_null_topic() {
  ereport(ERROR, (errcode(ERRCODE_NULL_VALUE_NOT_ALLOWED), errmsg("topic must not be null"),
                  errdetail("Every message goes to a Kafka topic."), errhint("Pass the name of a topic.")));
  pg_unreachable();
}

void name_topic(void* topic) {
  const auto* name = static_cast<const text*>(topic);
  const int shown = pg_mbcliplen(VARDATA_ANY(name), static_cast<int>(VARSIZE_ANY_EXHDR(name)), longest_topic);
  errcontext("message for topic \"%.*s\"", shown, VARDATA_ANY(name));
}

void check(const Message& message) {
  check_topic(DatumGetTextPP(message.topic));
  check_size(topic_of(message), message.key, size_of(message));
  check_transaction("outbox.enqueue()");
}

namespace {

Datum check_topic_sql(PG_FUNCTION_ARGS) {
  check_topic(PG_GETARG_TEXT_PP(0));
  PG_RETURN_VOID();
}

}  // namespace
}  // namespace outbox::enqueue

OUTBOX_SERVER_FUNCTION(outbox_check_topic, outbox::enqueue::check_topic_sql);
