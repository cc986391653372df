-- What the views show is changed by functions. Rows are made by hand.
\set SHOW_CONTEXT never
CREATE EXTENSION outbox;
CREATE FUNCTION refusal(statement text, OUT state text, OUT message text, OUT detail text, OUT hint text) LANGUAGE plpgsql AS $$
BEGIN
  EXECUTE statement;
  state := '00000';
EXCEPTION WHEN OTHERS THEN
  GET STACKED DIAGNOSTICS state = RETURNED_SQLSTATE, message = MESSAGE_TEXT, detail = PG_EXCEPTION_DETAIL, hint = PG_EXCEPTION_HINT;
  message := regexp_replace(message, '[0-9a-f]{8}-[0-9a-f-]{27}', '<id>');
  hint := regexp_replace(hint, '[0-9a-f]{8}-[0-9a-f-]{27}', '<id>', 'g');
END $$;
SELECT outbox.enqueue('held', 'waits') IS NOT NULL AS ok;
INSERT INTO outbox._parked
SELECT m.id, 1, 0, 0, m.topic, m.key, 0, m.segment, m.lane, m.xid, m.message_id, m.enqueued_at, now() FROM outbox._message m;
INSERT INTO outbox._held_topic VALUES (0, 'held', 1, '2026-01-03 00:10:00Z', 3, 'topic "held" is unknown', now(), now());
INSERT INTO outbox._dead_letter (message_id, id, first_id, lane, topic, payload, enqueued_at, reason, error_code, attempts, first_failed_at, last_failed_at, resent_at)
SELECT format('01890000-0000-7000-8000-00000000000%s', n)::uuid, n, n, 0, 'o''dd', 'p', now(), 'too large', 10, 1, now(), now(),
       CASE n WHEN 2 THEN now() END FROM generate_series(1, 2) n;

SELECT outbox.set_topic('hel*', attempts => 5);

\x
SELECT statement, r.* FROM unnest(ARRAY[
  $$UPDATE outbox.parked_messages SET attempts = 0$$, $$UPDATE outbox.parked_messages SET next_attempt_at = NULL$$,
  $$INSERT INTO outbox.dead_letters (topic) VALUES ('x')$$, $$UPDATE outbox.dead_letters SET payload = 'other'$$, $$DELETE FROM outbox.dead_letters$$,
  $$INSERT INTO outbox.settled_dead_letters (topic) VALUES ('x')$$, $$UPDATE outbox.settled_dead_letters SET payload = 'other'$$,
  $$DELETE FROM outbox.settled_dead_letters$$]) statement,
  refusal(statement) r;
\x
-- The others are refused with the same SQLSTATE.
SELECT statement, r.state FROM unnest(ARRAY[
  $$UPDATE outbox.messages SET payload = 'other'$$, $$DELETE FROM outbox.messages$$,
  $$INSERT INTO outbox.parked_messages (topic) VALUES ('x')$$, $$DELETE FROM outbox.parked_messages$$,
  $$INSERT INTO outbox.topics (topic) VALUES ('x')$$, $$UPDATE outbox.topics SET attempts = 1$$, $$DELETE FROM outbox.topics$$,
  $$INSERT INTO outbox.lanes (lane) VALUES (7)$$, $$UPDATE outbox.lanes SET published = 0$$, $$DELETE FROM outbox.lanes$$,
  $$INSERT INTO outbox.workers (worker) VALUES (7)$$, $$UPDATE outbox.workers SET state = 'paused'$$, $$DELETE FROM outbox.workers$$,
  $$INSERT INTO outbox.segments (segment) VALUES (7)$$, $$UPDATE outbox.segments SET state = 'drained'$$, $$DELETE FROM outbox.segments$$]) statement,
  refusal(statement) r;
-- Where the triggers of views do not fire a message is not lost without a word.
SET session_replication_role = replica;
SELECT * FROM refusal('INSERT INTO outbox.messages (topic, payload) VALUES (''t'', ''x'')');
SELECT outbox.enqueue('t', 'x') IS NOT NULL AS enqueued;
RESET session_replication_role;
-- This one is possible.
UPDATE outbox.parked_messages SET next_attempt_at = '2026-01-03 00:00:00Z' WHERE topic = 'held';
SELECT next_attempt_at = '2026-01-03 00:00:00Z' AS changed FROM outbox._held_topic;
-- A view that PostgreSQL could update has a trigger for each of the three.
SELECT c.relname, string_agg(DISTINCT t.tgname, ', ' ORDER BY t.tgname) AS triggers,
       pg_relation_is_updatable(c.oid, false) = 0 OR bit_or(t.tgtype::integer & 28) = 28 AS guarded
FROM pg_class c LEFT JOIN pg_trigger t ON t.tgrelid = c.oid
WHERE c.relnamespace = 'outbox'::regnamespace AND c.relkind = 'v' AND c.relname NOT LIKE '\_%'
GROUP BY c.oid, c.relname ORDER BY c.relname;

SET outbox.allow_data_loss = on;
DROP EXTENSION outbox;
DROP FUNCTION refusal;
