-- outbox.resend(), outbox.resend_all() and outbox.discard(): only current dead letters, as they are or corrected.
\set SHOW_CONTEXT never
CREATE EXTENSION outbox;
\pset null '(null)'
SELECT outbox.resend('01890000-0000-7000-8000-000000000000');
\echo :SQLSTATE
SELECT outbox.resend(NULL);
\echo :SQLSTATE
SELECT outbox.resend(message_id => '01890000-0000-7000-8000-000000000000', corrections => '{"topic": "other"}');
\echo :SQLSTATE
-- A pending message is no dead letter.
SELECT outbox.enqueue('orders', 'payload') AS id \gset
\set VERBOSITY sqlstate
SELECT outbox.resend(:'id');
\set VERBOSITY default
SELECT replace(:'LAST_ERROR_MESSAGE', :'id', '…') AS message;
SELECT count(*) FROM outbox.messages;
SELECT * FROM outbox.dead_letters;

-- As the worker would write it.
CREATE FUNCTION die(n integer, topic text DEFAULT 'orders', blocks boolean DEFAULT false, error_code integer DEFAULT 10) RETURNS void LANGUAGE sql AS $$
  INSERT INTO outbox._dead_letter (message_id, id, first_id, lane, topic, key, payload, headers, enqueued_at, reason, error_code, attempts,
                                   first_failed_at, last_failed_at, blocks)
  VALUES (format('01890000-0000-7000-8000-%s', lpad(n::text, 12, '0'))::uuid, n, n, 0, topic, 'k', 'the payload', '{"h": "v"}',
          '2026-01-01 00:00:00Z', 'refused', error_code, 1, '2026-01-02 00:00:00Z', timestamptz '2026-01-03 00:00:00Z' + n * interval '1 min', blocks)
$$;
SELECT die(1, blocks => true);
\set dead 01890000-0000-7000-8000-000000000001
SELECT topic, key, payload, attempts, resends, blocks_key, corrected, original_topic FROM outbox.dead_letters;
SELECT * FROM outbox.failures;

-- Corrections that make no sense change nothing.
SELECT outbox.resend(:'dead', '[]');
\echo :SQLSTATE
SELECT outbox.resend(:'dead', 'null');
SELECT outbox.resend(:'dead', '{"topci": "x"}');
\echo :SQLSTATE
SELECT outbox.resend(:'dead', '{"headers": {}}');
SELECT outbox.resend(:'dead', '{"topic": null}');
\echo :SQLSTATE
SELECT outbox.resend(:'dead', '{"topic": "a b"}');
\echo :SQLSTATE
SELECT outbox.resend(:'dead', '{"topic": "x", "payload": {"a": 1}}');
\echo :SQLSTATE
SELECT outbox.resend(:'dead', '{"key": 1}');
SELECT outbox.resend(:'dead', '{"key": ["k"]}');
SELECT outbox.resend(:'dead', '{"payload": "x", "payload_base64": "eA=="}');
\echo :SQLSTATE
SELECT outbox.resend(:'dead', '{"key": "x", "key_base64": null}');
SELECT outbox.resend(:'dead', '{"payload_base64": "e!A="}');
\echo :SQLSTATE
SELECT outbox.resend(:'dead', '{"key_base64": "eA="}');
\set VERBOSITY terse
SELECT outbox.resend(:'dead', jsonb_build_object('payload', repeat('x', 2000000)));
\echo :SQLSTATE
\set VERBOSITY default
SELECT count(*) AS messages, (SELECT count(*) FROM outbox.dead_letters) AS dead_letters FROM outbox.messages;

-- What is missing stays, null is NULL, the original is kept; also the first one after a second correction.
SELECT outbox.resend(:'dead', jsonb_build_object('topic', 'other', 'key', null, 'payload_base64', encode('\x00ff' || convert_to(repeat('y', 80), 'UTF8'), 'base64')));
SELECT topic, key, substr(payload_bytes, 1, 4) AS payload, headers, enqueued_at = '2026-01-01 00:00:00Z' AS old_time, state FROM outbox.get_message(:'dead');
SELECT topic, key, resends, outcome, settled_at > now() - interval '1 min' AS just_now, settled_by = session_user AS by_me, discard_reason,
       corrected, original_topic, original_key_bytes, convert_from(original_payload_bytes, 'UTF8') AS original FROM outbox.settled_dead_letters;
SELECT blocks FROM outbox._dead_letter;
SELECT outbox.resend(:'dead');
\echo :SQLSTATE
UPDATE outbox._dead_letter SET resent_at = NULL;
SELECT outbox.resend(:'dead', '{"payload": "corrected again", "key_base64": "AP8="}');
SELECT topic, key_bytes, payload, headers FROM outbox.get_message(:'dead');
SELECT resends, original_topic, original_key_bytes, convert_from(original_payload_bytes, 'UTF8') AS original FROM outbox.settled_dead_letters;
-- An empty object corrects nothing.
SELECT die(2);
SELECT outbox.resend('01890000-0000-7000-8000-000000000002', '{}');
SELECT topic, key, payload, headers FROM outbox.get_message('01890000-0000-7000-8000-000000000002');
SELECT corrected FROM outbox.settled_dead_letters WHERE message_id = '01890000-0000-7000-8000-000000000002';

-- Discarded for a reason, and dead for ever.
SELECT die(3, blocks => true);
\set dead 01890000-0000-7000-8000-000000000003
SELECT outbox.discard(NULL, 'no use');
\echo :SQLSTATE
SELECT outbox.discard(:'dead', NULL);
\echo :SQLSTATE
SELECT outbox.discard(:'dead', '');
\echo :SQLSTATE
SELECT outbox.discard('01890000-0000-7000-8000-00000000ffff', 'no use');
\echo :SQLSTATE
SELECT outbox.discard(:'dead', 'no use');
SELECT outcome, settled_by = session_user AS by_me, discard_reason, corrected FROM outbox.settled_dead_letters WHERE message_id = :'dead';
SELECT blocks FROM outbox._dead_letter WHERE message_id = :'dead';
SELECT outbox.discard(:'dead', 'again');
\echo :SQLSTATE
SELECT outbox.resend(:'dead');
\echo :SQLSTATE
SELECT * FROM outbox.dead_letters;

-- Headers that a copy or an earlier resend has given it are no reason to refuse corrections.
SELECT die(5);
UPDATE outbox._dead_letter SET headers = '{"outbox-dead-letter-id": "x", "outbox-resent": "1", "h": "v"}' WHERE message_id = '01890000-0000-7000-8000-000000000005';
SELECT outbox.resend('01890000-0000-7000-8000-000000000005', '{"payload": "better"}');
SELECT outbox.resend_all('ord*');
\echo :SQLSTATE

-- What is settled can be deleted when its message is not in the log any more.
SELECT resent_at IS NOT NULL AS resent FROM outbox._dead_letter WHERE message_id = '01890000-0000-7000-8000-000000000001';
DELETE FROM outbox.settled_dead_letters WHERE message_id = '01890000-0000-7000-8000-000000000001';
\echo :SQLSTATE
DELETE FROM outbox.settled_dead_letters WHERE outcome = 'discarded';
SELECT count(*) FROM outbox._dead_letter WHERE message_id = :'dead';
SELECT die(4);
DELETE FROM outbox._dead_letter WHERE message_id = '01890000-0000-7000-8000-000000000004';
\echo :SQLSTATE
SELECT outbox.discard('01890000-0000-7000-8000-000000000004', 'no use');

-- All that fit, in order.
SELECT outbox.resend_all(), outbox.resend_all(max_messages => 0);
SELECT count(*) FROM (SELECT die(n, CASE n % 2 WHEN 0 THEN 'even' ELSE 'odd' END, error_code => n % 3) FROM generate_series(1000, 101, -1) n) d;
SELECT outbox.resend_all(topic => 'unknown');
SELECT outbox.resend_all('even', failed_since => timestamptz '2026-01-03 00:00:00Z' + 201 * interval '1 min', failed_until => timestamptz '2026-01-03 00:00:00Z' + 204 * interval '1 min');
SELECT outbox.resend_all('odd', error_code => 1, max_messages => 7);
SELECT outbox.resend_all(max_messages => -1);
\echo :SQLSTATE
BEGIN;
SELECT outbox.resend_all();
ROLLBACK;
SELECT outbox.resend_all(NULL, NULL, NULL, NULL, NULL);
SELECT count(*), count(DISTINCT message_id) FROM outbox.messages WHERE topic IN ('even', 'odd');
SELECT topic, array_agg(message_id ORDER BY id) = array_agg(message_id ORDER BY message_id) AS in_order
FROM outbox._located_message WHERE topic = 'even' AND message_id NOT IN ('01890000-0000-7000-8000-000000000202') GROUP BY topic;
BEGIN READ ONLY;
SELECT outbox.resend_all();
\echo :SQLSTATE
ROLLBACK;

SET outbox.allow_data_loss = on;
DROP EXTENSION outbox;
DROP FUNCTION die;
