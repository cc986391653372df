-- outbox.latest_messages(). There is no Kafka, so all messages stay pending.
\set SHOW_CONTEXT never
CREATE EXTENSION outbox;
CREATE FUNCTION said(statement text, OUT state text, OUT message text) LANGUAGE plpgsql AS $$
BEGIN
  EXECUTE statement;
  state := '00000';
EXCEPTION WHEN OTHERS THEN
  GET STACKED DIAGNOSTICS state = RETURNED_SQLSTATE, message = MESSAGE_TEXT;
END $$;
SELECT count(*) FROM outbox.latest_messages();
SELECT count(outbox.enqueue('rare', n::text)) FROM generate_series(1, 3) n;
SELECT count(outbox.enqueue('orders', n::text)) FROM generate_series(1, 5000) n;
SELECT count(*), min(payload), max(payload) FROM outbox.latest_messages();
SELECT topic, payload, state FROM outbox.latest_messages('rare');
SELECT topic, payload, state FROM outbox.latest_messages('rare', 2);
SELECT outbox.enqueue('orders', 'later', publish_at => now() + '1 day') IS NOT NULL AS is_scheduled;
SELECT topic, payload, state FROM outbox.latest_messages(max_messages => 2);
SELECT (SELECT count(*) FROM outbox.latest_messages('none')) AS other_topic,
       (SELECT count(*) FROM outbox.latest_messages(NULL, 0)) AS zero,
       (SELECT count(*) FROM outbox.latest_messages(NULL, 1000000)) AS most;
SELECT statement, r.* FROM unnest(ARRAY['(NULL, -1)', '(NULL, NULL)', '(NULL, 1000001)', $$('order*')$$]) statement,
                           said('SELECT outbox.latest_messages' || statement) r;
SELECT topic FROM outbox._logged_topics() ORDER BY 1;

DROP FUNCTION said;
SET client_min_messages = error;
SET outbox.allow_data_loss = on;
DROP EXTENSION outbox CASCADE;
