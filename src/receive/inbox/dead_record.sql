-- A record that has used up its attempts is a dead record, and is kept for its subscriber or an operator. With the
-- ordering 'partition' it moves to outbox._dead_record, and its partition goes on. Otherwise it stays in the inbox.

CREATE TABLE outbox._dead_record (
  subscription    text        COLLATE "C" NOT NULL,
  topic           text        NOT NULL,
  partition       integer     NOT NULL,
  "offset"        bigint      NOT NULL,
  key             bytea,
  payload         bytea,
  headers         jsonb       NOT NULL,
  "timestamp"     timestamptz,
  error_code      text        NOT NULL,
  reason          text        NOT NULL,
  attempts        integer     NOT NULL,
  first_failed_at timestamptz NOT NULL,
  last_failed_at  timestamptz NOT NULL DEFAULT now(),
  record_id       uuid        PRIMARY KEY DEFAULT gen_random_uuid(),
  settled_at      timestamptz,
  settled_by      text,
  discard_reason  text
);
COMMENT ON TABLE outbox._dead_record IS 'records that have used up their attempts; settled_at: when an operator has resent or discarded it';
-- ANALYZE would copy values into pg_statistic, where they outlast their records.
ALTER TABLE outbox._dead_record
  ALTER key SET STATISTICS 0, ALTER payload SET STATISTICS 0, ALTER headers SET STATISTICS 0,
  ALTER reason SET STATISTICS 0;

CREATE FUNCTION outbox._note_failed_record(version uuid, partition integer, "offset" bigint, key bytea, payload bytea, headers jsonb,
                                           "timestamp" timestamptz, error_code text, reason text, OUT dead boolean)
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  its outbox._subscription := (SELECT s FROM outbox._subscription s WHERE s.version = $1 FOR NO KEY UPDATE SKIP LOCKED);
  place outbox._position;
BEGIN
  UPDATE outbox._subscription s SET last_error = format('partition %s, offset %s: %s', $2, $3, $9), last_error_at = now() WHERE s.name = its.name;
  UPDATE outbox._position p
  SET next = $3, attempts = p.attempts + 1, first_failed_at = coalesce(p.first_failed_at, now()),
      next_attempt_at = outbox._next_attempt(its, p.attempts + 1, $8)
  WHERE p.subscription = its.name AND p.partition = $2 AND p.next <= $3 RETURNING * INTO place;
  dead := FOUND AND place.next_attempt_at IS NULL;
  IF dead THEN
    INSERT INTO outbox._dead_record VALUES (its.name, its.topic, $2, $3, $4, $5, $6, $7, $8, $9, place.attempts, place.first_failed_at);
    PERFORM outbox._send_answer(its.name, key, headers, NULL, error_code);
  END IF;
END
$$;
COMMENT ON FUNCTION outbox._note_failed_record IS 'counts an attempt, and makes a dead record after the last one; nothing where the subscription was changed meanwhile';

CREATE FUNCTION outbox.reject(reason text) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  RAISE SQLSTATE 'OX004' USING
    MESSAGE = coalesce(nullif(reason, ''), 'the record was rejected'),
    DETAIL = 'outbox.reject() makes the record of a subscription dead without further attempts.';
END
$$;
COMMENT ON FUNCTION outbox.reject IS 'raises the error by which a function makes its record dead at once';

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
