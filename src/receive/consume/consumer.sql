-- A consumer is the name under which subscriptions answer, and under which one loop receives their records. It is the
-- name of the subscription itself, unless outbox.set_consumer() has given another.
--
-- All subscriptions that a name stands for have one role. Otherwise a team could put records into the loop of another.

CREATE FUNCTION outbox._consumer_of(name text) RETURNS text
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  RETURN coalesce((SELECT consumer FROM outbox._consumer_member WHERE subscription = name), name);
END
$$;
COMMENT ON FUNCTION outbox._consumer_of IS 'the name under which a subscription answers';

CREATE FUNCTION outbox._subscriptions_of(wanted text) RETURNS SETOF outbox._subscription
LANGUAGE plpgsql VOLATILE ROWS 3 SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  RETURN QUERY
  SELECT its.*
  FROM (SELECT wanted UNION ALL SELECT subscription FROM outbox._consumer_member WHERE consumer = wanted)
         AS named (name),
       outbox._subscription_named(named.name) AS its
  WHERE its.name IS NOT NULL;
END
$$;
COMMENT ON FUNCTION outbox._subscriptions_of IS 'the subscription that has this name, and those that have joined it';

CREATE FUNCTION outbox._has_two_roles(consumer text) RETURNS boolean
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$ SELECT count(DISTINCT (handler).role) > 1 FROM outbox._subscriptions_of(consumer) $$;
COMMENT ON FUNCTION outbox._has_two_roles IS 'whether the subscriptions of a name belong to more than one role';

-- Two transactions can pass this check together. outbox.receive() then refuses the consumer.
CREATE FUNCTION outbox._require_one_role(name text) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  mixed text := (SELECT consumer FROM unnest(ARRAY[outbox._consumer_of(name), name]) AS consumer
                 WHERE outbox._has_two_roles(consumer) LIMIT 1);
BEGIN
  IF mixed IS NOT NULL THEN
    RAISE insufficient_privilege USING
      MESSAGE = format('subscription "%s" would give consumer "%s" a second role', name, mixed),
      DETAIL = 'All subscriptions of a consumer have one role, because its workers get the records of all of them.',
      HINT = 'Take another name, or subscribe as the role of that consumer, after SET ROLE. To change its role, first '
             'take its subscriptions apart with outbox.set_consumer(subscription, NULL).';
  END IF;
END
$$;
COMMENT ON FUNCTION outbox._require_one_role IS
  'an error if a new or changed subscription shares a name with one of another role';

CREATE FUNCTION outbox._set_consumer(name text, new_consumer text, caller text) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  wrong text;
BEGIN
  PERFORM outbox._change_own_subscription(name, caller, 'outbox.set_consumer');
  new_consumer := coalesce(new_consumer, name);
  IF new_consumer = outbox._consumer_of(name) THEN
    RETURN;
  END IF;
  PERFORM outbox._check_name('consumer', new_consumer);
  wrong := CASE
    WHEN outbox._is_of_copy(outbox._subscription_named(name))
      THEN 'It belongs to a mirror or a followed schema, which neither answer nor have workers.'
    WHEN 'outbox.acks' IN (name, new_consumer) THEN 'The subscription outbox.acks reads answers.' END;
  IF wrong IS NOT NULL THEN
    RAISE invalid_parameter_value USING
      MESSAGE = format('subscription "%s" cannot belong to consumer "%s"', name, new_consumer), DETAIL = wrong,
      HINT = 'A consumer joins subscriptions of outbox.subscribe_inbox() and outbox.subscribe().';
  END IF;
  DELETE FROM outbox._consumer_member WHERE subscription = name;
  IF new_consumer = name THEN
    RETURN;
  END IF;
  INSERT INTO outbox._consumer_member VALUES (name, new_consumer);
  PERFORM outbox._require_one_role(name), outbox._wake_receiver(name);
  IF (SELECT count(*) = 2 FROM outbox._subscription AS its
      WHERE its.name IN ($1, new_consumer) AND (its.handler).function IS NULL) THEN
    RAISE WARNING USING
      MESSAGE = format('the workers of subscription "%s" now also get the records of "%s"', new_consumer, name),
      DETAIL = format('outbox.receive(%L) takes from both inboxes.', new_consumer),
      HINT = 'Make sure that they choose their work by the column "subscription".';
  END IF;
END
$$;
COMMENT ON FUNCTION outbox._set_consumer IS 'outbox.set_consumer() for a role';
