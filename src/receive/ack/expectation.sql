-- Who is expected to acknowledge the messages of a topic: the checks of outbox.expect_ack(), and its reverse.

CREATE FUNCTION outbox._check_expectation(of_topic text, of_consumer text, new_timeout interval, new_headers jsonb,
                                          OUT choices jsonb[])
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  before constant jsonb := (SELECT headers FROM outbox._expected_ack WHERE topic = of_topic AND consumer = of_consumer);
BEGIN
  PERFORM outbox._check_topic_name(of_topic), outbox._check_name('consumer', of_consumer);
  IF new_timeout NOT BETWEEN '1 ms' AND '10 years' THEN
    RAISE invalid_parameter_value USING
      MESSAGE = format('timeout cannot be %s', new_timeout), DETAIL = 'The timeout must be between 1 ms and 10 years.',
      HINT = 'Pass NULL for no timeout.';
  ELSIF jsonb_typeof(new_headers) = 'array' AND new_headers <> '[]' THEN
    choices := ARRAY(SELECT jsonb_array_elements(new_headers));
  END IF;
  PERFORM outbox._check_message(of_topic, NULL, NULL, one) FROM unnest(coalesce(choices, ARRAY[new_headers])) AS one;
  IF before NOT IN ('{}', new_headers) AND NOT new_headers @> ('[]' || before) THEN
    RAISE NOTICE USING
      MESSAGE = format('the headers %s replace %s for consumer "%s"', new_headers, before, of_consumer),
      HINT = 'To expect acknowledgements for both, pass an array of the two objects.';
  END IF;
END
$$;
COMMENT ON FUNCTION outbox._check_expectation IS
  'checks the arguments of outbox.expect_ack(), and returns the elements of the headers if they are an array';

-- What was compensated, or has had an outcome, is waived, so that its answer still comes as a late one.
CREATE FUNCTION outbox.unexpect_ack(topic text, consumer text) RETURNS boolean
LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  PERFORM outbox._require_operator();
  DELETE FROM outbox._expected_ack AS expected WHERE expected.topic = $1 AND expected.consumer = $2;
  IF NOT FOUND THEN
    RETURN false;
  END IF;
  DELETE FROM outbox._missing_ack AS missing
  WHERE missing.topic = $1 AND missing.consumer = $2 AND waived_at IS NULL AND called_at IS NULL AND told_up_to = 0;
  UPDATE outbox._missing_ack AS missing
  SET waived_at = clock_timestamp(), waived_by = outbox._acting_role(), reason = 'outbox.unexpect_ack() was called'
  WHERE missing.topic = $1 AND missing.consumer = $2 AND waived_at IS NULL;
  RETURN true;
END
$$;
COMMENT ON FUNCTION outbox.unexpect_ack(text, text) IS
  'takes outbox.expect_ack() back; false if the consumer was not expected';
