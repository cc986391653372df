-- A record that has used up its attempts is a dead record, and is kept for its subscriber or an operator. With the
-- ordering 'partition' it moves to outbox._dead_record, and its partition goes on. Otherwise it stays in the inbox.

CREATE VIEW outbox._dead_records AS
SELECT record_id, subscription, topic, partition, "offset", key, payload, headers, "timestamp", attempts,
       first_failed_at, last_failed_at, error_code, reason
FROM outbox._dead_record
WHERE settled_at IS NULL
UNION ALL
SELECT record_id, subscription, (SELECT topic FROM outbox._subscription WHERE name = subscription), partition,
       "offset", key, payload, headers, "timestamp", attempts, first_failed_at, last_failed_at, error_code, reason
FROM outbox._inbox
WHERE state = 'dead';
COMMENT ON VIEW outbox._dead_records IS 'the dead records of all orderings';

-- The subquery keeps PostgreSQL from passing a DELETE on.
CREATE VIEW outbox.dead_records WITH (security_barrier) AS
SELECT d.record_id, d.subscription, d.topic, d.partition, d."offset", outbox._text(d.key) AS key, outbox._text(d.payload) AS payload,
       d.key AS key_bytes, d.payload AS payload_bytes, d.headers, d."timestamp", d.attempts, d.first_failed_at, d.last_failed_at, d.error_code,
       d.reason
FROM (TABLE outbox._dead_records) d
WHERE 'outbox.dead_records' IN (TABLE outbox._views_shown_whole) OR d.subscription IN (TABLE outbox._own_subscriptions);
COMMENT ON VIEW outbox.dead_records IS 'records that have failed in all attempts, until they are resent or discarded';
COMMENT ON COLUMN outbox.dead_records.record_id IS 'what outbox.resend_record() and outbox.discard_record() take';
COMMENT ON COLUMN outbox.dead_records.subscription IS 'name of the subscription';
COMMENT ON COLUMN outbox.dead_records.topic IS 'Kafka topic';
COMMENT ON COLUMN outbox.dead_records.partition IS 'partition of the record';
COMMENT ON COLUMN outbox.dead_records."offset" IS 'offset of the record';
COMMENT ON COLUMN outbox.dead_records.key IS 'key as text, NULL where it is not text; the bytes are in key_bytes';
COMMENT ON COLUMN outbox.dead_records.payload IS 'payload as text, NULL where it is not text; the bytes are in payload_bytes';
COMMENT ON COLUMN outbox.dead_records.key_bytes IS 'key byte for byte';
COMMENT ON COLUMN outbox.dead_records.payload_bytes IS 'payload byte for byte; NULL is a tombstone';
COMMENT ON COLUMN outbox.dead_records.headers IS 'headers as the function gets them';
COMMENT ON COLUMN outbox.dead_records."timestamp" IS 'timestamp of the record';
COMMENT ON COLUMN outbox.dead_records.attempts IS 'how often it was tried';
COMMENT ON COLUMN outbox.dead_records.first_failed_at IS 'when it failed first';
COMMENT ON COLUMN outbox.dead_records.last_failed_at IS 'when it failed last';
COMMENT ON COLUMN outbox.dead_records.error_code IS 'SQLSTATE of the last error, or what outbox.fail() was given';
COMMENT ON COLUMN outbox.dead_records.reason IS 'the last error, in words';

CREATE VIEW outbox.settled_dead_records WITH (security_barrier) AS
SELECT d.record_id, d.subscription, d.partition, d."offset", d.key AS key_bytes, d.payload AS payload_bytes, d.headers, d.reason,
       CASE WHEN d.discard_reason IS NULL THEN 'resent' ELSE 'discarded' END AS outcome, d.settled_at, d.settled_by, d.discard_reason
FROM outbox._dead_record d
WHERE d.settled_at IS NOT NULL
  AND ('outbox.settled_dead_records' IN (TABLE outbox._views_shown_whole) OR d.subscription IN (TABLE outbox._own_subscriptions));
COMMENT ON VIEW outbox.settled_dead_records IS 'dead records that were resent or discarded, until they are deleted here';
COMMENT ON COLUMN outbox.settled_dead_records.record_id IS 'its id in outbox.dead_records';
COMMENT ON COLUMN outbox.settled_dead_records.subscription IS 'name of the subscription';
COMMENT ON COLUMN outbox.settled_dead_records.partition IS 'partition of the record';
COMMENT ON COLUMN outbox.settled_dead_records."offset" IS 'offset of the record';
COMMENT ON COLUMN outbox.settled_dead_records.key_bytes IS 'key byte for byte';
COMMENT ON COLUMN outbox.settled_dead_records.payload_bytes IS
  'payload byte for byte; NULL for a tombstone, and if outbox has settled the record';
COMMENT ON COLUMN outbox.settled_dead_records.headers IS 'headers as the function gets them';
COMMENT ON COLUMN outbox.settled_dead_records.reason IS 'the last error, in words';
COMMENT ON COLUMN outbox.settled_dead_records.outcome IS 'resent or discarded';
COMMENT ON COLUMN outbox.settled_dead_records.settled_at IS 'when it was resent or discarded';
COMMENT ON COLUMN outbox.settled_dead_records.settled_by IS 'who did it';
COMMENT ON COLUMN outbox.settled_dead_records.discard_reason IS 'why it was discarded, in the words of who did it';
