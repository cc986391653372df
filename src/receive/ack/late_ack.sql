-- Who is expected to acknowledge, and whether that is late.
--
-- A row for each awaited acknowledgement would be written and deleted on the way of every message. An alert needs only the oldest one, so
-- maintenance walks the log in the order of ids and rests at the first message that lacks it. Ids are not committed in order: the walk
-- leaves an id behind only when all transactions that may have drawn it have ended.

-- PostgreSQL prefers text to outbox._topic_name (any_type.sql), so a call without headers fits only the released variant below.
CREATE FUNCTION outbox.expect_ack(topic outbox._topic_name, consumer text, timeout interval DEFAULT NULL, headers jsonb DEFAULT NULL) RETURNS void
LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  PERFORM outbox._check_topic_name($1::text), outbox._check_name('consumer', $2);
  IF $3 NOT BETWEEN '1 ms' AND '10 years' THEN
    RAISE invalid_parameter_value USING
      MESSAGE = format('timeout cannot be %s', $3), DETAIL = 'The timeout must be between 1 ms and 10 years.', HINT = 'Pass NULL for no timeout.';
  END IF;
  PERFORM outbox._check_message($1::text, NULL, NULL, $4);
  INSERT INTO outbox._expected_ack AS e (topic, consumer, timeout, headers, from_id, settled_id, drawn_id, drawn_at)
  SELECT $1::text, $2, $3, coalesce($4, '{}'), n + 1, n, n, clock_timestamp() FROM outbox._newest_id() n
  ON CONFLICT ON CONSTRAINT _expected_ack_pkey DO UPDATE SET timeout = $3, headers = coalesce($4, e.headers);
END
$$;
COMMENT ON FUNCTION outbox.expect_ack(outbox._topic_name, text, interval, jsonb) IS 'the same, only for messages that have these headers; {}: for all; NULL: as set before';

CREATE FUNCTION outbox.expect_ack(topic text, consumer text, timeout interval DEFAULT NULL) RETURNS void
LANGUAGE sql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$ SELECT outbox.expect_ack($1, $2, $3, NULL) $$;
COMMENT ON FUNCTION outbox.expect_ack(text, text, interval) IS 'a message of the topic is acked when this consumer, too, has acknowledged it; an alert if one that is enqueued from now on is not within the timeout';

CREATE FUNCTION outbox.unexpect_ack(topic text, consumer text) RETURNS boolean
LANGUAGE sql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$ WITH gone AS (DELETE FROM outbox._expected_ack e WHERE e.topic = $1 AND e.consumer = $2 RETURNING 1) SELECT EXISTS (TABLE gone) $$;
COMMENT ON FUNCTION outbox.unexpect_ack(text, text) IS 'takes outbox.expect_ack() back; false if the consumer was not expected';

CREATE VIEW outbox.expected_acks AS
SELECT topic COLLATE "default" AS topic, e.consumer, e.timeout, CASE WHEN e.timeout IS NOT NULL THEN e.awaited END AS oldest_unacked,
       e.awaited_since + e.timeout AS due_at, (h.handler).function AS on_ack, e.headers
FROM outbox._expected_ack e FULL JOIN outbox._ack_handler h USING (topic);
COMMENT ON VIEW outbox.expected_acks IS 'what outbox.expect_ack() and outbox.on_ack() have set';
COMMENT ON COLUMN outbox.expected_acks.topic IS 'Kafka topic';
COMMENT ON COLUMN outbox.expected_acks.consumer IS 'who is to acknowledge its messages; NULL: the topic has only a function of outbox.on_ack()';
COMMENT ON COLUMN outbox.expected_acks.timeout IS 'within which time of their enqueued_at; NULL: any';
COMMENT ON COLUMN outbox.expected_acks.oldest_unacked IS 'the first message that waits for it, as of a second ago; only with a timeout';
COMMENT ON COLUMN outbox.expected_acks.due_at IS 'when that message is late';
COMMENT ON COLUMN outbox.expected_acks.on_ack IS 'the function of outbox.on_ack() for the topic';
COMMENT ON COLUMN outbox.expected_acks.headers IS 'it is expected only of messages that have these headers';

CREATE FUNCTION outbox._newest_id() RETURNS bigint
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$ SELECT CASE WHEN s.is_called THEN s.last_value ELSE 0 END FROM outbox._message_id s $$;
COMMENT ON FUNCTION outbox._newest_id() IS 'the id that was drawn last';

-- Nobody can acknowledge a dead letter; one that is resent comes again under a new id.
CREATE FUNCTION outbox._first_unacked(topic text, consumer text, headers jsonb, from_id bigint, to_id bigint, only_published boolean,
                                      OUT id bigint, OUT message_id uuid, OUT enqueued_at timestamptz, OUT published_at timestamptz)
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET max_parallel_workers_per_gather = 0
AS $$
BEGIN
  SELECT m.id, m.message_id, m.enqueued_at, CASE WHEN $6 THEN outbox._published_at(m.segment, m.lane, m.xid, m.id) END
  INTO id, message_id, enqueued_at, published_at
  FROM (SELECT l.id, l.message_id, l.enqueued_at, l.segment, l.lane, l.xid FROM outbox._message l
        WHERE l.id BETWEEN $4 AND $5 AND l.topic = $1 AND coalesce(l.headers, '{}') @> $3 AND (l.headers ? 'outbox-replayed') IS NOT TRUE
        ORDER BY l.id OFFSET 0) m
  WHERE NOT EXISTS (SELECT FROM outbox._ack a WHERE a.message_id = m.message_id AND a.consumer = $2 OFFSET 0)
    AND NOT EXISTS (SELECT FROM outbox._dead_letter d
                    WHERE d.message_id = m.message_id AND d.replayed = '' AND (d.resent_at IS NULL OR d.id <> m.id) OFFSET 0)
    AND (NOT $6 OR outbox._message_state(m.segment, m.lane, m.xid, m.id) = 'published'
                   AND NOT EXISTS (SELECT FROM outbox._parked p WHERE p.id = m.id OFFSET 0))
  ORDER BY m.id LIMIT 1;
END
$$;
COMMENT ON FUNCTION outbox._first_unacked IS 'the first message in a range of ids that a consumer has still to acknowledge';

-- A consumer is not to blame for the time that a message takes to reach Kafka, so here the timeout counts from then. A message that is
-- pending or parked does not hide the published ones after it; but they are looked for each second, and so not through a whole backlog.
CREATE FUNCTION outbox._first_late(its outbox._expected_ack, awaited_id bigint, OUT message_id uuid, OUT since timestamptz)
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  IF its.awaited_since + its.timeout < now() THEN
    SELECT m.message_id, d.at INTO message_id, since
    FROM outbox._first_unacked(its.topic, its.consumer, its.headers, awaited_id, awaited_id + 10000, true) m,
         LATERAL (SELECT greatest(m.enqueued_at, m.published_at) + its.timeout) d (at)
    WHERE d.at < now();
  END IF;
END
$$;
COMMENT ON FUNCTION outbox._first_late IS 'the first published message from the awaited one on that is not acknowledged, if it is late';

-- A walk that runs out of time notes in walked_id how far it has come, and goes on there with the next call. Until it ends, the result of
-- the walk before it stands.
CREATE FUNCTION outbox._walk_to_unacked(INOUT its outbox._expected_ack, writers_since timestamptz, longest interval)
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  newest bigint := outbox._newest_id();
  until timestamptz := clock_timestamp() + longest;
  to_id bigint := coalesce(its.walked_id, its.from_id - 1);
  step bigint := 1000;
  first record;
BEGIN
  -- Only between two walks: an id is left behind by a walk that has read it after all its writers had ended.
  IF its.walked_id IS NULL AND its.drawn_at < writers_since AND its.settled_id < newest THEN
    SELECT its.drawn_id, newest, clock_timestamp() INTO its.settled_id, its.drawn_id, its.drawn_at;
  END IF;
  LOOP
    first := outbox._first_unacked(its.topic, its.consumer, its.headers, to_id + 1, to_id + step, false);
    to_id := coalesce(first.id - 1, to_id + step);
    step := 2 * step;  -- mostly the walk rests where it was, so the first steps are short
    EXIT WHEN first.id IS NOT NULL OR to_id >= newest OR clock_timestamp() >= until;
  END LOOP;
  its.walked_id := CASE WHEN first.id IS NULL AND to_id < newest THEN to_id END;
  IF its.walked_id IS NULL OR EXISTS (SELECT FROM outbox._ack a WHERE a.message_id = its.awaited AND a.consumer = its.consumer) THEN
    its.awaited := first.message_id;
    its.awaited_since := first.enqueued_at;
    SELECT l.message_id, l.since INTO its.late, its.late_since FROM outbox._first_late(its, first.id) l;
  END IF;
  its.from_id := greatest(its.from_id, least(to_id, its.settled_id) + 1);
END
$$;
COMMENT ON FUNCTION outbox._walk_to_unacked IS 'moves on, for a limited time, to the first message that is not acknowledged';

CREATE FUNCTION outbox._look_for_late_acks() RETURNS boolean
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  its outbox._expected_ack;
  writers_since timestamptz;
BEGIN
  FOR its IN SELECT * FROM outbox._expected_ack e WHERE e.timeout IS NOT NULL LOOP
    -- A prepared transaction does not tell when it began.
    writers_since := coalesce(writers_since, least(
      now(), (SELECT min(a.xact_start) FROM pg_stat_activity a WHERE a.datname = current_database() AND a.backend_xid IS NOT NULL),
      (SELECT '-infinity'::timestamptz FROM pg_prepared_xacts p WHERE p.database = current_database() LIMIT 1)));
    its := outbox._walk_to_unacked(its, writers_since, '200 ms');
    UPDATE outbox._expected_ack e
    SET from_id = its.from_id, awaited = its.awaited, awaited_since = its.awaited_since, settled_id = its.settled_id,
        drawn_id = its.drawn_id, drawn_at = its.drawn_at, walked_id = its.walked_id, late = its.late, late_since = its.late_since
    WHERE (e.topic, e.consumer) = (
      SELECT o.topic, o.consumer FROM outbox._expected_ack o
      WHERE (o.topic, o.consumer) = (its.topic, its.consumer) AND o.from_id <= its.from_id AND o IS DISTINCT FROM its FOR NO KEY UPDATE SKIP LOCKED);
  END LOOP;
  RETURN FOUND;
END
$$;
COMMENT ON FUNCTION outbox._look_for_late_acks() IS 'finds the oldest message that each consumer has not acknowledged; false: nobody has a timeout';
