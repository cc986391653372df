-- outbox.set_subscription(): the options that outbox.subscribe() leaves alone.

CREATE FUNCTION outbox._require_empty_inbox(name text, why text) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  IF EXISTS (SELECT FROM outbox._inbox WHERE subscription = name)
     OR EXISTS (SELECT FROM outbox._outcome JOIN outbox._outcome_subscription AS its USING (number)
                WHERE its.name = $1) THEN
    RAISE object_not_in_prerequisite_state USING
      MESSAGE = format('subscription "%s" has records in its inbox', name), DETAIL = why,
      HINT = 'See outbox.inbox. Let them finish, or discard them with outbox.discard_record().';
  END IF;
END
$$;
COMMENT ON FUNCTION outbox._require_empty_inbox IS 'an error if a subscription has unfinished records';

CREATE FUNCTION outbox._check_ack_topic(topic text, role text) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  PERFORM outbox._check_topic_name(topic);
  IF NOT outbox._is_producer(role) THEN
    RAISE insufficient_privilege USING
      MESSAGE = format('permission denied to answer on topic "%s"', topic),
      DETAIL = format('Answers are enqueued, and "%s" is not a producer.', role),
      HINT = format('SELECT outbox.grant_producer(%L)', quote_ident(role));
  END IF;
END
$$;
COMMENT ON FUNCTION outbox._check_ack_topic IS 'an error unless a role can send answers to a topic';

CREATE FUNCTION outbox._set_subscription(wanted text, new_ordering text, new_limit integer, new_ack_topic text,
                                         reports boolean, caller text) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  its outbox._subscription;
  wrong text;
BEGIN
  PERFORM outbox._change_own_subscription(wanted, caller, 'outbox.set_subscription');
  SELECT * INTO its FROM outbox._subscription WHERE name = wanted;
  new_ordering := coalesce(lower(btrim(new_ordering) COLLATE "C"), its.ordering);
  wrong := CASE
    WHEN outbox._is_of_copy(its)
      THEN 'It belongs to a mirror or a followed schema, which keep the order by themselves.'
    WHEN new_ordering NOT IN ('key', 'none', 'partition') THEN '"ordering" is ''key'', ''none'' or ''partition''.'
    WHEN new_ordering = 'partition' AND (its.handler).function IS NULL
      THEN 'The ordering of a subscription for programs is ''key'' or ''none''.'
    WHEN new_ack_topic <> '' AND wanted = 'outbox.acks' THEN 'It reads answers, and an answer is never answered.'
    WHEN (new_ack_topic <> '' OR reports) AND outbox._gets_outcomes(wanted)
      THEN 'It gets outcomes, which are never answered and have no offsets in Kafka.'
    WHEN new_limit NOT BETWEEN 1 AND 10000000 THEN '"inbox_limit" is from 1 to 10000000.' END;
  IF wrong IS NOT NULL THEN
    RAISE invalid_parameter_value USING
      MESSAGE = format('cannot change subscription "%s"', wanted), DETAIL = wrong,
      HINT = 'An option that is left out keeps its value.';
  ELSIF new_ordering <> its.ordering THEN
    PERFORM outbox._require_empty_inbox(wanted, 'Its ordering cannot change while they wait. For a new subscription, '
                                                'set it in the transaction that subscribes.');
    UPDATE outbox._position SET next_attempt_at = NULL WHERE subscription = wanted;
  END IF;
  PERFORM outbox._check_ack_topic(new_ack_topic, role) FROM unnest(ARRAY[caller, (its.handler).role]) AS role
  WHERE new_ack_topic <> '';
  UPDATE outbox._subscription
  SET ordering = new_ordering, inbox_limit = coalesce(new_limit, inbox_limit),
      ack_topic = nullif(coalesce(new_ack_topic, ack_topic), ''),
      consumer_group = CASE WHEN reports IS NULL THEN consumer_group
                            WHEN reports THEN coalesce(consumer_group, outbox._group_name(name)) END
  WHERE name = wanted;
END
$$;
COMMENT ON FUNCTION outbox._set_subscription IS 'outbox.set_subscription() for a role';
