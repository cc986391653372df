// resend, resend_all, discard and replay for a database that still has the SQL of 0.1, where they are C functions: with
// outbox.auto_update = off that can be for weeks. They do what its reference says, with its SQLSTATEs and short texts. The present ones
// are in send/retry/resend.sql and send/message/replay.sql. Server code; the script makes them SECURITY DEFINER.
#include "base/pg/error.hpp"
#include "base/pg/sql.hpp"
#include "write/enqueue/message.hpp"

extern "C" PGDLLEXPORT Datum outbox_replay_time(PG_FUNCTION_ARGS);

namespace outbox::launcher {

namespace {

#define OUTBOX_DEAD "FROM outbox._dead_letter WHERE resent_at IS NULL AND discarded_at IS NULL "
#define OUTBOX_THIS_ONE " WHERE message_id = $1 AND replayed = $2"

pg::Value given(FunctionCallInfo fcinfo, int argument, Oid type) {
  return {type, PG_GETARG_DATUM(argument), PG_ARGISNULL(argument)};
}

void refuse_if(bool wrong, int sqlstate, const char* message) {
  if (wrong) ereport(ERROR, (errcode(sqlstate), errmsg("%s", message)));
}

// `row`: topic, key, payload, headers; for append() also message_id and enqueued_at.
enqueue::Message message_of(const pg::Row& row) {
  return {row.datum(1, TEXTOID),
          {row.datum(2, BYTEAOID), row.is_null(2)},
          {row.datum(3, BYTEAOID), row.is_null(3)},
          {row.datum(4, JSONBOID), row.is_null(4)}};
}

enqueue::Stamp append(const pg::Row& row, enqueue::Refusal refusal) {
  const enqueue::Kept kept{DatumGetUUIDP(row.datum(5, UUIDOID)), row.int8(6), refusal};
  return enqueue::insert(message_of(row), &kept);
}

// Returns the number of rows.
Datum for_each(const char* sql, std::initializer_list<pg::Value> values, void (*use)(const pg::Row&)) {
  pg::Cursor cursor(nullptr, sql, values);
  MemoryContext scratch = AllocSetContextCreate(CurrentMemoryContext, "outbox row", ALLOCSET_DEFAULT_SIZES);
  MemoryContext before = MemoryContextSwitchTo(scratch);
  int64 count = 0;
  for (pg::Result rows = cursor.fetch(1); rows.count > 0; rows = cursor.fetch(1), count++) {
    use(rows[0]);
    MemoryContextReset(scratch);
  }
  MemoryContextSwitchTo(before);
  cursor.close();
  return Int64GetDatum(count);
}

// A statement about one dead letter. `letter`: its message_id and replayed, which are $1 and $2.
template <class... Values>
pg::Result about(const pg::Row& letter, const char* sql, const Values&... values) {
  return pg::sql(sql, letter.value(1), letter.text(2), values...);
}

pg::Row take(FunctionCallInfo fcinfo) {
  refuse_if(PG_ARGISNULL(0), ERRCODE_NULL_VALUE_NOT_ALLOWED, "message_id must not be null");
  const pg::Result found = pg::sql(
      psprintf("SELECT message_id, replayed " OUTBOX_DEAD "AND message_id = $1 ORDER BY replayed LIMIT 1 FOR UPDATE %s",
               TransactionIdIsValid(GetTopTransactionIdIfAny()) ? "NOWAIT" : ""),
      given(fcinfo, 0, UUIDOID));
  refuse_if(found.count == 0, ERRCODE_NO_DATA_FOUND, "there is no dead letter with this message_id");
  return found[0];
}

void send_again(const pg::Row& letter) {
  const char* read =
      "SELECT topic, key, payload, coalesce(headers, '{}') || jsonb_build_object('outbox-resent', (resends + "
      "1)::text), "
      "message_id, enqueued_at FROM outbox._dead_letter" OUTBOX_THIS_ONE;
  const enqueue::Stamp place = append(about(letter, read)[0], enqueue::Refusal::never);
  about(letter,
        "UPDATE outbox._dead_letter SET id = $3, lane = $4, resent_at = clock_timestamp(), resent_by = session_user, "
        "resends = resends + 1, blocks = false" OUTBOX_THIS_ONE,
        place.id, place.lane);
}

void correct(const pg::Row& letter, const pg::Value& corrections) {
  const pg::Row found = pg::sql(R"(
    SELECT count(*), bool_or(key !~ '^(topic|(key|payload)(_base64)?)$' OR jsonb_typeof(value) NOT IN ('string', 'null')
                             OR $1 ? (key || '_base64')), $1 @> '{"topic": null}' FROM jsonb_each($1))",
                                corrections)[0];
  if (found.int8(1) == 0) return;
  refuse_if(found.boolean(2), ERRCODE_INVALID_PARAMETER_VALUE,
            "corrections are topic, key or key_base64, and payload or payload_base64; each a string or null");
  if (found.boolean(3)) enqueue::refuse_null_topic();
  const char* update = R"(
    UPDATE outbox._dead_letter SET topic = coalesce($3 ->> 'topic', topic), corrected = true,
      key = CASE WHEN $3 ? 'key' THEN convert_to($3 ->> 'key', 'UTF8')
                 WHEN $3 ? 'key_base64' THEN decode($3 ->> 'key_base64', 'base64') ELSE key END,
      payload = CASE WHEN $3 ? 'payload' THEN convert_to($3 ->> 'payload', 'UTF8')
                     WHEN $3 ? 'payload_base64' THEN decode($3 ->> 'payload_base64', 'base64') ELSE payload END,
      original_topic = CASE WHEN corrected THEN original_topic ELSE topic END,
      original_key = CASE WHEN corrected THEN original_key ELSE key END,
      original_payload = CASE WHEN corrected THEN original_payload ELSE payload END
    WHERE message_id = $1 AND replayed = $2
    RETURNING topic, key, payload, headers - ARRAY(SELECT n FROM jsonb_object_keys(headers) n WHERE n LIKE 'outbox-%'))";
  enqueue::check(message_of(about(letter, update, corrections)[0]));
}

Datum resend(PG_FUNCTION_ARGS) {
  const pg::Row letter = take(fcinfo);
  correct(letter, given(fcinfo, 1, JSONBOID));
  send_again(letter);
  PG_RETURN_VOID();
}

Datum resend_all(PG_FUNCTION_ARGS) {
  refuse_if(!PG_ARGISNULL(0) && strpbrk(text_to_cstring(PG_GETARG_TEXT_PP(0)), "*%"), ERRCODE_INVALID_PARAMETER_VALUE,
            "topic must be a name, and no prefix");
  refuse_if(!PG_ARGISNULL(4) && PG_GETARG_INT32(4) < 0, ERRCODE_INVALID_PARAMETER_VALUE,
            "max_messages must not be negative");
  return for_each("SELECT message_id, replayed " OUTBOX_DEAD
                  "AND (topic = $1 AND last_failed_at >= $2 AND last_failed_at < $3 AND error_code = $4) IS NOT FALSE "
                  "ORDER BY first_id LIMIT $5 FOR UPDATE SKIP LOCKED",
                  {given(fcinfo, 0, TEXTOID), given(fcinfo, 1, TIMESTAMPTZOID), given(fcinfo, 2, TIMESTAMPTZOID),
                   given(fcinfo, 3, INT4OID), given(fcinfo, 4, INT4OID)},
                  send_again);
}

Datum discard(PG_FUNCTION_ARGS) {
  refuse_if(PG_ARGISNULL(1), ERRCODE_NULL_VALUE_NOT_ALLOWED, "reason must not be null");
  const char* reason = text_to_cstring(PG_GETARG_TEXT_PP(1));
  refuse_if(reason[strspn(reason, " \t\r\n")] == '\0', ERRCODE_INVALID_PARAMETER_VALUE, "reason must not be empty");
  about(take(fcinfo),
        "UPDATE outbox._dead_letter SET discarded_at = clock_timestamp(), discarded_by = session_user, "
        "discard_reason = $3, blocks = false" OUTBOX_THIS_ONE,
        reason);
  PG_RETURN_VOID();
}

Datum replay(PG_FUNCTION_ARGS) {
  if (PG_ARGISNULL(0)) enqueue::refuse_null_topic();
  enqueue::check_transaction("outbox.replay()");
  for (const int topic : {0, 3})
    if (!PG_ARGISNULL(topic)) enqueue::check_topic(PG_GETARG_TEXT_PP(topic));
  const char* copies = R"(
    SELECT coalesce($4, topic), key_bytes, payload_bytes, coalesce(headers, '{}') || jsonb_build_object(
             'outbox-replayed', to_char($5 AT TIME ZONE 'UTC', 'YYYY-MM-DD"T"HH24:MI:SS.US"Z"')), message_id, enqueued_at
    FROM outbox._located_message WHERE topic = $1 AND state = 'published'
      AND (enqueued_at >= $2 AND enqueued_at < $3 AND NOT headers ? 'outbox-replayed') IS NOT FALSE ORDER BY id)";
  return for_each(copies,
                  {given(fcinfo, 0, TEXTOID), given(fcinfo, 1, TIMESTAMPTZOID), given(fcinfo, 2, TIMESTAMPTZOID),
                   given(fcinfo, 3, TEXTOID), pg::Value(TIMESTAMPTZOID, outbox_replay_time(fcinfo))},
                  [](const pg::Row& row) { append(row, enqueue::Refusal::possible); });
}

}  // namespace
}  // namespace outbox::launcher

OUTBOX_SERVER_FUNCTION(outbox_resend, outbox::launcher::resend);
OUTBOX_SERVER_FUNCTION(outbox_resend_all, outbox::launcher::resend_all);
OUTBOX_SERVER_FUNCTION(outbox_discard, outbox::launcher::discard);
OUTBOX_SERVER_FUNCTION(outbox_replay, outbox::launcher::replay);
