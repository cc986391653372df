-- Who is expected to acknowledge the messages of a topic, and within which time.

-- PostgreSQL prefers text to outbox._topic_name (any_type.sql), so a call without headers fits only the released
-- variant below.
CREATE FUNCTION outbox.expect_ack(topic outbox._topic_name, consumer text, timeout interval DEFAULT NULL,
                                  headers jsonb DEFAULT NULL) RETURNS void
LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  choices jsonb[] := CASE WHEN jsonb_typeof($4) = 'array' AND $4 <> '[]'
                          THEN ARRAY(SELECT jsonb_array_elements($4)) END;
  before outbox._expected_ack;
BEGIN
  PERFORM outbox._check_topic_name($1::text), outbox._check_name('consumer', $2);
  IF $3 NOT BETWEEN '1 ms' AND '10 years' THEN
    RAISE invalid_parameter_value USING
      MESSAGE = format('timeout cannot be %s', $3), DETAIL = 'The timeout must be between 1 ms and 10 years.',
      HINT = 'Pass NULL for no timeout.';
  END IF;
  PERFORM outbox._check_message($1::text, NULL, NULL, one) FROM unnest(coalesce(choices, ARRAY[$4])) AS one;
  SELECT * INTO before FROM outbox._expected_ack e WHERE e.topic = $1::text AND e.consumer = $2;
  IF before.headers NOT IN ('{}', $4) AND NOT $4 @> ('[]' || before.headers) THEN
    RAISE NOTICE USING
      MESSAGE = format('the headers %s replace %s for consumer "%s"', $4, before.headers, $2),
      HINT = 'To expect acknowledgements for both, pass an array of the two objects.';
  END IF;
  INSERT INTO outbox._expected_ack AS e
    (topic, consumer, timeout, headers, any_of, from_id, settled_id, drawn_id, drawn_at)
  SELECT $1::text, $2, $3, coalesce($4, '{}'), choices, n + 1, n, n, clock_timestamp() FROM outbox._newest_id() n
  ON CONFLICT ON CONSTRAINT _expected_ack_pkey DO UPDATE
  SET timeout = $3, headers = coalesce($4, e.headers), any_of = CASE WHEN $4 IS NULL THEN e.any_of ELSE choices END,
      timeout_since = CASE WHEN e.timeout = $3 THEN e.timeout_since ELSE clock_timestamp() END;
  DELETE FROM outbox._missing_ack AS missing
  WHERE missing.topic = $1::text AND missing.consumer = $2 AND before.headers <> $4
    AND waived_at IS NULL AND called_at IS NULL
    AND EXISTS (SELECT FROM outbox._message_row(missing.message_id) AS message
                WHERE id IS NOT NULL AND NOT coalesce(message.headers, '{}') @> ANY (coalesce(choices, ARRAY[$4])));
  UPDATE outbox._missing_ack AS missing
  SET call_at = timestamptz_larger(published_at + $3, least(call_at, clock_timestamp()))
  WHERE missing.topic = $1::text AND missing.consumer = $2 AND before.timeout IS DISTINCT FROM $3
    AND waived_at IS NULL AND failed_at IS NULL AND called_at IS NULL;
END
$$;
COMMENT ON FUNCTION outbox.expect_ack(outbox._topic_name, text, interval, jsonb) IS
  'the same, only for messages that have these headers; {}: for all; NULL: as set before';

CREATE FUNCTION outbox.expect_ack(topic text, consumer text, timeout interval DEFAULT NULL) RETURNS void
LANGUAGE sql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$ SELECT outbox.expect_ack($1, $2, $3, NULL) $$;
COMMENT ON FUNCTION outbox.expect_ack(text, text, interval) IS
  'this consumer must acknowledge the messages of the topic, and within the timeout those enqueued from now on';

-- What was compensated is waived, so that its answer still comes as a late one.
CREATE FUNCTION outbox.unexpect_ack(topic text, consumer text) RETURNS boolean
LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  DELETE FROM outbox._expected_ack AS expected WHERE expected.topic = $1 AND expected.consumer = $2;
  IF NOT FOUND THEN
    RETURN false;
  END IF;
  DELETE FROM outbox._missing_ack AS missing
  WHERE missing.topic = $1 AND missing.consumer = $2 AND waived_at IS NULL AND called_at IS NULL;
  UPDATE outbox._missing_ack AS missing
  SET waived_at = clock_timestamp(), waived_by = outbox._acting_role(), reason = 'outbox.unexpect_ack() was called'
  WHERE missing.topic = $1 AND missing.consumer = $2 AND waived_at IS NULL;
  RETURN true;
END
$$;
COMMENT ON FUNCTION outbox.unexpect_ack(text, text) IS
  'takes outbox.expect_ack() back; false if the consumer was not expected';

CREATE FUNCTION outbox._newest_id() RETURNS bigint
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$ SELECT CASE WHEN s.is_called THEN s.last_value ELSE 0 END FROM outbox._message_id s $$;
COMMENT ON FUNCTION outbox._newest_id() IS 'the id that was drawn last';
