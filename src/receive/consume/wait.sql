-- outbox.wait_consumed() needs end offsets that Kafka was asked for after the call began. Transaction ids serve as the clock, because they
-- never go back: the caller reads the next one and tells the consumer processes, and each of these takes an id before it asks.

CREATE UNLOGGED TABLE outbox._requested_ends (
  version uuid  PRIMARY KEY,
  request xid8  NOT NULL,
  answer  jsonb NOT NULL
);
COMMENT ON TABLE outbox._requested_ends IS 'for outbox.wait_consumed(): the offsets of a subscription''s topic, asked for after the id in request was assigned';

CREATE FUNCTION outbox._begin_request() RETURNS xid8
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
  DELETE FROM outbox._requested_ends e WHERE e.version NOT IN (SELECT s.version FROM outbox._subscription s);
  SELECT pg_current_xact_id();
$$;
COMMENT ON FUNCTION outbox._begin_request() IS 'a consumer process begins to answer outbox.wait_consumed()';

-- A topic that does not exist has nothing to wait for, unless records of it were consumed: then a broker may not know it yet.
CREATE FUNCTION outbox._note_ends(version uuid, request xid8, answer jsonb) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  INSERT INTO outbox._requested_ends AS e
  SELECT $1, $2, $3 FROM outbox._subscription s
  WHERE s.version = $1 AND NOT $3 @? '$[*] ? (!exists(@.end_offset))'
    AND ($3 <> '[]' OR NOT EXISTS (SELECT FROM outbox._position p WHERE p.subscription = s.name AND p.next > 0))
  ON CONFLICT ON CONSTRAINT _requested_ends_pkey DO UPDATE SET request = $2, answer = $3 WHERE e.request <= $2;
END
$$;
COMMENT ON FUNCTION outbox._note_ends IS 'stores an answer for outbox.wait_consumed(), if it has the ends of all partitions';

-- The first answer is kept. Later ones, for other callers, could run ahead of a busy subscription for ever.
CREATE FUNCTION outbox._still_awaited(INOUT awaited jsonb, called xid8, by_name boolean, OUT lacks_ends boolean)
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
DECLARE
  one record;
BEGIN
  lacks_ends := false;
  FOR one IN
    SELECT a.key AS name, s.version, s.paused, s.stopped, s.reason, k.ends,
           EXISTS (SELECT FROM jsonb_populate_recordset(NULL::outbox._answer, k.ends) x
                   WHERE outcomes.name IS NULL
                         AND NOT EXISTS (SELECT FROM outbox._position p
                                         WHERE p.subscription = s.name AND p.partition = x.partition
                                           AND p.next >= x.end_offset)
                      OR EXISTS (SELECT FROM outbox._outcome WHERE number = outcomes.number AND id < x.end_offset)
                      OR EXISTS (SELECT FROM outbox._inbox i
                                 WHERE i.subscription = s.name AND i.partition = x.partition
                                   AND i."offset" < x.end_offset AND i.state <> 'dead')) AS is_behind
    FROM jsonb_each(awaited) a LEFT JOIN outbox._subscription s ON s.name = a.key
    LEFT JOIN outbox._outcome_subscription AS outcomes ON outcomes.name = s.name
    LEFT JOIN outbox._requested_ends e ON e.version = s.version AND e.request >= called,
    LATERAL (SELECT coalesce(nullif(a.value, 'null'), e.answer,
                             (SELECT jsonb_agg(jsonb_build_object('partition', -1, 'end_offset', last_value + 1))
                              FROM outbox._inbox_id WHERE outcomes.name IS NOT NULL))) k (ends)
  LOOP
    IF one.version IS NULL AND by_name THEN
      RAISE undefined_object USING
        MESSAGE = format('there is no subscription "%s"', one.name), DETAIL = 'It was removed during the wait.', HINT = 'See outbox.subscriptions.';
    ELSIF one.version IS NULL OR one.ends IS NOT NULL AND NOT one.is_behind THEN
      awaited := awaited - one.name;
    ELSIF one.stopped OR one.paused AND one.is_behind THEN
      RAISE object_not_in_prerequisite_state USING
        MESSAGE = format('subscription "%s" is %s', one.name, CASE WHEN one.stopped THEN 'stopped' ELSE 'paused' END),
        DETAIL = CASE WHEN one.stopped THEN format('The reason: %s.', one.reason) ELSE 'Its topic has records that it has not consumed.' END,
        HINT = format('It continues after outbox.resume_subscription(%L)%s.', one.name, CASE WHEN one.stopped THEN ' or outbox.seek()' END);
    ELSIF one.ends IS NULL THEN
      lacks_ends := true;
    ELSE
      awaited := jsonb_set(awaited, ARRAY[one.name], one.ends);
    END IF;
  END LOOP;
  awaited := nullif(awaited, '{}');
END
$$;
COMMENT ON FUNCTION outbox._still_awaited IS 'takes subscriptions with the ends that they must reach, null while unknown, and returns those that have not; NULL: none';

CREATE FUNCTION outbox.wait_consumed(name text DEFAULT NULL, timeout interval DEFAULT '1 minute') RETURNS boolean
LANGUAGE c VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'outbox_wait_consumed';
COMMENT ON FUNCTION outbox.wait_consumed(text, interval) IS 'waits until the subscription, or all that the caller sees, has consumed what was on its topic at the call; false when the time is over. An error if one is stopped, or paused before that';
