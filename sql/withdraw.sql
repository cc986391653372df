-- Pauses of topics, withdrawals, and the calls for many dead letters. There is no Kafka, so all messages stay pending.
\set SHOW_CONTEXT never
CREATE EXTENSION outbox;
CREATE FUNCTION said(statement text, OUT state text, OUT message text, OUT detail text, OUT hint text)
LANGUAGE plpgsql AS $$
BEGIN
  EXECUTE statement;
  state := '00000';
EXCEPTION WHEN OTHERS THEN
  GET STACKED DIAGNOSTICS state = RETURNED_SQLSTATE, message = MESSAGE_TEXT, detail = PG_EXCEPTION_DETAIL, hint = PG_EXCEPTION_HINT;
END $$;
CREATE VIEW states AS SELECT topic, state, string_agg(payload, ' ' ORDER BY payload) FROM outbox.messages GROUP BY 1, 2 ORDER BY 1, 2;
INSERT INTO outbox.messages (message_id, topic, key, payload, headers)
SELECT ('00000000-0000-4000-8000-00000000000' || n)::uuid, 'orders', 'k' || n % 2, n::text, jsonb_build_object('version', n / 4, 'app', 'shop')
FROM generate_series(1, 8) n;
\set first '''00000000-0000-4000-8000-000000000001'''
SELECT count(outbox.enqueue('order_items', 'other'));

-- Without a pause nothing is withdrawn, and the other calls say what to do.
\x
SELECT r.* FROM unnest(ARRAY[
  format($$SELECT outbox.withdraw(%L, 'why')$$, :first), $$SELECT outbox.withdraw_all('orders', 'why')$$,
  $$SELECT outbox.pause_topic('orders'); SELECT outbox.withdraw_all('orders', 'why')$$,
  format($$SELECT outbox.discard(%L, 'why')$$, :first), format($$SELECT outbox.resend(%L)$$, :first), format($$SELECT outbox.replay(%L)$$, :first),
  $$DELETE FROM outbox.messages$$, $$DELETE FROM outbox._message$$]) statement, said(statement) r;
\x
SELECT outbox.cancel(:first);

-- An underscore is no wildcard, and a prefix is resumed as a whole.
SELECT outbox.pause_topic('order_*'), outbox.pause_topic('order_*');
SELECT state FROM said($$SELECT outbox.withdraw_all('orders', 'why')$$);
SELECT outbox.resume_topic('order_items');
SELECT outbox.pause_topic('orders'), outbox.pause_topic('order_items');
SELECT outbox.resume_topic('order_items');
SELECT topic, pause FROM outbox.topics ORDER BY topic COLLATE "C";
SELECT name, labels, value FROM outbox.metrics WHERE name = 'outbox_topic_paused';
SELECT substring(explanation FROM 'its topic is.*') = format('its topic is paused by %s, until outbox.resume_topic(''orders'')', session_user) AS explained
FROM outbox.explain(:first);

SELECT statement, r.state, r.message FROM unnest(ARRAY[
  $$pause_topic(NULL)$$, $$pause_topic('a*b')$$, $$resume_topic('other')$$,
  $$withdraw(NULL, 'why')$$, $$withdraw('00000000-0000-4000-8000-000000000009', 'why')$$,
  $$withdraw_all(NULL, 'why')$$, $$withdraw_all('order*', 'why')$$, $$withdraw_all('orders', ' ')$$, $$withdraw_all('orders', NULL)$$,
  $$withdraw_all('orders', 'why', headers => '[]')$$,
  $$discard_all(NULL, 'why')$$, $$discard_all('orders', '')$$, $$discard_all('orders', 'why', max_messages => -1)$$,
  $$resend_all(NULL, target_topic => 'other')$$, $$resend_all('orders', target_topic => 'no/topic')$$,
  $$replay('00000000-0000-4000-8000-000000000009')$$]) statement, said('SELECT outbox.' || statement) r;
SELECT state FROM said($$SELECT outbox.withdraw(outbox.enqueue('orders', 'later', publish_at => now() + '1 day'), 'why')$$);
BEGIN ISOLATION LEVEL REPEATABLE READ;
SELECT outbox.withdraw_all('orders', 'why');
ROLLBACK;

-- Each filter narrows the call.
SELECT outbox.withdraw(:first, 'one');
SELECT outbox.withdraw(:first, 'once more');
SELECT outbox.withdraw_all('orders', 'none', since => now() + '1 hour'), outbox.withdraw_all('orders', 'none', until => now() - '1 hour'::interval);
SELECT outbox.withdraw_all('orders', 'it''s 100% $1 wrong', key => 'k0', headers => '{"version": 1}');
TABLE states;
SELECT payload, replace(reason, session_user, 'me'), error_code, attempts, blocks_key FROM outbox.dead_letters ORDER BY payload;
SELECT topic, pending FROM outbox._topic_backlog() ORDER BY topic COLLATE "C";

-- A mistake is undone by a resend, and a resent message can be withdrawn again.
SELECT outbox.resend_all('orders');
TABLE states;
SELECT outbox.withdraw_all('orders', 'all');
SELECT outbox.resend_all('orders', max_messages => 3, target_topic => 'orders.v2');
SELECT outbox.discard_all('orders', 'not these', error_code => 10), outbox.discard_all('orders', 'two', max_messages => 2);
SELECT payload, topic, original_topic, outcome, discard_reason, resends FROM outbox.settled_dead_letters ORDER BY payload;
TABLE states;

-- The released calls are not ambiguous, whatever the type of the topic.
PREPARE untyped AS SELECT outbox.resend_all($1), outbox.resend_all($1, error_code => $2), outbox.replay($1, $3, $4), outbox.replay($1, $3, $4, $5);
EXECUTE untyped('none', 10, NULL, NULL, NULL);
SELECT outbox.resend_all('none'::varchar), outbox.resend_all('none'::name), outbox.resend_all(NULL, max_messages => 0),
       outbox.replay('none'::varchar, NULL, NULL), outbox.replay('none'::name, NULL, NULL, 'other');
SELECT outbox.resend_all('none'::text, NULL, NULL, NULL, NULL, 'other'), outbox.replay('none'::text, NULL, NULL, key => 'k');

-- The pause of the database will do, too.
SELECT outbox.pause();
SELECT outbox.withdraw_all('orders.v2', 'again');
SET outbox.allow_data_loss = on;
DROP VIEW states;
DROP FUNCTION said;
DROP EXTENSION outbox;
