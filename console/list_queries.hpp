// The SQL behind the lists that the database filters and divides into pages, and behind the actions on their rows.
//
// $1 of a list is {"offset": ..., "limit": ...} with its filters. With "ids", the answer has the ids of all rows that match in place of
// a page. An action takes ids and no filter, so it reaches nothing that has come after its count was shown.
#pragma once

#include <string>

namespace outbox::console::queries {

// `found` has an `id` and the columns of `order`, and no payloads, which a late page would have to sort. `row` completes a row of `page`.
// `id` is what an action gets of a row.
inline std::string list(const std::string& found, const std::string& order, const std::string& row,
                        const std::string& id = "id") {
  return "WITH found AS MATERIALIZED (" + found + "), page AS MATERIALIZED (SELECT * FROM found ORDER BY " + order + R"(
  OFFSET ($1::jsonb ->> 'offset')::bigint LIMIT CASE WHEN $1::jsonb ? 'ids' THEN 200000 ELSE least(($1::jsonb ->> 'limit')::int, 100) END)
SELECT json_build_object('total', (SELECT count(*) FROM found), 'rows',
  CASE WHEN $1::jsonb ? 'ids' THEN to_json(ARRAY(SELECT )" +
         id + " FROM page)) ELSE to_json(ARRAY(SELECT (SELECT r FROM (" + row + " LIMIT 1) r) FROM page)) END)";
}

// A condition that applies only if its filter is given. "@" stands for the filter's value.
inline std::string if_given(const std::string& filter, std::string condition) {
  const std::string value = "nullif($1::jsonb ->> '" + filter + "', '')";
  for (size_t at = 0; (at = condition.find('@')) != std::string::npos;) condition.replace(at, 1, value);
  return " AND (" + value + " IS NULL OR " + condition + ")";
}

inline std::string has_text(const std::string& words) {
  return if_given("text", "strpos(lower((" + words + R"() COLLATE "C"), lower(@ COLLATE "C")) > 0
    OR position(convert_to(@, 'UTF8') IN key_bytes) > 0
    OR CASE WHEN substr(key_bytes, 1, 1) = decode('00', 'hex') THEN strpos(outbox._try_decode(key_bytes)::text, @) > 0 END)");
}

inline const std::string key_preview = R"(
  length(key_bytes) AS key_size, encode(substr(key_bytes, 1, 48), 'base64') AS key, left(outbox._try_decode(key_bytes)::text, 96) AS key_json)";

inline std::string previews(int payload_bytes) {
  const std::string most = std::to_string(payload_bytes);
  return key_preview + ", length(payload_bytes) AS payload_size, encode(substr(payload_bytes, 1, " + most +
         "), 'base64') AS payload, left(outbox._try_decode(payload_bytes)::text, " + most + ") AS payload_json";
}

inline const std::string message_columns = R"(
  topic, enqueued_at, left(headers::text, 10000) AS headers,
  length(key_bytes) AS key_size, encode(substr(key_bytes, 1, 3000), 'base64') AS key,
  length(payload_bytes) AS payload_size, encode(substr(payload_bytes, 1, 30000), 'base64') AS payload,
  left(outbox._try_decode(key_bytes)::text, 3000) AS key_json, left(outbox._try_decode(payload_bytes)::text, 30000) AS payload_json)";

// $1: a key in base64, and after a space how many of its messages are wanted from each topic. One busy topic must not hide the others.
inline std::string search_in(const std::string& view, const std::string& other_view) {
  const std::string found = "SELECT message_id, topic, enqueued_at FROM ";
  const std::string of_key = " WHERE key_bytes = decode(split_part($1, ' ', 1), 'base64')";
  return R"(
SELECT to_json(ARRAY(SELECT message_id FROM (
  SELECT * FROM (SELECT message_id, max(enqueued_at) AS enqueued_at,
                        row_number() OVER (PARTITION BY topic ORDER BY max(enqueued_at) DESC) AS place
                 FROM ()" +
         found + view + of_key + " UNION ALL " + found + other_view + of_key + R"() AS found
                 GROUP BY topic, message_id) AS ranked
  WHERE place <= coalesce(nullif(split_part($1, ' ', 2), '')::integer, 20) ORDER BY place LIMIT 1000) AS newest
  ORDER BY enqueued_at DESC)))";
}

// Only operators may read these rows about consumers and about messages that are still to come.
inline const std::string consumer_fields = R"(
  'subscriptions', ARRAY(SELECT s FROM outbox.subscriptions s ORDER BY s.name),
  'acks', ARRAY(SELECT a FROM (SELECT *, extract(epoch FROM timeout) AS seconds, extract(epoch FROM now() - due_at) AS overdue,
                                      late + failed AS missing
                               FROM outbox.expected_acks WHERE consumer IS NOT NULL) a ORDER BY a.topic, a.consumer),
  'records', ARRAY(SELECT r FROM (
    SELECT subscription, error_code, CASE WHEN length(reason) > 300 THEN left(reason, 120) || ' ... ' || right(reason, 120) ELSE reason END AS reason
    FROM outbox.dead_records ORDER BY first_failed_at, partition, "offset" LIMIT 50) r),
  'scheduled', ARRAY(SELECT s FROM (SELECT message_id, topic, publish_at FROM outbox.scheduled_messages ORDER BY publish_at LIMIT 10) s),
  'scheduled_count', (SELECT count(*) FROM (SELECT FROM outbox.scheduled_messages LIMIT 10001) s))";

// ---- Dead letters

// The text of a reason has sizes and times in it, so Kafka's error code makes the groups. Withdrawals differ only in their text.
inline const std::string cause = "concat_ws(' ', error_code, CASE error_code WHEN -1000 THEN hashtext(reason) END)";

inline const std::string reasons = "SELECT to_json(ARRAY(SELECT r FROM (SELECT topic, error_code, " + cause +
                                   R"( AS cause,
  count(*) AS dead, max(reason COLLATE "C") AS reason, max(last_failed_at) AS last_failed_at, sum(held_back) AS held_back
  FROM outbox.dead_letters GROUP BY 1, 2, 3 ORDER BY dead DESC, 1, 2, 3 LIMIT 5000) r)))";

// Counting reads all parked messages, so it is done once for the page.
inline const std::string messages_behind = R"((
  SELECT jsonb_object_agg(message_id, held_back) FROM outbox.dead_letters
  WHERE message_id = ANY (ARRAY(SELECT id FROM page)) AND held_back > 0) -> page.id::text)";

// "topic" may have a cause after a space. Replayed copies share an id, by which an action reaches only the oldest.
// So a copy is left out of the ids while an older one is dead in another way. An action goes through the list in parts, so the list
// has the order of the log.
inline const std::string dead_letter_page = list(
    "SELECT message_id AS id, log_position, enqueued_at FROM outbox.dead_letters letter WHERE true" +
        if_given("topic", "@ = topic OR @ = topic || ' ' || " + cause) + has_text("topic || ' ' || reason") +
        if_given("dead_again_since", "resends > 0 AND last_failed_at >= to_timestamp(@::float8)") + if_given("ids", R"(
    (headers ? 'outbox-replayed') IS NOT TRUE OR (topic, )" + cause + ") = (SELECT topic, " + cause + R"(
      FROM outbox.dead_letters WHERE message_id = letter.message_id
      ORDER BY headers ->> 'outbox-replayed' NULLS FIRST LIMIT 1))"),
    "log_position, enqueued_at, id",
    "SELECT message_id, topic, left(reason, 10000) AS reason, last_failed_at, " + messages_behind + " AS held_back, " +
        previews(48) +
        " FROM outbox.dead_letters WHERE message_id = page.id ORDER BY headers ->> 'outbox-replayed' NULLS FIRST");

// $1: a message id. What became of its dead letter, which messages wait for that, and its key and payload before a correction.
inline const std::string letter_of_message = R"(
SELECT to_json(told) FROM (
  SELECT topic, original_topic, left(reason, 10000) AS reason, error_code, last_failed_at, resends, outcome, settled_at, settled_by,
         discard_reason, held_back,
         corrected AND key_bytes IS DISTINCT FROM original_key_bytes AS has_other_key,
         corrected AND payload_bytes IS DISTINCT FROM original_payload_bytes AS has_other_payload,
         (SELECT to_json(ARRAY(SELECT p FROM (
            SELECT message_id, enqueued_at FROM outbox.parked_messages AS parked
            WHERE letter.held_back > 0 AND parked.topic = letter.topic AND parked.key_bytes = letter.key_bytes
              AND waits_for IS NOT NULL AND parked.message_id <> $1::uuid
            ORDER BY enqueued_at, message_id LIMIT 20) p))) AS behind, original.*
  FROM (SELECT topic, original_topic, reason, error_code, enqueued_at, last_failed_at, resends, corrected, headers, key_bytes, payload_bytes,
               original_key_bytes, original_payload_bytes, NULL AS outcome, NULL::timestamptz AS settled_at, NULL AS settled_by,
               NULL AS discard_reason, held_back
        FROM outbox.dead_letters WHERE message_id = $1::uuid
        UNION ALL
        SELECT topic, original_topic, reason, error_code, enqueued_at, last_failed_at, resends, corrected, headers, key_bytes, payload_bytes,
               original_key_bytes, original_payload_bytes, outcome, settled_at, settled_by, discard_reason, 0
        FROM outbox.settled_dead_letters WHERE message_id = $1::uuid) AS letter,
       LATERAL (SELECT )" + previews(30000) + R"(
                FROM (SELECT original_key_bytes AS key_bytes, original_payload_bytes AS payload_bytes) AS bytes) AS original
  WHERE (headers ? 'outbox-replayed') IS NOT TRUE LIMIT 1) told)";

// $1 has "ids" or one "id", and "asked", the time of the question. A letter that has failed since then may have another topic, or be
// withdrawn.
inline const std::string unchanged_letters = R"(ARRAY(
  SELECT id::uuid
  FROM jsonb_array_elements_text(coalesce($1::jsonb -> 'ids', jsonb_build_array($1::jsonb -> 'id'))) WITH ORDINALITY AS given (id, place)
  WHERE NOT EXISTS (SELECT FROM outbox.dead_letters WHERE message_id = id::uuid
                      AND last_failed_at BETWEEN to_timestamp(($1::jsonb ->> 'asked')::float8) AND clock_timestamp() OFFSET 0)
  ORDER BY place))";

// $1 may have "corrections".
inline const std::string resend =
    "SELECT count(outbox.resend(id, $1::jsonb -> 'corrections')) FROM unnest(" + unchanged_letters + ") AS id";
inline const std::string resend_listed_letters = "SELECT outbox._resend_listed(" + unchanged_letters + ")";

// $1 has "reason".
inline const std::string discard =
    "SELECT count(outbox.discard(id, $1::jsonb ->> 'reason')) FROM unnest(" + unchanged_letters + ") AS id";
inline const std::string discard_listed_letters =
    "SELECT outbox._discard_listed(" + unchanged_letters + ", $1::jsonb ->> 'reason')";

// ---- The messages that wait for a topic

// $1: a topic.
constexpr const char* rest_at_sources = "SELECT to_json(outbox._rest_at_sources($1))";

inline const std::string waiting_page = list(
    R"(SELECT message_id AS id, enqueued_at FROM outbox.messages
       WHERE topic = $1::jsonb ->> 'topic' AND state IN ('pending', 'parked'))" +
        if_given("since", "enqueued_at >= (SELECT @::timestamptz)") +
        if_given("until", "enqueued_at < (SELECT @::timestamptz)") +
        if_given("key", "key_bytes = decode(@, 'base64')") +
        if_given("header", "headers ->> @ = $1::jsonb ->> 'value' OR headers -> @ ? ($1::jsonb ->> 'value')"),
    "enqueued_at, id",
    "SELECT page.id, page.enqueued_at, left(headers::text, 300) AS headers, " + previews(144) +
        " FROM outbox.get_message(page.id)");

// $1: {"topic": ..., "ids": [...], "reason": ...}
constexpr const char* withdraw_messages = R"(
SELECT outbox.withdraw_messages(topic, reason, ids) FROM jsonb_to_record($1::jsonb) AS (topic text, reason text, ids uuid[]))";

// $1: {"ids": [...], "reason": ..., "began": a Unix time}. A message that Kafka may have stays a dead letter, for a person to look into.
constexpr const char* discard_listed_withdrawn = R"(
SELECT outbox._discard_listed(array_agg(message_id), $1::jsonb ->> 'reason')
FROM (SELECT DISTINCT ON (message_id) message_id, error_code, reason, last_failed_at FROM outbox.dead_letters
      WHERE (message_id IN (SELECT jsonb_array_elements_text($1::jsonb -> 'ids')::uuid)) IS TRUE
      ORDER BY message_id, headers ->> 'outbox-replayed' NULLS FIRST) oldest
WHERE error_code = -1000 AND reason NOT LIKE '%(Kafka may have it)' AND last_failed_at >= to_timestamp(($1::jsonb ->> 'began')::float8))";

// ---- Redirecting or discarding the messages of a topic

// $1 has "topic". An id reaches the oldest replayed copy first, so a copy counts only if all older ones do.
inline const std::string failed_letters = R"(
  SELECT message_id, enqueued_at FROM (
    SELECT message_id, enqueued_at,
           bool_and(topic = $1::jsonb ->> 'topic' AND error_code <> -1000)
             OVER (PARTITION BY message_id ORDER BY headers ->> 'outbox-replayed' NULLS FIRST) AS is_meant
    FROM outbox.dead_letters) AS letter
  WHERE is_meant)";

// $1 has "topic". Of the messages that a letter holds back, those that are not parked are at a source of the relay.
inline const std::string behind_at_sources = R"((SELECT coalesce(sum(behind - here), 0) FROM (
  SELECT coalesce(max(behind), 0) AS behind, count(*) FILTER (WHERE behind IS NULL) AS here
  FROM (SELECT key_bytes, held_back AS behind FROM outbox.dead_letters
        WHERE topic = $1::jsonb ->> 'topic' AND error_code <> -1000 AND held_back > 0
        UNION ALL
        SELECT key_bytes, NULL FROM outbox.parked_messages WHERE topic = $1::jsonb ->> 'topic' AND waits_for IS NOT NULL) AS blocked
  GROUP BY key_bytes) AS of_key
  WHERE behind > here))";

// $1: {"topic": ..., "pending": ...}. The letters come first, and no more ids come than fit into one request.
inline const std::string stuck_messages = R"(
WITH stuck AS MATERIALIZED (
  SELECT false AS waits, message_id, enqueued_at FROM ()" +
                                          failed_letters + R"() AS failed
  UNION ALL
  SELECT true, message_id, enqueued_at FROM outbox.parked_messages
  WHERE topic = $1::jsonb ->> 'topic' AND NOT ($1::jsonb -> 'pending')::boolean
  UNION ALL
  SELECT true, message_id, enqueued_at FROM outbox.messages
  WHERE topic = $1::jsonb ->> 'topic' AND ($1::jsonb -> 'pending')::boolean AND state IN ('pending', 'parked'))
SELECT json_build_object('ids', coalesce(array_agg(message_id ORDER BY waits), '{}'), 'letters', count(*) FILTER (WHERE NOT waits),
  'total', (SELECT count(*) FROM stuck), 'at_sources', )" +
                                          behind_at_sources + R"(,
  'withdrawn', (SELECT count(*) FROM outbox.dead_letters WHERE topic = $1::jsonb ->> 'topic' AND error_code = -1000))
FROM (SELECT * FROM stuck ORDER BY waits, enqueued_at, message_id LIMIT 200000) AS oldest)";

// $1: {"topic": ..., "ids": [...], "letters": ...} with "to" or "reason". The ids after the letters are of messages that wait for the
// paused topic, and one of those may have become a letter meanwhile.
//
// All is one transaction: without its letter, the rest of a key would go to the old topic. Withdrawals take turns until they commit, so
// after an empty one, all that is withdrawn from then on is ours.
inline const std::string give_up = R"(
WITH request AS MATERIALIZED (
  SELECT *, ids[letters + 1:] AS waiting, coalesce(reason, 'to be sent to topic ' || "to") AS why
  FROM jsonb_to_record($1::jsonb) AS (topic text, "to" text, reason text, ids uuid[], letters integer)),
turn AS MATERIALIZED (
  SELECT *, clock_timestamp() AS began FROM request
  WHERE CASE WHEN waiting = '{}' THEN true ELSE outbox.withdraw_messages(topic, why, '{}') = 0 END),
dead AS MATERIALIZED (
  SELECT turn.*, CASE WHEN "to" IS NULL THEN outbox._discard_listed(listed, reason)
                      ELSE outbox._redirect_listed(listed, topic, "to") END AS settled
  FROM turn, LATERAL (SELECT ARRAY(SELECT message_id FROM ()" +
                                   failed_letters + R"() AS failed
    WHERE (message_id IN (SELECT jsonb_array_elements_text($1::jsonb -> 'ids')::uuid)) IS TRUE)
    OFFSET 0) AS meant (listed)),
taken AS MATERIALIZED (
  SELECT *, CASE WHEN waiting = '{}' THEN 0 ELSE outbox.withdraw_messages(topic, why, waiting) END AS withdrawn FROM dead)
SELECT settled + CASE WHEN withdrawn = 0 THEN 0
                      WHEN "to" IS NULL THEN outbox.discard_all(topic, why, failed_since => began, error_code => -1000)
                      ELSE outbox.resend_all(topic, failed_since => began, error_code => -1000, target_topic => "to") END
FROM taken)";

// ---- The records of subscriptions

inline const std::string dead_records = R"(
  SELECT record_id, subscription, partition, "offset", key_bytes, payload_bytes, headers, attempts, error_code,
         'dead' AS state, reason, last_failed_at, NULL::timestamptz AS next_attempt_at, NULL::uuid AS waits_behind
  FROM outbox.dead_records)";

inline const std::string from_inbox = R"(
  UNION ALL
  SELECT record_id, subscription, partition, "offset", key_bytes, payload_bytes, headers, attempts, error_code,
         state, last_error, last_error_at, next_attempt_at, waits_behind
  FROM outbox.inbox WHERE true)" + if_given("state",
                                            "@ IN ('waiting', 'held') OR @ <> 'dead' AND next_attempt_at IS NOT NULL");

// To tell a held record from a waiting one takes a look-up, so these conditions avoid the state where they can.
inline const std::string all_records = dead_records + from_inbox + " AND last_error_at IS NULL" + from_inbox +
                                       " AND last_error_at IS NOT NULL AND state <> 'dead'";

// An error's text often has a value of its record. So a group has the code, and the words before the first number, id or quote.
inline const std::string error_group =
    R"(error_code || ' ' || rtrim(split_part(translate(left(reason, 60), '123456789"''', '00000000000'), '0', 1), 'abcdef'))";

// A search has "key" in base64, its text as "id", and "uuid" if it is one.
inline const std::string record_filters =
    if_given("subscription", "subscription = @") + if_given("state", "state = @") +
    if_given("error", error_group + " = @") + if_given("code", "error_code = @") +
    if_given("behind", "waits_behind = (SELECT @::uuid)") +
    has_text("concat(subscription, ' ', error_code, ' ', reason)") + if_given("key", R"(
    key_bytes = decode(@, 'base64') OR record_id = ($1::jsonb ->> 'uuid')::uuid
    OR headers -> 'id' ?| ARRAY[$1::jsonb ->> 'id', $1::jsonb ->> 'uuid'])");

inline const std::string records_behind = R"(
  (SELECT jsonb_object_agg(waits_behind, records) FROM (
     SELECT waits_behind, count(*) AS records FROM outbox.inbox
     WHERE key_bytes = ANY (ARRAY(SELECT (SELECT key_bytes FROM outbox.inbox WHERE record_id = id) FROM page)) AND waits_behind IS NOT NULL
     GROUP BY waits_behind) counted) -> page.id::text)";

// An action gets each record's id, a space, and its state.
inline const std::string records_page = list(
    R"(SELECT record_id AS id, subscription, partition, "offset", CASE WHEN $1::jsonb ? 'ids' THEN state END AS listed_as
       FROM ()" +
        all_records + ") r WHERE true" + record_filters,
    R"(subscription, partition, "offset", id)",
    "SELECT page.*, state, attempts, error_code, left(reason, 10000) AS reason, last_failed_at, next_attempt_at, " +
        records_behind + " AS behind, " + previews(144) + " FROM (" + all_records + ") r WHERE record_id = page.id",
    "id || ' ' || listed_as");

// $1: a message id. The outcomes of a message are no records of it.
constexpr const char* records_of_message = R"(
SELECT to_json(ARRAY(SELECT r FROM (
  SELECT subscription, state, at, error_code, left(reason, 10000) AS reason, settled_by
  FROM (SELECT subscription, partition, headers, state, CASE state WHEN 'failed' THEN last_error_at END AS at,
               CASE state WHEN 'failed' THEN error_code END AS error_code, CASE state WHEN 'failed' THEN last_error END AS reason,
               NULL AS settled_by
        FROM outbox.inbox WHERE message_id = $1::uuid::text AND state <> 'dead'
        UNION ALL
        SELECT subscription, partition, headers, 'dead', last_failed_at, error_code, reason, NULL FROM outbox.dead_records
        UNION ALL
        SELECT subscription, partition, headers, outcome, settled_at, NULL, coalesce(discard_reason, 'It had failed: ' || reason), settled_by
        FROM outbox.settled_dead_records) AS record
  WHERE NOT (partition < 0 AND headers ? 'outcome') AND headers -> 'id' ? $1::uuid::text LIMIT 50) r)))";

// $1: {"subscription": ..., "state": ...}. Leased and snoozed records make a group each.
inline const std::string groups_of_records = R"(
SELECT to_json(ARRAY(SELECT g FROM (
  SELECT subscription, state, CASE WHEN state IN ('dead', 'failed') THEN )" +
                                             error_group + R"( END AS error,
         count(*) AS records, min(error_code) FILTER (WHERE state IN ('dead', 'failed')) AS error_code,
         left(min(reason COLLATE "C"), 10000) AS reason,
         right(nullif(max(reason COLLATE "C"), min(reason COLLATE "C")), 1000) AS other_reason
  FROM ()" + all_records + R"() r
  WHERE (next_attempt_at IS NOT NULL OR last_failed_at IS NOT NULL))" +
                                             if_given("subscription", "subscription = @") + R"(
  GROUP BY 1, 2, 3 ORDER BY state IN ('dead', 'failed'), records DESC, 1, 2, 3 LIMIT 1000) g)))";

// $1: a Unix time. What has become of the records that were resent to programs since then. A join would depend on fresh statistics.
constexpr const char* resent_records = R"(
SELECT json_build_object('failed', count(*) FILTER (WHERE has_failed), 'waiting', count(*) FILTER (WHERE NOT has_failed))
FROM (SELECT bool_or(has_failed) AS has_failed
      FROM (SELECT record_id, state IN ('dead', 'failed') AS has_failed FROM outbox.inbox WHERE last_error_at IS NOT NULL
            UNION ALL
            SELECT record_id, false FROM outbox.settled_dead_records WHERE settled_at >= to_timestamp($1::float8)) either
      GROUP BY record_id HAVING count(*) = 2) resent)";

// $1: {"ids": [...]}
constexpr const char* retry_listed = R"(
SELECT count(*) FILTER (WHERE outbox.retry_record(id::uuid)) FROM jsonb_array_elements_text($1::jsonb -> 'ids') id)";
// $1: {"ids": [...], "state": ...}. A record that was shown as snoozed may be leased by now.
constexpr const char* release_listed = R"(
SELECT count(*) FILTER (WHERE outbox.extend_lease(lease, '0'))
FROM unnest(ARRAY(SELECT lease FROM outbox.inbox
                  WHERE record_id = ANY (ARRAY(SELECT jsonb_array_elements_text($1::jsonb -> 'ids')::uuid))
                    AND state = $1::jsonb ->> 'state' AND lease IS NOT NULL)) lease)";
constexpr const char* resend_listed = R"(
SELECT count(outbox.resend_record(id::uuid)) FROM jsonb_array_elements_text($1::jsonb -> 'ids') id)";

// $1: {"ids": [...], "states": {id: state}, "reason": ...}, and "state" if they share one, which saves time. A record that has left the
// state in which it was shown may be at work again.
inline const std::string discard_listed =
    "SELECT count(outbox.discard_record(id, $1::jsonb ->> 'reason')) FROM unnest(ARRAY(SELECT record_id FROM (" +
    all_records + ") r WHERE (record_id IN (SELECT jsonb_array_elements_text($1::jsonb -> 'ids')::uuid)) IS TRUE" +
    R"( AND state = $1::jsonb -> 'states' ->> record_id::text ORDER BY subscription, partition, "offset")) id)";

// $1: {"name": ...}
constexpr const char* recover_subscription = R"(
SELECT count(outbox.recover_subscription($1::jsonb ->> 'name')))";

// ---- Missing answers. The id of one is that of its message, a space, and its consumer.

// Without "state" the list has the late and the failed ones, for which the log is not read. A short text, such as a numeric key,
// would be found in ids by chance.
inline const std::string answers_page = list(
    R"(SELECT message_id || ' ' || consumer AS id, topic, key_bytes, state, due_at, error_code, called_at, last_error, enqueued_at
       FROM outbox.missing_acks WHERE (state <> 'waiting' OR $1::jsonb ->> 'state' = 'waiting'))" +
        if_given("state", "state = @") + if_given("topic", "topic = @") + if_given("consumer", "consumer = @") +
        has_text("concat_ws(' ', topic, consumer, error_code, CASE WHEN length(@) >= 8 THEN message_id END)"),
    "enqueued_at, id",
    "SELECT id, topic, state, due_at, error_code, called_at, left(last_error, 10000) AS last_error, " + key_preview);

// $1: a message id. outbox.deliveries() has the answers that have come.
constexpr const char* endings = R"(
SELECT to_json(ARRAY(SELECT e FROM (
  SELECT consumer, state, error_code AS reason, due_at AS at, called_at, NULL AS waived_by
  FROM outbox.missing_acks WHERE message_id = $1::uuid AND state <> 'waiting'
  UNION ALL
  SELECT consumer, 'waived', reason, waived_at, NULL, waived_by FROM outbox.waived_acks WHERE message_id = $1::uuid) e ORDER BY consumer)))";

// $1: a message id.
constexpr const char* belated_acks = "SELECT coalesce(outbox._belated_acks($1::uuid), '{}')";

// $1: {"ids": [...], "reason": ...}
constexpr const char* waive = R"(
SELECT count(*) FILTER (WHERE outbox.waive_ack(left(id, 36)::uuid, substr(id, 38), $1::jsonb ->> 'reason'))
FROM jsonb_array_elements_text($1::jsonb -> 'ids') id)";

}  // namespace outbox::console::queries
