-- A record for which the function fails holds up its partition and is tried again. When it has used up its attempts it is a dead record:
-- it is kept here for its subscriber or an operator, and its partition goes on.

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
      next_attempt_at = now() + least(its.backoff * 2 ^ least(p.attempts, 26), its.backoff_cap)
  WHERE p.subscription = its.name AND p.partition = $2 AND p.next <= $3 RETURNING * INTO place;
  dead := FOUND AND place.attempts >= its.attempts;
  IF dead THEN
    INSERT INTO outbox._dead_record VALUES (its.name, its.topic, $2, $3, $4, $5, $6, $7, $8, $9, place.attempts, place.first_failed_at);
  END IF;
END
$$;
COMMENT ON FUNCTION outbox._note_failed_record IS 'counts an attempt, and makes a dead record after the last one; nothing where the subscription was changed meanwhile';

-- The subquery keeps PostgreSQL from passing a DELETE on to the table.
CREATE VIEW outbox.dead_records WITH (security_barrier) AS
SELECT d.record_id, d.subscription, d.topic, d.partition, d."offset", outbox._text(d.key) AS key, outbox._text(d.payload) AS payload,
       d.key AS key_bytes, d.payload AS payload_bytes, d.headers, d."timestamp", d.attempts, d.first_failed_at, d.last_failed_at, d.error_code,
       d.reason
FROM (SELECT * FROM outbox._dead_record) d
WHERE d.settled_at IS NULL
  AND ('outbox.dead_records' IN (TABLE outbox._views_shown_whole) OR d.subscription IN (TABLE outbox._own_subscriptions));
COMMENT ON VIEW outbox.dead_records IS 'records for which the function of a subscription has failed in all attempts, until they are resent or discarded';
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
COMMENT ON COLUMN outbox.dead_records.error_code IS 'SQLSTATE of the last error';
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

CREATE FUNCTION outbox._take_dead_record(record_id uuid, discard_reason text, OUT taken outbox._dead_record)
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  UPDATE outbox._dead_record d SET settled_at = clock_timestamp(), settled_by = outbox._acting_role(), discard_reason = $2
  WHERE d.record_id = $1 AND d.settled_at IS NULL RETURNING * INTO taken;
  IF NOT FOUND THEN
    RAISE no_data_found USING
      MESSAGE = format('there is no dead record "%s"', $1), DETAIL = 'It may have been resent or discarded already.',
      HINT = 'See record_id in outbox.dead_records and outbox.settled_dead_records.';
  END IF;
  DELETE FROM outbox._mirror_dead m WHERE m.record_id = $1;
END
$$;
COMMENT ON FUNCTION outbox._take_dead_record IS 'marks a dead record as settled and returns it; of two sessions one gets it';

CREATE FUNCTION outbox._resend_record(record_id uuid, caller text) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  mirror text := (SELECT m.name FROM outbox._dead_record r JOIN outbox._mirror m ON m.name = r.subscription WHERE r.record_id = $1);
  d outbox._dead_record;
  its outbox._subscription;
BEGIN
  IF mirror IS NOT NULL THEN
    PERFORM outbox._resend_to_mirror(mirror, $1, caller);
    RETURN;
  END IF;
  d := outbox._take_dead_record($1, NULL);
  its := (SELECT s FROM outbox._subscription s WHERE s.name = d.subscription);
  PERFORM outbox._check_own(d.subscription, caller, 'outbox.resend_record');
  PERFORM outbox._check_role((its.handler).role, its.role_id, (its.handler).function, 'outbox.subscribe()');
  PERFORM outbox._call_handler(its.handler, d.topic, d.partition, d."offset", d.key, d.payload, d.headers, d."timestamp");
END
$$;
COMMENT ON FUNCTION outbox._resend_record IS 'outbox.resend_record() for a role';

CREATE FUNCTION outbox.resend_record(record_id uuid) RETURNS void
LANGUAGE c VOLATILE AS 'MODULE_PATHNAME', 'outbox_resend_record';
COMMENT ON FUNCTION outbox.resend_record(uuid) IS 'calls the function of its subscription for a dead record, in the current transaction; after an error it is still dead';

CREATE FUNCTION outbox._discard_record(record_id uuid, reason text, caller text) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  IF btrim(coalesce(reason, ''), E' \t\r\n') = '' THEN
    RAISE invalid_parameter_value USING
      MESSAGE = format('reason for discarding record "%s" must not be null or empty', $1),
      DETAIL = 'The function never acts on a record that is discarded.', HINT = 'Pass a reason. It is stored for later reference.';
  END IF;
  PERFORM outbox._check_own(d.subscription, caller, 'outbox.discard_record'),
          outbox._mirror_differs(d.subscription, 'record_discarded')
  FROM outbox._take_dead_record($1, $2) d;
END
$$;
COMMENT ON FUNCTION outbox._discard_record IS 'outbox.discard_record() for a role';

CREATE FUNCTION outbox.discard_record(record_id uuid, reason text) RETURNS void
LANGUAGE c VOLATILE AS 'MODULE_PATHNAME', 'outbox_discard_record';
COMMENT ON FUNCTION outbox.discard_record(uuid, text) IS 'gives a dead record up; who did it, when and why is kept in outbox.settled_dead_records';
