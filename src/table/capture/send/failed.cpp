#include "table/capture/send/failed.hpp"

#include "table/capture/state.hpp"

namespace outbox::capture {

namespace {

constexpr int most_dead_letters = 1000;

void warn_once(const Definition& definition, enqueue::Failed failed, bool is_kept) {
  static TimestampTz warned_in = 0;
  if (std::exchange(warned_in, GetCurrentStatementStartTimestamp()) == GetCurrentStatementStartTimestamp()) return;
  const bool is_large = failed.error_code == enqueue::message_too_large;
  ereport(WARNING,
          (errcode(is_large ? ERRCODE_PROGRAM_LIMIT_EXCEEDED : ERRCODE_INVALID_PARAMETER_VALUE),
           errmsg("a row %s topic \"%s\" and %s", is_large ? "is too large for" : "does not fit", definition.topic,
                  is_kept ? "has become a dead letter" : "is not sent"),
           errdetail("%s Further rows of this statement are not reported.", failed.reason),
           errhint("%s, or leave the column out with outbox.capture(). Then see the problem in outbox.captures.",
                   is_large ? "Raise outbox.max_message_bytes and the topic's max.message.bytes"
                            : "Correct the row or the topic's schema"),
           errhidestmt(true)));
}

// The tables of outbox take no row from a worker of logical replication. No repair could send an event later, so each one is kept.
int room_for_dead_letters(const Definition& definition) {
  if (IsLogicalWorker()) return 0;
  if (!definition.key) return INT_MAX;
  return call_state("SELECT outbox._room_for_dead_letters($1, $2)", definition.topic, most_dead_letters)[0].int4(1);
}

}  // namespace

enqueue::Field with_header(enqueue::Field headers, const char* header) {
  return {DirectFunctionCall2(jsonb_concat, headers.value, DirectFunctionCall1(jsonb_in, CStringGetDatum(header))),
          false};
}

void keep_failed(Table& table, enqueue::Message message, enqueue::Failed failed, bool has_payload) {
  const Definition& definition = table.definition();
  if (!table.room_for_dead_letters) table.room_for_dead_letters = room_for_dead_letters(definition);
  int& room = *table.room_for_dead_letters;
  // Without a payload it would be a tombstone.
  if (!has_payload) {
    message.payload = {CStringGetTextDatum(""), false};
    message.headers = with_header(message.headers, R"({"outbox-omitted": "payload"})");
  }
  if (room > 0) enqueue::store_dead_letter(message, nullptr, failed);
  if (room == 0) note_difference(definition.topic, name_of(definition.table), {"too_many_dead_letters"});
  warn_once(definition, failed, room > 0);
  if (room >= 0) room--;
}

}  // namespace outbox::capture
