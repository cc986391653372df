-- Scheduled messages that are not due: where they show, outbox.cancel() and outbox.reschedule().
\set SHOW_CONTEXT never
\pset null '(null)'
SET timezone = 'UTC';
SET datestyle = 'ISO';
CREATE EXTENSION outbox;
SELECT outbox.enqueue('reminders', 'pay', 42, '{"h": "v"}', '2200-01-01', 'order 42') AS id \gset
SELECT topic, key, payload, headers, publish_at, dedup_key FROM outbox.scheduled_messages WHERE message_id = :'id';
SELECT topic, key, payload, lane, state, kafka_offset, m::text = outbox.get_message(:'id')::text AS found FROM outbox.messages m;
SELECT state, replace(explanation, :'id', 'ID') AS explanation, topic, next_attempt_at FROM outbox.explain(:'id');
SELECT outbox.wait_published(:'id', '10 ms'), outbox.drain('2 min');
DROP EXTENSION outbox;

SELECT outbox.reschedule(:'id', 'infinity'), outbox.reschedule(gen_random_uuid(), now()) AS unknown;
BEGIN;
SELECT outbox.cancel(:'id');
ROLLBACK;
SELECT publish_at, outbox.enqueue('reminders', 'again', dedup_key => 'order 42') = :'id' AS same FROM outbox.scheduled_messages;

-- Cancelling frees the dedup_key. A message without publish_at cannot be cancelled.
SELECT outbox.cancel(:'id'), outbox.cancel(:'id') AS again, outbox.reschedule(:'id', now());
SELECT state FROM outbox.explain(:'id');
SELECT outbox.cancel(outbox.enqueue('reminders', 'anew', dedup_key => 'order 42'));
SELECT payload, state FROM outbox.messages;

-- With keep_dedup_key a repeated request does not bring the message back.
SELECT outbox.enqueue('reminders', 'pay', publish_at => '2200-01-01', dedup_key => 'order 43') AS id \gset
SELECT outbox.cancel(:'id', keep_dedup_key => true);
SELECT outbox.enqueue('reminders', 'pay', publish_at => '2200-01-01', dedup_key => 'order 43') = :'id' AS same;
SELECT count(*) FROM outbox.scheduled_messages;

-- A key that another message has got since its retention was over stays that one's.
SELECT outbox.enqueue('reminders', 'old', publish_at => '2200-01-01', dedup_key => 'k') AS id \gset
UPDATE outbox._seen SET seen_at = now() - interval '2 days';
SELECT outbox.enqueue('reminders', 'new', publish_at => '2200-01-01', dedup_key => 'k') AS new \gset
SELECT outbox.cancel(:'id'), outbox.enqueue('reminders', 'x', dedup_key => 'k') = :'new' AS same;

SELECT outbox.cancel(NULL);
\echo :SQLSTATE
SELECT outbox.reschedule(:'new', NULL);
\echo :SQLSTATE
BEGIN READ ONLY;
SELECT outbox.cancel(:'new');
ROLLBACK;
\set VERBOSITY sqlstate
SELECT outbox.enqueue('no topic', 'x', publish_at => '2200-01-01');
SELECT outbox.wait_published(outbox.enqueue('reminders', 'not committed', publish_at => now()));
UPDATE outbox.scheduled_messages SET publish_at = now();
TRUNCATE outbox._scheduled;

SET outbox.allow_data_loss = on;
SELECT outbox.reset_for_tests();
SELECT count(*) FROM outbox.messages;
DROP EXTENSION outbox;
