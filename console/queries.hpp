// The SQL behind the page. Each statement returns the JSON of an answer, and a change takes the JSON of its request, so the
// console neither writes nor parses JSON. Keys and payloads travel as base64, whatever the encoding of the database.
#pragma once

#include <string>

#include "list_queries.hpp"
#include "managed_queries.hpp"
#include "table_queries.hpp"

namespace outbox::console::queries {

// All that a member of pg_monitor may read. A $1 that is not empty asks for long lists, which the page divides into pages.
// Failures and alerts are both a view and a metric. Each is read once, since it scans all dead letters.
constexpr const char* overview = R"(
WITH alert AS MATERIALIZED (TABLE outbox.alerts),
metric AS MATERIALIZED (
  SELECT name, labels, value FROM outbox.metrics WHERE name <> 'outbox_alerts'
  UNION ALL
  SELECT 'outbox_alerts', '{}', count(*) FROM alert WHERE ended_at IS NULL),
failure AS (
  SELECT labels ->> 'topic' AS topic, sum(value) FILTER (WHERE name = 'outbox_parked_messages')::bigint AS parked,
         sum(value) FILTER (WHERE name = 'outbox_dead_letters')::bigint AS dead
  FROM metric WHERE name IN ('outbox_parked_messages', 'outbox_dead_letters') GROUP BY 1)
SELECT json_build_object(
  'database', current_database(), 'role', current_user, 'time', extract(epoch FROM clock_timestamp()),
  'operator', has_table_privilege('outbox.dead_letters', 'SELECT') AND has_table_privilege('outbox.topics', 'SELECT')
              AND has_function_privilege('outbox._rule(text)', 'EXECUTE'),
  'workers', ARRAY(SELECT w FROM outbox.workers w),
  'lanes', ARRAY(SELECT l FROM (SELECT *, extract(epoch FROM oldest_pending_age) AS age FROM outbox.lanes) l ORDER BY l.lane),
  'failures', ARRAY(SELECT f FROM failure f ORDER BY f.parked + f.dead DESC, f.topic LIMIT CASE $1 WHEN '' THEN 100 ELSE 5000 END),
  'alerts', ARRAY(SELECT a FROM alert a ORDER BY a.ended_at DESC NULLS FIRST, a.since DESC, a.id
                  LIMIT CASE $1 WHEN '' THEN 50 ELSE 500 END),
  'sources', ARRAY(SELECT s FROM (SELECT *, extract(epoch FROM lag) AS age FROM outbox.sources) s ORDER BY s.name),
  'series', ARRAY(SELECT m FROM metric m WHERE m.labels ?| '{topic,subscription}' AND m.name NOT IN ('outbox_parked_messages', 'outbox_dead_letters')),
  'metrics', ARRAY(SELECT m FROM (SELECT name, labels ->> 'le' AS le, sum(value) AS value FROM metric GROUP BY 1, 2) m)))";

// For the databases that the page does not show.
constexpr const char* open_alerts = R"(
SELECT to_json(ARRAY(SELECT a FROM (SELECT code, subject FROM outbox.alerts WHERE ended_at IS NULL ORDER BY since DESC) a)))";

constexpr const char* topics = R"(
SELECT to_json(ARRAY(SELECT t FROM (
  SELECT topics.*, coalesce(letters, 0) AS withdrawn FROM outbox.topics
  LEFT JOIN (SELECT topic COLLATE "default", count(*) AS letters FROM outbox.dead_letters WHERE error_code = -1000 GROUP BY 1) AS counted
    USING (topic)) t
  ORDER BY t.parked + t.dead DESC, t.topic LIMIT 5000)))";

// The counters begin anew with the server, so the log has topics that they lack.
constexpr const char* logged_topics = R"(
SELECT to_json(ARRAY(SELECT topic FROM outbox._logged_topics() ORDER BY topic LIMIT 5000)))";

// Counting reads the pending messages, so the page asks only while there are some.
constexpr const char* backlog = R"(
SELECT to_json(ARRAY(SELECT b FROM outbox._topic_backlog() b ORDER BY b.pending DESC, b.topic LIMIT 256)))";

// $1: a topic.
constexpr const char* latest = R"(
SELECT to_json(ARRAY(SELECT m FROM (
  SELECT message_id, state, enqueued_at, left(headers::text, 300) AS headers, payload_removed,
         length(key_bytes) AS key_size, encode(substr(key_bytes, 1, 96), 'base64') AS key,
         length(payload_bytes) AS payload_size, encode(substr(payload_bytes, 1, 300), 'base64') AS payload,
         left(outbox._try_decode(key_bytes)::text, 96) AS key_json, left(outbox._try_decode(payload_bytes)::text, 300) AS payload_json
  FROM outbox._latest_messages($1)) m)))";

// $1: a topic. An hour of most topics can be read within the time limit of a statement.
constexpr const char* verify = R"(
SELECT to_json(v) FROM outbox.verify($1, now() - interval '1 hour') v)";

// $1: a message id. Replayed copies share it; this is the copy that outbox.resend() takes. Of a key or payload beyond 2 MiB
// the page gets the first 4 KiB.
constexpr const char* dead_letter = R"(
SELECT to_json(d) FROM (
  SELECT message_id, topic, reason, error_code, attempts, resends, blocks_key, enqueued_at, last_failed_at,
         left(headers::text, 10000) AS headers, key_size, payload_size,
         left(outbox._try_decode(key_bytes)::text, 10000) AS key_json, left(outbox._try_decode(payload_bytes)::text, 100000) AS payload_json,
         encode(substr(key_bytes, 1, CASE WHEN key_size > 2097152 THEN 4096 ELSE key_size END), 'base64') AS key,
         encode(substr(payload_bytes, 1, CASE WHEN payload_size > 2097152 THEN 4096 ELSE payload_size END), 'base64') AS payload
  FROM outbox.dead_letters l, length(key_bytes) key_size, length(payload_bytes) payload_size
  WHERE message_id = $1::uuid
  ORDER BY l.headers ->> 'outbox-replayed' NULLS FIRST LIMIT 1) d)";

// $1: a message id. The state alone does not tell a dead letter from a discarded message.
constexpr const char* explain = R"(
SELECT to_json(e) FROM (
  SELECT *, EXISTS (SELECT FROM outbox.dead_letters WHERE message_id = $1::uuid) AS unsettled FROM outbox.explain($1::uuid)) e)";

// $1: a message id. A dead letter outlives its segment, and is then missing from the log.
inline const std::string message = R"(
SELECT to_json(m) FROM (
  SELECT )" + message_columns + R"(, (SELECT published_at FROM outbox.explain($1::uuid)), payload_removed,
         ARRAY(SELECT d FROM (SELECT consumer, state, watched, expected, due_at, acked_at, left(result::text, 1000) AS result
                              FROM outbox.deliveries($1::uuid)) d ORDER BY d.acked_at, d.consumer) AS deliveries
  FROM (SELECT topic, enqueued_at, headers, key_bytes, payload_bytes, payload_removed FROM outbox.get_message($1::uuid)
        UNION ALL
        SELECT topic, enqueued_at, headers, key_bytes, payload_bytes, false FROM outbox.dead_letters WHERE message_id = $1::uuid
        LIMIT 1) found) m)";

inline const std::string consumers = R"(
SELECT json_build_object(
  'groups', ARRAY(SELECT g FROM (
    SELECT topic, "group", sum(lag) AS lag, max(last_error) AS last_error,
           json_agg(json_build_object('partition', partition, 'offset', committed_offset, 'lag', lag) ORDER BY partition) AS partitions
    FROM outbox.consumer_groups GROUP BY 1, 2 ORDER BY 1, 2) g),)" +
                                     consumer_fields + ")";

// A dead letter outlives its segment, and is then missing from outbox.messages.
inline const std::string search = search_in("outbox.messages", "outbox.dead_letters");

// $1: {"paused": ...}
constexpr const char* pause = R"(
SELECT count(CASE WHEN paused THEN outbox.pause() ELSE outbox.resume() END)
FROM jsonb_to_record($1::jsonb) AS (paused boolean) WHERE paused IS NOT NULL)";

// $1: {"topic": ..., "paused": ...}, with a name or a prefix.
constexpr const char* pause_topic = R"(
SELECT count(CASE WHEN paused THEN outbox.pause_topic(topic) ELSE outbox.resume_topic(topic) END)
FROM jsonb_to_record($1::jsonb) AS (topic text, paused boolean) WHERE paused IS NOT NULL)";

// $1: {"ids": [...], "reason": ...}. An earlier request must have committed the pause. The answer leaves out published messages.
constexpr const char* withdraw = R"(
SELECT count(*) FILTER (WHERE outbox.withdraw(id::uuid, $1::jsonb ->> 'reason'))
FROM jsonb_array_elements_text(coalesce($1::jsonb -> 'ids', 'null')) id)";

// $1: {"name": ..., "paused": ...}
constexpr const char* pause_subscription = R"(
SELECT count(CASE WHEN paused THEN outbox.pause_subscription(name) ELSE outbox.resume_subscription(name) END)
FROM jsonb_to_record($1::jsonb) AS (name text, paused boolean) WHERE paused IS NOT NULL)";

// $1: {"topic": ...}. One message of each lane is enough to move the attempt of them all.
constexpr const char* try_now = R"(
WITH moved AS (
  UPDATE outbox.parked_messages SET next_attempt_at = now()
  WHERE topic = $1::jsonb ->> 'topic' AND message_id = ANY (ARRAY(
    SELECT DISTINCT ON (lane) message_id FROM outbox.parked_messages WHERE topic = $1::jsonb ->> 'topic' AND next_attempt_at IS NOT NULL))
  RETURNING 1)
SELECT count(*) FROM moved)";

// Each kind of work has its own connection, so that a slow search delays neither the page nor a change. Verifying and repairing
// a table can take hours, and a repair commits as it goes. Redirecting a whole topic is one transaction, and can take minutes.
enum class Work { page, search, changes, redirects, repairs };

// A page or a search is a GET, and the URL's `parameter`, unless it is nullptr, is $1. Any other route is a POST whose body is $1.
struct Route {
  const char* path;
  Work work;
  const char* sql;
  const char* parameter;
};

inline const Route routes[] = {
    {"/api/overview", Work::page, overview, "long"},
    {"/api/topics", Work::page, topics, nullptr},
    {"/api/dead-letter", Work::page, dead_letter, "id"},
    {"/api/reasons", Work::page, reasons.c_str(), nullptr},
    {"/api/backlog", Work::page, backlog, nullptr},
    {"/api/consumers", Work::page, consumers.c_str(), nullptr},
    {"/api/setup", Work::page, setup, nullptr},
    {"/api/dead-letter-page", Work::page, dead_letter_page.c_str(), "page"},
    {"/api/captures", Work::page, captures, "tables"},
    {"/api/topic-warnings", Work::page, topic_warnings, nullptr},
    {"/api/source-captures", Work::page, source_captures, nullptr},
    {"/api/followed", Work::page, followed, nullptr},
    {"/api/open-alerts", Work::page, open_alerts, nullptr},
    {"/api/mirrors", Work::page, mirrors, nullptr},
    {"/api/managed-overview", Work::page, managed_overview.c_str(), nullptr},
    {"/api/rest-at-sources", Work::page, rest_at_sources, "topic"},
    {"/api/topic", Work::page, topic, "topic"},
    {"/api/first-consumers", Work::search, consumers.c_str(), nullptr},
    {"/api/records-page", Work::search, records_page.c_str(), "page"},
    {"/api/record-groups", Work::page, groups_of_records.c_str(), "of"},
    {"/api/resent-records", Work::search, resent_records, "since"},
    {"/api/waiting-page", Work::search, waiting_page.c_str(), "page"},
    {"/api/answers-page", Work::search, answers_page.c_str(), "page"},
    {"/api/stuck-messages", Work::search, stuck_messages.c_str(), "of"},
    {"/api/letter-of-message", Work::search, letter_of_message.c_str(), "id"},
    {"/api/records-of-message", Work::search, records_of_message, "id"},
    {"/api/endings", Work::search, endings, "id"},
    {"/api/logged-topics", Work::search, logged_topics, nullptr},
    {"/api/partitions", Work::search, partitions, "topic"},
    {"/api/records", Work::search, records, "topic"},
    {"/api/latest", Work::search, latest, "topic"},
    {"/api/verify", Work::search, verify, "topic"},
    {"/api/message", Work::search, message.c_str(), "id"},
    {"/api/explain", Work::search, explain, "id"},
    {"/api/search", Work::search, search.c_str(), "key"},
    {"/api/belated-acks", Work::search, belated_acks, "id"},
    {"/api/managed-explain", Work::search, managed_explain, "id"},
    {"/api/managed-message", Work::search, managed_message.c_str(), "id"},
    {"/api/managed-search", Work::search, managed_search.c_str(), "key"},
    {"/api/resend", Work::changes, resend.c_str(), nullptr},
    {"/api/correct", Work::changes, resend.c_str(), nullptr},
    {"/api/discard", Work::changes, discard.c_str(), nullptr},
    {"/api/pause", Work::changes, pause, nullptr},
    {"/api/pause-topic", Work::changes, pause_topic, nullptr},
    {"/api/withdraw", Work::changes, withdraw, nullptr},
    {"/api/pause-subscription", Work::changes, pause_subscription, nullptr},
    {"/api/retry-listed-records", Work::changes, retry_listed, nullptr},
    {"/api/release-listed-records", Work::changes, release_listed, nullptr},
    {"/api/resend-listed-records", Work::changes, resend_listed, nullptr},
    {"/api/discard-listed-records", Work::changes, discard_listed.c_str(), nullptr},
    {"/api/recover-subscription", Work::changes, recover_subscription, nullptr},
    {"/api/withdraw-messages", Work::changes, withdraw_messages, nullptr},
    {"/api/discard-listed-withdrawn", Work::changes, discard_listed_withdrawn, nullptr},
    {"/api/resend-listed-letters", Work::changes, resend_listed_letters.c_str(), nullptr},
    {"/api/discard-listed-letters", Work::changes, discard_listed_letters.c_str(), nullptr},
    {"/api/waive", Work::changes, waive, nullptr},
    {"/api/try-now", Work::changes, try_now, nullptr},
    // It waits for the redirect, which holds the pause, even after its page was left.
    {"/api/resume-after-give-up", Work::redirects, pause_topic, nullptr},
    {"/api/give-up", Work::redirects, give_up.c_str(), nullptr},
    {"/api/verify-table", Work::repairs, verify_table.c_str(), nullptr},
    {"/api/verify-mirror", Work::repairs, verify_mirror.c_str(), nullptr},
    {"/api/verify-source-table", Work::repairs, verify_source_table.c_str(), nullptr},
    {"/api/repair", Work::repairs, repair.c_str(), nullptr},
    {"/api/repair-mirror", Work::repairs, repair_mirror.c_str(), nullptr},
    {"/api/repair-source-table", Work::repairs, repair_source_table.c_str(), nullptr},
};

}  // namespace outbox::console::queries
