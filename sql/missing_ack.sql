-- Failures, waivers and watched groups within one transaction, which no process of outbox sees.
CREATE EXTENSION outbox;
\set SHOW_CONTEXT never
\set ON_ERROR_ROLLBACK on
\pset format unaligned
\pset tuples_only on
BEGIN;
CREATE ROLE regress_outbox_owner;
CREATE ROLE regress_outbox_app;
SELECT outbox.grant_operator('regress_outbox_owner'), outbox.grant_producer('regress_outbox_app');
GRANT CREATE ON SCHEMA public TO regress_outbox_owner;

-- The owner of the tables registers, and the application is no operator.
SET ROLE regress_outbox_owner;
CREATE TABLE seen (key text, payload jsonb, headers jsonb, late boolean);
CREATE FUNCTION answered(late boolean, headers jsonb, payload jsonb, key text, result jsonb) RETURNS void
LANGUAGE plpgsql AS $$
BEGIN
  IF result = '1' THEN
    RAISE 'not for %', payload;
  ELSIF result = '2' THEN
    PERFORM key::integer;
  END IF;
  INSERT INTO seen VALUES (key, payload, headers, late);
END $$;
CREATE FUNCTION misleading(message_id uuid, key text, payload jsonb) RETURNS void LANGUAGE sql AS '';
SELECT outbox.on_ack('orders', 'misleading'), outbox.on_ack('orders', 'answered');
SELECT outbox.on_missing_ack('orders', 'answered');

-- Other headers replace the first ones with a notice. One object of an array must match.
SELECT outbox.expect_ack('orders', 'pay', '1 h', '{"type": "a"}');
SELECT outbox.expect_ack('orders', 'pay', '1 h', '{"type": "b"}');
SELECT outbox.expect_ack('orders', 'pay', '1 h', '[{"type": "a"}, {"type": "b"}]');
SELECT outbox.expect_ack('orders', 'pay', '1 h', '[]');
SELECT outbox.expect_ack('orders', 'pay', '1 h', '[null]');
SET ROLE regress_outbox_app;
SELECT outbox.enqueue('orders', '"secret"', 'key a', '{"type": "a"}') AS a,
       outbox.enqueue('orders', NULL, 'key b', '{"type": "b"}') AS b, outbox.enqueue('orders', '3') AS other \gset

-- A failure counts once, and only where an answer is expected.
SELECT outbox.nack(:'a', 'pay', 'down'), outbox.nack(:'a', 'pay'), outbox.nack(:'a', 'mail'),
       outbox.nack(:'other', 'pay'), outbox.nack(gen_random_uuid(), 'pay');
SELECT outbox.nack(NULL, 'pay');
SELECT outbox.nack(:'b', 'pay', repeat('x', 256));

-- A producer learns nothing of the message.
SELECT outbox.ack(:'a', 'pay', '1');
SELECT outbox.ack(:'a', 'pay', '2');
TABLE outbox.missing_acks;
SELECT outbox.waive_ack(:'a', 'pay', 'mine');

-- A waiver is no acknowledgement. The real one still counts, and is late also after the waiver was deleted.
SET ROLE regress_outbox_owner;
SELECT key, consumer, state, due_at, error_code FROM outbox.missing_acks ORDER BY key;
SELECT outbox.waive_ack(:'a', 'pay', ' ');
SELECT outbox.waive_acks('orders', 'pya', 'refunded');
SELECT outbox.waive_acks('orders', 'pay', 'refunded', until => '2000-01-01');
SELECT outbox.waive_acks('orders', 'pay', 'refunded');
SELECT state, outbox.waive_ack(:'a', 'pay', 'again') FROM outbox.deliveries(:'a');
DELETE FROM outbox.waived_acks WHERE key = 'key b';
SELECT count(*) FROM outbox.missing_acks;
SELECT outbox.ack(:'a', 'pay'), outbox.ack(:'b', 'pay'), outbox.ack(:'other', 'pay'), outbox.nack(:'b', 'pay');
TABLE seen;
SELECT key, reason, waived_by = session_user, acked_at IS NOT NULL FROM outbox.waived_acks;

-- Answers are enqueued, so they need a producer.
SELECT outbox.subscribe_inbox('s', 'orders'), outbox.set_ack_topic('acks');
SELECT outbox.set_subscription('s', ack_topic => 'acks');
SELECT outbox.set_subscription('outbox.acks', ack_topic => 'acks');
RESET ROLE;

SELECT outbox.watch_group('orders', 'mail');
CREATE FUNCTION told(committed integer, first_offset integer, end_offset integer) RETURNS text LANGUAGE sql AS $$
  SELECT outbox._note_group(version, jsonb_build_array(ROW(0, $2, $3, NULL, $1)::outbox._answer), '')
  FROM outbox._watched_group;
  SELECT concat_ws(': ', committed, error) FROM outbox._watched_group;
$$;
-- A group has lost what Kafka has deleted.
SELECT told(10, 100, 100);
SELECT split_part(text, '; ', 2) FROM outbox._consumer_problems WHERE code = 'group_stalled';
-- A commit beyond the end delivers nothing, also when the topic has grown past it.
SELECT told(5000, 0, 100);
UPDATE outbox._watched_group SET error_since = now() - interval '1 min';
SELECT told(5000, 0, 6000);
SELECT told(50, 0, 6000);
-- One old end of a broker changes nothing.
SELECT told(50, 0, 40) IS NOT NULL, told(50, 0, 6000);
ROLLBACK;
DROP EXTENSION outbox;
