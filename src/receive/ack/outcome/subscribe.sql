-- outbox.subscribe_outcomes(): a subscription for programs that reads no topic, and so has no positions.

CREATE FUNCTION outbox._gets_outcomes(wanted text) RETURNS boolean
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp
AS $$ SELECT EXISTS (SELECT FROM outbox._outcome_subscription WHERE name = wanted) $$;
COMMENT ON FUNCTION outbox._gets_outcomes IS 'whether outbox.subscribe_outcomes() has made this subscription';

CREATE FUNCTION outbox._require_positions(name text) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  IF outbox._gets_outcomes(name) THEN
    RAISE object_not_in_prerequisite_state USING
      MESSAGE = format('subscription "%s" has no position', name),
      DETAIL = 'It gets outcomes, which arise in this database and cannot be read again.',
      HINT = 'outbox.resend_records() lets its dead records be received again.';
  END IF;
END
$$;
COMMENT ON FUNCTION outbox._require_positions IS 'an error if a subscription does not read Kafka';

CREATE FUNCTION outbox._subscribe_outcomes(name text, topic text, attempts integer, backoff interval,
                                           backoff_cap interval, timeout interval, caller text) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  PERFORM outbox._define_subscription(caller, NULL, name, topic, NULL, 'earliest', attempts, backoff, backoff_cap,
                                      batch_size => 1000, timeout => timeout, deduplicate => false,
                                      called => 'outbox.subscribe_outcomes');
  IF NOT outbox._is_producer(caller) THEN
    RAISE insufficient_privilege USING
      MESSAGE = format('permission denied for the outcomes of topic "%s"', topic),
      DETAIL = format('Outcomes are for senders, and "%s" is not a producer.', caller),
      HINT = format('SELECT outbox.grant_producer(%L)', quote_ident(caller));
  ELSIF name = 'outbox.acks' THEN
    RAISE invalid_parameter_value USING
      MESSAGE = 'cannot subscribe "outbox.acks"', DETAIL = 'That is the name of the subscription which reads answers.',
      HINT = 'Take another name.';
  ELSIF NOT EXISTS (SELECT FROM outbox._expected_ack AS expected WHERE expected.topic = _subscribe_outcomes.topic) THEN
    RAISE NOTICE USING
      MESSAGE = format('topic "%s" expects no answer yet, and so has no outcomes', topic),
      HINT = 'Name the topic of your messages, and call outbox.expect_ack() for it.';
  END IF;
  IF NOT outbox._gets_outcomes(name) THEN
    -- Numbers must be committed in their order (note.sql). The lock keeps no reader waiting.
    LOCK outbox._outcome_subscription IN SHARE ROW EXCLUSIVE MODE;
    INSERT INTO outbox._outcome_subscription VALUES (name, topic, nextval('outbox._inbox_id'));
  END IF;
END
$$;
COMMENT ON FUNCTION outbox._subscribe_outcomes IS 'outbox.subscribe_outcomes() for a role';
