-- What subscriptions and watched groups accept and refuse. There is no Kafka here.
CREATE EXTENSION outbox;
\set SHOW_CONTEXT never
CREATE FUNCTION take(text, integer, bigint, bytea, bytea, jsonb, timestamptz) RETURNS void LANGUAGE sql AS 'SELECT';
CREATE FUNCTION picky(text, integer, bigint, bytea, bytea, jsonb, timestamptz) RETURNS void LANGUAGE sql STRICT AS 'SELECT';

-- A second call replaces the options.
SELECT outbox.subscribe('s', 'orders', 'take', now() - interval '1 day');
SELECT outbox.subscribe('s', 'orders', 'take', attempts => 3), outbox.pause_subscription('s');
SELECT name, topic, state, position, lag, consumed, attempts, batch_size, deduplicate FROM outbox.subscriptions;

SELECT outbox.subscribe('s', 'other', 'take');
SELECT outbox.subscribe('', 'orders', 'take');
SELECT outbox.subscribe('t', 'no topic', 'take');
SELECT outbox.subscribe('t', NULL, 'take');
SELECT outbox.subscribe('t', 'orders', NULL);
SELECT outbox.subscribe('t', 'orders', 'now');
SELECT outbox.subscribe('t', 'orders', 'picky');
SELECT outbox.subscribe('t', 'orders', 'take', 'soon');
SELECT outbox.subscribe('t', 'orders', 'take', attempts => 0);
SELECT outbox.subscribe('t', 'orders', 'take', backoff => '2 min');
SELECT outbox.subscribe('t', 'orders', 'take', batch_size => 1001);
SELECT outbox.subscribe('t', 'orders', 'take', timeout => '0');
SELECT outbox.seek('s', 17);
SELECT outbox.seek('s', 17, 9);
SELECT outbox.resume_subscription('t');
SELECT outbox.discard_record('00000000-0000-0000-0000-000000000000', ' ');
SELECT outbox.resend_record('00000000-0000-0000-0000-000000000000');
SELECT outbox.unsubscribe('s'), outbox.set_ack_topic('first'), outbox.set_ack_topic('second');
SELECT name, topic FROM outbox.subscriptions;
SELECT outbox.set_ack_topic(NULL);

BEGIN;
SELECT outbox.watch_group('orders', 'mail'), outbox.watch_group('orders', 'mail');
TABLE outbox.consumer_groups;
SELECT outbox.unwatch_group('orders', 'mail'), outbox.unwatch_group('orders', 'mail');
COMMIT;
SELECT outbox.watch_group('orders', NULL);

DROP EXTENSION outbox;
DROP FUNCTION take, picky;
