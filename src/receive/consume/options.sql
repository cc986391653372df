-- The options of a subscription are of two kinds. Those for reading and retrying return to their defaults when a call
-- that subscribes leaves them out, unless outbox.set_subscription() has set them. The others always keep their values.

-- ---- attempts, backoff, backoff_cap, batch_size, timeout and deduplicate

CREATE FUNCTION outbox._named_options(attempts integer, backoff interval, backoff_cap interval, batch_size integer,
                                      timeout interval, deduplicate boolean) RETURNS text[]
LANGUAGE sql IMMUTABLE SET search_path = pg_catalog, pg_temp
AS $$
  SELECT ARRAY(SELECT option
               FROM (VALUES ('attempts', attempts IS NULL), ('backoff', backoff IS NULL),
                            ('backoff_cap', backoff_cap IS NULL), ('batch_size', batch_size IS NULL),
                            ('timeout', timeout IS NULL), ('deduplicate', deduplicate IS NULL))
                 AS given (option, is_left_out)
               WHERE NOT is_left_out)
$$;
COMMENT ON FUNCTION outbox._named_options IS 'the names of the arguments that are not NULL';

CREATE FUNCTION outbox._fault_of_options(its outbox._subscription) RETURNS text
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp
AS $$
  SELECT CASE
    WHEN its.attempts < 1 THEN '"attempts" is 1 or more.'
    WHEN its.backoff NOT BETWEEN '1 ms' AND its.backoff_cap OR its.backoff_cap > '1 day'
      THEN format('"backoff" is from 1 ms to "backoff_cap", which is 1 day at most. They would be %s and %s.',
                  its.backoff, its.backoff_cap)
    WHEN its.batch_size NOT BETWEEN 1 AND 1000 THEN '"batch_size" is from 1 to 1000.'
    WHEN its.timeout NOT BETWEEN '1 ms' AND '1 day' THEN '"timeout" is from 1 ms to 1 day.' END
$$;
COMMENT ON FUNCTION outbox._fault_of_options IS 'which of these options is out of its range; NULL if none is';

-- An option that the call names belongs to that call again, so the next one that leaves it out restores the default.
CREATE FUNCTION outbox._take_options(wanted text, attempts integer, backoff interval, backoff_cap interval,
                                     batch_size integer, timeout interval, deduplicate boolean,
                                     OUT its outbox._subscription)
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  kept text[];
BEGIN
  DELETE FROM outbox._kept_option
  WHERE subscription = wanted
    AND option = ANY (outbox._named_options(attempts, backoff, backoff_cap, batch_size, timeout, deduplicate));
  kept := ARRAY(SELECT option FROM outbox._kept_option WHERE subscription = wanted);
  its := outbox._subscription_named(wanted);
  its.attempts := coalesce(attempts, CASE WHEN 'attempts' = ANY (kept) THEN its.attempts END, 10);
  its.backoff := coalesce(backoff, CASE WHEN 'backoff' = ANY (kept) THEN its.backoff END, '1 s');
  its.backoff_cap := coalesce(backoff_cap, CASE WHEN 'backoff_cap' = ANY (kept) THEN its.backoff_cap END, '1 min');
  -- A service that subscribes at each start must not fail for what an operator has set, so the other value gives way.
  IF 'backoff_cap' = ANY (kept) THEN
    its.backoff := least(its.backoff, its.backoff_cap);
  ELSIF 'backoff' = ANY (kept) THEN
    its.backoff_cap := greatest(its.backoff, its.backoff_cap);
  END IF;
  its.batch_size := coalesce(batch_size, CASE WHEN 'batch_size' = ANY (kept) THEN its.batch_size END, 1000);
  its.timeout := coalesce(timeout, CASE WHEN 'timeout' = ANY (kept) THEN its.timeout END, '1 min');
  its.deduplicate := coalesce(deduplicate, CASE WHEN 'deduplicate' = ANY (kept) THEN its.deduplicate END, true);
END
$$;
COMMENT ON FUNCTION outbox._take_options IS 'the values of these options after a call that subscribes';

-- outbox._set_subscription() has checked the caller and locked the subscription.
CREATE FUNCTION outbox._keep_options(wanted text, new_attempts integer, new_backoff interval, new_cap interval,
                                     new_size integer, new_timeout interval, deduplicates boolean) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  its outbox._subscription;
  wrong text;
BEGIN
  UPDATE outbox._subscription
  SET attempts = coalesce(new_attempts, attempts), backoff = coalesce(new_backoff, backoff),
      backoff_cap = coalesce(new_cap, backoff_cap), batch_size = coalesce(new_size, batch_size),
      timeout = coalesce(new_timeout, timeout), deduplicate = coalesce(deduplicates, deduplicate)
  WHERE name = wanted
  RETURNING * INTO its;
  wrong := CASE
    WHEN (deduplicates OR new_size IS NOT NULL) AND outbox._gets_outcomes(wanted)
      THEN 'It gets outcomes, which are not read from Kafka and are never repeated.'
    WHEN deduplicates AND wanted = 'outbox.acks' THEN 'It reads answers, and a repeated answer changes nothing.'
    ELSE outbox._fault_of_options(its) END;
  PERFORM outbox._refuse_option(wanted, wrong) WHERE wrong IS NOT NULL;
  INSERT INTO outbox._kept_option
  SELECT wanted, unnest(outbox._named_options(new_attempts, new_backoff, new_cap, new_size, new_timeout, deduplicates))
  ON CONFLICT DO NOTHING;
END
$$;
COMMENT ON FUNCTION outbox._keep_options IS 'the part of outbox.set_subscription() for these options';

CREATE FUNCTION outbox._refuse_option(wanted text, wrong text) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  RAISE invalid_parameter_value USING
    MESSAGE = format('cannot change subscription "%s"', wanted), DETAIL = wrong,
    HINT = 'An option that is left out keeps its value.';
END
$$;
COMMENT ON FUNCTION outbox._refuse_option IS 'the error for a value that a subscription cannot have';

-- ---- ordering, inbox_limit, ack_topic and report_offsets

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
    PERFORM outbox._refuse_option(wanted, wrong);
  ELSIF new_ordering <> its.ordering THEN
    PERFORM outbox._require_empty_inbox(wanted, format(
      'Its ordering cannot change while they wait. Leave "ordering" out to go on with %L.', its.ordering));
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
COMMENT ON FUNCTION outbox._set_subscription IS 'sets these options for a role; NULL keeps a value';
