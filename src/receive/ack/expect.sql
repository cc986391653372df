-- outbox.expect_ack() in the extension, where it also starts the walk (walk.sql).

CREATE FUNCTION outbox.expect_ack(topic text, consumer text, timeout interval DEFAULT NULL, headers jsonb DEFAULT NULL)
RETURNS void
LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  choices jsonb[] := outbox._check_expectation(topic, consumer, timeout, headers);
  before outbox._expected_ack;
BEGIN
  SELECT * INTO before FROM outbox._expected_ack e WHERE e.topic = $1 AND e.consumer = $2;
  INSERT INTO outbox._expected_ack AS e
    (topic, consumer, timeout, headers, any_of, from_id, settled_id, drawn_id, drawn_at)
  SELECT $1, $2, $3, coalesce($4, '{}'), choices, n + 1, n, n, clock_timestamp() FROM outbox._newest_id() n
  ON CONFLICT ON CONSTRAINT _expected_ack_pkey DO UPDATE
  SET timeout = $3, headers = coalesce($4, e.headers), any_of = CASE WHEN $4 IS NULL THEN e.any_of ELSE choices END,
      timeout_since = CASE WHEN e.timeout = $3 THEN e.timeout_since ELSE clock_timestamp() END;
  DELETE FROM outbox._missing_ack AS missing
  WHERE missing.topic = $1 AND missing.consumer = $2 AND before.headers <> $4
    AND waived_at IS NULL AND called_at IS NULL AND told_up_to = 0
    AND EXISTS (SELECT FROM outbox._message_row(missing.message_id) AS message
                WHERE id IS NOT NULL AND NOT coalesce(message.headers, '{}') @> ANY (coalesce(choices, ARRAY[$4])));
  UPDATE outbox._missing_ack AS missing
  SET call_at = timestamptz_larger(published_at + $3, least(call_at, clock_timestamp()))
  WHERE missing.topic = $1 AND missing.consumer = $2 AND before.timeout IS DISTINCT FROM $3
    AND waived_at IS NULL AND failed_at IS NULL AND called_at IS NULL;
END
$$;
COMMENT ON FUNCTION outbox.expect_ack IS
  'this consumer must acknowledge the messages of the topic that have these headers, and within the timeout those '
  'that are enqueued from now on; headers: {} for all, NULL as set before';

CREATE FUNCTION outbox._newest_id() RETURNS bigint
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$ SELECT CASE WHEN s.is_called THEN s.last_value ELSE 0 END FROM outbox._message_id s $$;
COMMENT ON FUNCTION outbox._newest_id() IS 'the id that was drawn last';
