-- Which lane a message gets when topics have lanes of their own. There is no Kafka, so all messages stay pending.
\set SHOW_CONTEXT never
CREATE EXTENSION outbox;
CREATE FUNCTION said(statement text, OUT state text, OUT message text) LANGUAGE plpgsql AS $$
BEGIN
  EXECUTE statement;
  state := '00000';
EXCEPTION WHEN OTHERS THEN
  GET STACKED DIAGNOSTICS state = RETURNED_SQLSTATE, message = MESSAGE_TEXT;
END $$;
CREATE FUNCTION lanes_of(VARIADIC topics text[]) RETURNS TABLE (topic text, lanes integer[]) LANGUAGE plpgsql AS $$
DECLARE
  ids uuid[] := ARRAY(SELECT outbox.enqueue(name, 'p', n::text) FROM unnest(topics) name, generate_series(1, 50) n);
BEGIN
  RETURN QUERY SELECT m.topic COLLATE "default", array_agg(DISTINCT m.lane) FROM outbox.messages m
               WHERE m.message_id = ANY (ids) GROUP BY m.topic ORDER BY m.topic;
END $$;
CREATE VIEW own_lanes AS SELECT topic, server, own_lane FROM outbox.topics ORDER BY topic COLLATE "C";

-- The name goes before the longest prefix, and an underscore is no wildcard.
SELECT outbox.set_own_lane('bulk_*'), outbox.set_own_lane('bulk_*'), outbox.set_own_lane('bulk_mail*'),
       outbox.set_own_lane('bulk_mail');
SELECT outbox.set_lanes(2), outbox.set_topic('bulk_news', attempts => 3), outbox.set_topic('bulky', attempts => 3);
TABLE own_lanes;
SELECT * FROM lanes_of('bulk_news', 'bulk_mail', 'bulk_mail.de', 'bulky');

-- A change warns of the pending messages. The lane that they are in is not given to another topic.
SELECT outbox.set_own_lane('bulk_mail*', false);
SELECT outbox.set_own_lane('bulk_news', false);
SET client_min_messages = error;
SELECT outbox.set_own_lane('reports'), outbox.set_lanes(1);
SELECT * FROM lanes_of('bulk_mail', 'bulk_mail.de', 'bulky', 'reports');

-- A lane belongs to one Kafka server.
CREATE SERVER second FOREIGN DATA WRAPPER outbox_kafka OPTIONS ("bootstrap.servers" '127.0.0.1:1');
SELECT outbox.set_lanes(1, 'second'), outbox.set_own_lane('moved');
RESET client_min_messages;
SELECT outbox.set_topic('moved', server => 'second');
SET client_min_messages = error;
SELECT * FROM lanes_of('moved');
SELECT * FROM own_lanes WHERE topic = 'moved';

SELECT statement, r.* FROM unnest(ARRAY['(NULL)', $$('a*b')$$, $$('a', NULL)$$]) statement,
                           said('SELECT outbox.set_own_lane' || statement) r;
-- Each call rolls the segment, so most lanes are taken at once.
DO 'BEGIN PERFORM outbox.set_lanes(54); END';
SELECT state FROM said($$SELECT outbox.set_own_lane('topic' || n) FROM generate_series(1, 1000) n$$);
BEGIN ISOLATION LEVEL REPEATABLE READ;
SELECT outbox.set_own_lane('a');
ROLLBACK;

DROP VIEW own_lanes;
DROP FUNCTION said, lanes_of;
SET outbox.allow_data_loss = on;
DROP EXTENSION outbox CASCADE;
