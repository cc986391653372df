-- What subscriptions and watched groups accept and refuse. There is no Kafka here.
CREATE EXTENSION outbox;
\set SHOW_CONTEXT never
CREATE FUNCTION take(text, integer, bigint, bytea, bytea, jsonb, timestamptz) RETURNS void LANGUAGE sql AS 'SELECT';
CREATE FUNCTION picky(text, integer, bigint, bytea, bytea, jsonb, timestamptz) RETURNS void LANGUAGE sql STRICT AS 'SELECT';

-- A second call replaces the options.
SELECT outbox.subscribe('s', 'orders', 'take', now() - interval '1 day');
SELECT outbox.subscribe('s', 'orders', 'take', attempts => 3), outbox.pause_subscription('s');
SELECT name, topic, state, position, lag, consumed, attempts, batch_size, deduplicate FROM outbox.subscriptions;

-- It takes the options of set_subscription, and keeps those that set_subscription has set.
SELECT outbox.set_subscription('s', attempts => 2), outbox.subscribe('s', 'orders', 'take', ordering => 'none', inbox_limit => 9);
SELECT attempts, ordering, inbox_limit FROM outbox.subscriptions;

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

-- The owner of a function can replace it, so it is said if that owner has fewer rights than the role that the function will run as.
BEGIN;
CREATE ROLE regress_outbox_dev;
SELECT outbox.grant_operator('regress_outbox_dev');
CREATE FUNCTION note_ack(uuid, text, jsonb) RETURNS void LANGUAGE sql AS 'SELECT';
CREATE FUNCTION archive(regclass) RETURNS void LANGUAGE sql AS 'SELECT';
ALTER FUNCTION take OWNER TO regress_outbox_dev;
ALTER FUNCTION note_ack OWNER TO regress_outbox_dev;
ALTER FUNCTION archive OWNER TO regress_outbox_dev;
CREATE ROLE regress_outbox_admin SUPERUSER;
SET LOCAL ROLE regress_outbox_admin;
SELECT outbox.subscribe('s', 'orders', 'take'), outbox.on_ack('orders', 'note_ack'), outbox.set_archive_function('archive(regclass)');
SET LOCAL ROLE regress_outbox_dev;
SELECT outbox.subscribe('s', 'orders', 'take'), outbox.on_ack('orders', 'note_ack'), outbox.set_archive_function('archive(regclass)');
ROLLBACK;

BEGIN;
SELECT outbox.watch_group('orders', 'mail'), outbox.watch_group('orders', 'mail');
TABLE outbox.consumer_groups;
SELECT outbox.unwatch_group('orders', 'mail'), outbox.unwatch_group('orders', 'mail');
COMMIT;
SELECT outbox.watch_group('orders', NULL);

DROP EXTENSION outbox;
DROP FUNCTION take, picky;
