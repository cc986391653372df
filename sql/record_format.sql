-- outbox.set_record_format(), and the headers outbox-partition and outbox-timestamp.
\set SHOW_CONTEXT never
CREATE EXTENSION outbox;
CREATE FUNCTION refusal(statement text, OUT state text, OUT message text, OUT detail text, OUT hint text) LANGUAGE plpgsql AS $$
BEGIN
  EXECUTE statement;
EXCEPTION WHEN OTHERS THEN
  GET STACKED DIAGNOSTICS state = RETURNED_SQLSTATE, message = MESSAGE_TEXT, detail = PG_EXCEPTION_DETAIL, hint = PG_EXCEPTION_HINT;
END $$;
CREATE FUNCTION stored(topic text, given jsonb DEFAULT NULL) RETURNS jsonb LANGUAGE plpgsql AS $$
DECLARE
  id uuid := outbox.enqueue(topic, 'x', 'k', given);
BEGIN
  RETURN (SELECT headers FROM outbox.get_message(id));
END $$;

-- What is refused, and why.
\x
SELECT r.* FROM unnest(ARRAY[
  $$NULL$$, $$'or*ders'$$, $$'orders', 'murmur2'$$, $$'orders', id_header => 'ce_id '$$, $$'orders', id_header => 'outbox-source'$$,
  $$'orders', headers => '[]'$$, $$'orders', headers => '{"id": 1}'$$, $$'orders', headers => '{"a": {}}'$$,
  $$'orders', headers => '{"outbox-partition": 1}'$$, $$'orders', headers => jsonb_build_object('a', repeat('x', 4088))$$,
  $$'orders', id_header => 'op'$$,
  $$'orders', id_header => 'ce_id', headers => '{"ce_id": 1}'$$]) arguments,
  refusal(format('SELECT outbox.set_record_format(%s)', arguments)) r;
SELECT * FROM refusal($$SELECT outbox.reset_record_format('orders')$$);
\x
SELECT count(*) FROM outbox.topics;

-- Each value is inherited by itself, and what is omitted is kept. Only a change that consumers notice warns.
SELECT outbox.set_topic('shop.*', attempts => 3);
SELECT outbox.set_record_format('shop*', 'FNV1A_random', headers => '{"__TypeId__": "event", "ce_id": "constant"}');
SELECT outbox.set_record_format('shop.*', 'fnv1a_random');
SELECT outbox.set_record_format('shop.o*', headers => '{"__TypeId__": "order"}');
SELECT outbox.set_record_format('shop.o*', id_header => 'ce_id');
SET client_min_messages = error;
SELECT outbox.set_record_format('shop.old', 'murmur2_random', 'id', '{}'), outbox.set_record_format('shop_', 'consistent_random'),
       outbox.set_record_format('shop.orders', headers => '{"n": [1, 2]}');
RESET client_min_messages;
SELECT topic, attempts, partitioner, id_header, headers FROM outbox.topics ORDER BY topic COLLATE "C";
SELECT topic, stored(topic) FROM unnest('{other, shop_, shopx, shop.offers, shop.old, shop.orders}'::text[]) topic;

-- The message's own headers win, and those of its transaction.
BEGIN;
SET LOCAL outbox.headers = '{"__TypeId__": "of the transaction"}';
SELECT stored('shop.offers', '{"ce_id": "own"}');
COMMIT;
-- A constant header of a prefix does not take the place of the id.
SELECT outbox.set_record_format('a.b', id_header => 'ce_id'), outbox.set_record_format('a.*', headers => '{"ce_id": 1, "z": 1}');
SELECT stored('a.b');
SELECT outbox.reset_record_format('shop.o*');
SELECT stored('shop.offers');
-- Constant headers count for the size.
SELECT outbox.set_topic('shop.orders', max_message_bytes => 21);
SELECT stored('shop.orders');

-- The topic of a captured table keeps its partitioner.
CREATE TABLE t (id int PRIMARY KEY);
SELECT FROM outbox.capture('t', 'tables.t');
SELECT outbox.set_record_format('tables.*', 'fnv1a_random');
SELECT outbox.set_record_format('tables.t', partitioner => 'murmur2_random'), outbox.set_record_format('tables.*', 'fnv1a_random');
DROP TABLE t;

-- All these are one time, whatever the session's settings are.
SET timezone = 'Asia/Tokyo';
SET datestyle = 'German';
SELECT given, stored('t', jsonb_build_object('outbox-timestamp', given)) ->> 'outbox-timestamp' AS milliseconds
FROM unnest(ARRAY[
  '1769936400000', ' 1769936400000.9 ', '2026-02-01T09:00:00Z', '2026-02-01T09:00:00.000123456Z', '20260201T090000Z',
  '2026-02-01 10:00+01', '2026-02-01T04:00:00-05:00', '2026-02-01 10:00 Europe/Berlin', '2026-02-01 09:00:00 UTC',
  '2026-02-01 10:00:00 UTC+1', 'Sun, 01 Feb 2026 09:00:00 GMT', 'Sun Feb 01 10:00:00 CET 2026', 'Sun Feb 01 10:00:00 GMT+01:00 2026',
  '2026-02-01T10:00+01:00[Europe/Berlin]', '2026-02-01T09:00Z[UTC]', '2026-02-01 17:00:00 +0800 CST m=+0.5',
  '2026-02-01 12:00:00 +0300 +03', 'Sun Feb 01 2026 10:00:00 GMT+0100 (Central European Standard Time)']) given;
SELECT stored('t', jsonb_build_object('outbox-timestamp', '2026-02-01 09:00Z'::timestamptz, 'outbox-partition', '3', 'a', 1));
SELECT stored('t', '{"outbox-timestamp": null, "outbox-partition": null}'), stored('t', '{"outbox-timestamp": 1, "outbox-partition": 0.0}');
SELECT current_setting('timezone') AS timezone, current_setting('datestyle') AS datestyle;
RESET timezone;
RESET datestyle;

SELECT given, r.state, r.detail
FROM unnest(ARRAY['"2026-02-01 10:00"', '"2026-02-01"', '"01/02/2026 10:00+01"', '"2026-02-01 17:00 CST"', '"2026-02-30T00:00Z"', '"now"',
                  '"infinity"', '""', 'true', '[1769936400000]', '0', '-1', '"1969-12-31T00:00Z"', '1769936400', '1769936400.5',
                  '1769936400000000', '20260201', '"20260201090000"']::jsonb[]) given,
     refusal(format($$SELECT stored('t', jsonb_build_object('outbox-timestamp', %L::jsonb))$$, given)) r;
SELECT given, r.state FROM unnest(ARRAY['-1', '"-0"', '1.5', '"one"', '""', 'true', '[1]', '{}', '4294967297']::jsonb[]) given,
     refusal(format($$SELECT stored('t', jsonb_build_object('outbox-partition', %L::jsonb))$$, given)) r;
SELECT stored('t', '{"outbox-timestamp": "noon"}');
INSERT INTO outbox.messages (topic, payload, headers) VALUES ('t', 'x', '{"outbox-partition": -1}');
-- A producer cannot forge the stamps.
SELECT stored('t', '{"outbox-id-header": "a"}');

DROP FUNCTION refusal, stored;
SET outbox.allow_data_loss = on;
DROP EXTENSION outbox;
