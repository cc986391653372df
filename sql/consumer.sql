-- Consumers, extended leases and records for tests, as one session without Kafka sees them.
CREATE EXTENSION outbox;
\set SHOW_CONTEXT never
\set ON_ERROR_ROLLBACK on
\pset tuples_only on
\pset format unaligned
BEGIN;
SELECT setseed(0);
CREATE ROLE regress_billing;
CREATE ROLE regress_login IN ROLE regress_billing;
CREATE ROLE regress_other;
CREATE ROLE regress_reader;
SELECT outbox.grant_subscriber('regress_billing'), outbox.grant_producer('regress_billing'), outbox.grant_subscriber('regress_other');
GRANT USAGE ON SCHEMA outbox TO regress_reader;
GRANT SELECT ON outbox.inbox TO regress_reader;
GRANT EXECUTE ON FUNCTION outbox._text TO regress_reader;
CREATE TABLE got (payload text PRIMARY KEY);
GRANT ALL ON got TO regress_billing;
CREATE FUNCTION take(payload text) RETURNS void LANGUAGE sql AS 'SELECT';
\set inbox 'SELECT subscription, payload, state, attempts, lease IS NOT NULL FROM outbox.inbox ORDER BY 1, 2'
\set finish 'SELECT subscription, payload, outbox.complete(lease) FROM outbox.receive'

SET ROLE regress_billing;
SELECT outbox.subscribe_inbox(name, name, attempts => 2, timeout => '1 day') FROM unnest('{deposits, refunds}'::text[]) AS name;
SELECT outbox.subscribe('audit', 'audit', 'take');

-- A record for tests needs the setting, and looks like one from Kafka.
\set VERBOSITY terse
SELECT outbox.add_record_for_tests('deposits', '1');
\set VERBOSITY default
RESET ROLE;
SET LOCAL outbox.allow_data_loss = on;
SET ROLE regress_billing;
SELECT outbox.add_record_for_tests('audit', '1');
SELECT outbox.add_record_for_tests('none', '1');
SELECT outbox.add_record_for_tests('deposits', '1', headers => '["a"]');
SELECT outbox.add_record_for_tests('deposits', '{"n":1}'::jsonb, 'k', '{"id": "given", "n": 1, "none": null, "twice": ["a", "b"]}'),
       outbox.add_record_for_tests('deposits', '\x00ff'::bytea, 'k'), outbox.add_record_for_tests('deposits', NULL, 'k');
SELECT topic, partition, key, payload, headers, message_id, attempt, outbox.complete(lease) FROM outbox.receive('deposits', 5);
SELECT payload, payload_bytes, length(message_id), outbox.complete(lease) FROM outbox.receive('deposits', 5);
SELECT payload_bytes IS NULL, outbox.complete(lease) FROM outbox.receive('deposits', 5);
SELECT consumed, waiting FROM outbox.subscriptions WHERE name = 'deposits';

-- A consumer gives the records of all its inboxes, and a subscription still gives its own.
SELECT outbox.set_consumer(name, 'billing') FROM outbox.subscriptions;
SELECT name, consumer FROM outbox.subscriptions ORDER BY 1;
SELECT outbox.add_record_for_tests(name, name) FROM unnest('{deposits, refunds}'::text[]) AS name;
SAVEPOINT both_wait;
:finish('billing', 5) ORDER BY 1;
ROLLBACK TO both_wait;
SELECT count(*) FROM outbox.receive('billing', 1);
ROLLBACK TO both_wait;
:finish('refunds', 5);
ROLLBACK TO both_wait;
SELECT outbox.pause_subscription('refunds');
:finish('billing', 5);
ROLLBACK TO both_wait;
SELECT outbox.pause_subscription('billing');

-- A record whose lease has run out comes alone, whichever inbox is first.
SELECT count(outbox.extend_lease(lease, '0')) FROM outbox.receive('refunds');
CREATE FUNCTION pg_temp.next_records() RETURNS text LANGUAGE plpgsql AS $$
BEGIN
  RAISE '%', (SELECT string_agg(payload || ' ' || attempt, ', ') FROM outbox.receive('billing', 5));
EXCEPTION WHEN raise_exception THEN
  RETURN SQLERRM;
END $$;
SELECT DISTINCT pg_temp.next_records() FROM generate_series(1, 40) ORDER BY 1;
ROLLBACK TO both_wait;

-- A backlog that was read earlier starves no other inbox.
SELECT count(outbox.add_record_for_tests('deposits', n)) FROM generate_series(1, 100) AS n;
SELECT outbox.add_record_for_tests('refunds', 'later');
SELECT count(*) FILTER (WHERE subscription = 'refunds') FROM generate_series(1, 60) AS n, outbox.receive('billing', least(n, 1));
ROLLBACK TO both_wait;

-- It answers under the name of its consumer.
SELECT outbox.set_subscription('refunds', ack_topic => 'acks');
:finish('refunds');
RESET ROLE;
SELECT headers ->> 'consumer' FROM outbox.messages;
ROLLBACK TO both_wait;

-- An extended lease keeps its attempt, so the record dies in the end. A snooze that is ended costs none.
SELECT lease FROM outbox.receive('deposits') \gset
SELECT outbox.extend_lease(:'lease', '-1 s');
SELECT outbox.extend_lease(:'lease', '2 days');
SELECT state, attempts, lease = :'lease', next_attempt_at > now() + '47 h' FROM outbox.inbox WHERE subscription = 'deposits';
SELECT outbox.snooze(:'lease', '30 days');
:inbox;
SET ROLE regress_reader;
:inbox;
SET ROLE regress_other;
SELECT outbox.extend_lease(:'lease', '0');
SET ROLE regress_billing;
SELECT outbox.extend_lease(lease, '0') FROM outbox.inbox WHERE state = 'snoozed';
SELECT attempt, outbox.extend_lease(lease, '1 day'), outbox.extend_lease(lease, '0') FROM outbox.receive('deposits');
SELECT outbox.extend_lease(:'lease', '1 day') AS of_another_worker;
SELECT attempt, outbox.extend_lease(lease, '1 day'), outbox.extend_lease(lease, '0') FROM outbox.receive('deposits');
SELECT count(*) FROM outbox.receive('deposits');
:inbox;
ROLLBACK TO both_wait;
-- The rollback has undone the lease. Extending it counts its attempt.
SELECT outbox.extend_lease(:'lease', '1 day');
:inbox;
SELECT outbox.complete(:'lease'), outbox.extend_lease(:'lease', '1 day');
ROLLBACK TO both_wait;

-- Nobody puts records into the loop of another team, or takes from it.
SET ROLE regress_other;
SELECT outbox.subscribe_inbox('foreign', 'orders');
SELECT outbox.set_consumer('foreign', 'billing');
\set VERBOSITY terse
SELECT outbox.set_consumer('foreign', 'deposits');
SELECT outbox.subscribe_inbox('billing', 'orders');
SELECT outbox.set_consumer('deposits', 'foreign');
SELECT outbox.add_record_for_tests('deposits', '1');
SELECT outbox.receive('billing');
SELECT outbox.set_consumer('foreign', 'outbox.acks');
SELECT outbox.set_consumer('foreign', '');
SET ROLE regress_login;
SELECT outbox.subscribe_inbox('deposits', 'deposits');
\set VERBOSITY default
RESET ROLE;
-- Two transactions at once can bring this about.
INSERT INTO outbox._consumer_member VALUES ('foreign', 'billing');
SELECT outbox.receive('billing');
ROLLBACK TO both_wait;

-- Joining a subscription warns, but only once. NULL and unsubscribe leave the consumer.
SELECT outbox.set_consumer('refunds', 'deposits');
SELECT outbox.set_consumer('refunds', 'deposits'), outbox.set_consumer('deposits', NULL);
:finish('deposits', 5) ORDER BY 1;
SELECT outbox.receive('billing');
SELECT outbox.unsubscribe('refunds'), outbox.subscribe_inbox('refunds', 'refunds');
SELECT name, consumer FROM outbox.subscriptions ORDER BY 1;

-- A login that repeats the call takes the subscription from its service.
SET ROLE regress_login;
SELECT outbox.subscribe_inbox('refunds', 'refunds');
SELECT outbox.subscribe_inbox('refunds', 'refunds');

-- Only a statement that reads a table gets a warning, and only the first.
INSERT INTO got SELECT payload FROM outbox.receive('deposits') ON CONFLICT (payload) DO UPDATE SET payload = '';
WITH stored AS (INSERT INTO got SELECT payload FROM outbox.receive('deposits') RETURNING 1) SELECT count(*) FROM stored;
SELECT count(*) FROM outbox.receive('deposits') LEFT JOIN got AS earlier USING (payload) WHERE earlier IS NULL;
SELECT count(*) FROM outbox.receive('deposits') LEFT JOIN got AS earlier USING (payload) WHERE earlier IS NULL;
ROLLBACK;
DROP EXTENSION outbox;
