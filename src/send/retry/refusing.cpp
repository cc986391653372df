#include "send/retry/refusing.hpp"

#include <algorithm>

#include "base/pg/sql.hpp"
#include "send/retry/stored_in.hpp"
#include "write/topic/rule.hpp"

namespace outbox::retry {

namespace {

// Exponential with full jitter (M. Brooker, "Exponential Backoff And Jitter", AWS Architecture Blog, 2015): `first` and
// `longest` are pauses in milliseconds. By the database's clock only.
#define OUTBOX_NEXT_ATTEMPT(first, longest, attempts)                                 \
  "pg_catalog.clock_timestamp() + interval '1 millisecond' * (pg_catalog.random() * " \
  "LEAST(" longest "::float8, " first "::float8 * 2.0::float8 ^ LEAST(" attempts " - 1, 40)::float8))"

}  // namespace

void attempts_before(int32 lane, std::span<const std::string_view> topics, int32* attempts) {
  static pg::Statement select{
      "SELECT u.place::int4, CASE WHEN h.first_failed_at = pg_catalog.now() THEN 0 ELSE h.attempts END "
      "FROM unnest($2) WITH ORDINALITY AS u (topic, place) "
      "JOIN outbox._held_topic h ON h.lane = $1 AND h.topic = u.topic"};
  std::fill_n(attempts, topics.size(), not_refusing);
  for (const pg::Row& row : select(lane, pg::array(topics))) attempts[row.int4(1) - 1] = row.int4(2);
}

void begin_refusals(int32 lane, std::span<const Refusing> topics) {
  if (topics.empty()) return;
  static pg::Statement insert{
      "INSERT INTO outbox._held_topic (lane, topic, attempts, next_attempt_at, error_code, reason, first_failed_at, "
      "last_failed_at) SELECT $1, u.topic, u.attempts, " OUTBOX_NEXT_ATTEMPT("u.first", "u.longest", "1") ", "
      "u.error_code, u.reason, pg_catalog.now(), pg_catalog.now() "
      "FROM unnest($2, $3, $4, $5, $6, $7) AS u (topic, attempts, first, longest, error_code, reason) "
      "ON CONFLICT (lane, topic) DO NOTHING"};
  const auto attempts = [](const Refusing& refusing) -> int32 { return refusing.cause->untried ? 0 : 1; };
  const auto first = [](const Refusing& refusing) {
    return refusing.cause->untried ? 0 : topic::rule_of(refusing.topic).backoff_ms;
  };
  const auto longest = [](const Refusing& refusing) { return topic::rule_of(refusing.topic).backoff_cap_ms; };
  const auto error_code = [](const Refusing& refusing) { return refusing.cause->error_code; };
  const auto reason = [](const Refusing& refusing) -> std::string_view { return refusing.cause->reason; };
  insert(lane, pg::array(topics, &Refusing::topic), pg::array(topics, attempts), pg::array(topics, first),
         pg::array(topics, longest), pg::array(topics, error_code), pg::array(topics, reason));
}

void count_failed_attempt(int32 lane, std::string_view topic, const Cause& cause) {
  static pg::Statement postpone{"SELECT outbox._postpone_withheld($1, $2, $3, $4)"};
  if (cause.error_code == withheld && postpone(lane, topic, cause.error_code, cause.reason)[0].boolean(1)) return;

  const topic::Rule& rule = topic::rule_of(topic);
  static pg::Statement count{
      "INSERT INTO outbox._held_topic AS h (lane, topic, attempts, next_attempt_at, error_code, reason, "
      "first_failed_at, last_failed_at) VALUES ($1, $2, 1, " OUTBOX_NEXT_ATTEMPT("$4", "$5", "1") ", $3, $6, pg_catalog.now(), pg_catalog.now()) "
      "ON CONFLICT (lane, topic) DO UPDATE SET attempts = h.attempts + 1, next_attempt_at = " OUTBOX_NEXT_ATTEMPT("$4", "$5", "(h.attempts + 1)") ", "
      "error_code = excluded.error_code, reason = excluded.reason, last_failed_at = excluded.last_failed_at"};
  // What waited behind a dead letter of its key, or came when the topic was not refusing, counts from here on.
  static pg::Statement count_in{
      "UPDATE outbox._parked p SET since_attempt = h.attempts - 1 FROM outbox._held_topic h "
      "WHERE p.lane = $1 AND p.topic = $2 AND p.since_attempt IS NULL AND h.lane = p.lane AND h.topic = p.topic "
      "AND NOT " OUTBOX_BEHIND_DEAD};
  count(lane, topic, cause.error_code, rule.backoff_ms, rule.backoff_cap_ms, cause.reason);
  count_in(lane, topic);
}

bool lock_refusing_topic(int32 lane, std::string_view topic) {
  static pg::Statement lock{
      "SELECT FROM outbox._held_topic h WHERE h.lane = $1 AND h.topic = $2 FOR UPDATE SKIP LOCKED"};
  static pg::Statement find{"SELECT FROM outbox._held_topic h WHERE h.lane = $1 AND h.topic = $2"};
  return lock(lane, topic).count > 0 || find(lane, topic).count == 0;
}

bool end_refusal(int32 lane, std::string_view topic) {
  static pg::Statement end{
      "DELETE FROM outbox._held_topic h WHERE h.lane = $1 AND h.topic = $2 AND NOT EXISTS ("
      "SELECT FROM outbox._parked p WHERE p.lane = h.lane AND p.topic = h.topic AND NOT " OUTBOX_BEHIND_DEAD ")"};
  static pg::Statement forget{
      "UPDATE outbox._parked p SET since_attempt = NULL "
      "WHERE p.lane = $1 AND p.topic = $2 AND p.since_attempt IS NOT NULL"};
  if (end(lane, topic).count == 0) return false;
  forget(lane, topic);
  return true;
}

}  // namespace outbox::retry
