-- Who is expected to acknowledge, and whether that is late.
--
-- A row for each awaited acknowledgement would be written and deleted on the way of every message. An alert needs only the oldest one, so
-- maintenance walks the log in the order of ids and rests at the first message that lacks it. Ids are not committed in order: the walk
-- leaves an id behind only when all transactions that may have drawn it have ended.

CREATE FUNCTION outbox.expect_ack(topic text, consumer text, timeout interval DEFAULT NULL) RETURNS void
LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  PERFORM outbox._check_topic_name($1), outbox._check_name('consumer', $2);
  IF $3 NOT BETWEEN '1 ms' AND '10 years' THEN
    RAISE invalid_parameter_value USING
      MESSAGE = format('timeout cannot be %s', $3), DETAIL = 'It is from 1 ms to 10 years.', HINT = 'With NULL nothing is ever late.';
  END IF;
  INSERT INTO outbox._expected_ack (topic, consumer, timeout, from_id, settled_id, drawn_id, drawn_at)
  SELECT $1, $2, $3, n + 1, n, n, clock_timestamp() FROM outbox._newest_id() n
  ON CONFLICT ON CONSTRAINT _expected_ack_pkey DO UPDATE SET timeout = $3;
END
$$;
COMMENT ON FUNCTION outbox.expect_ack(text, text, interval) IS 'a message of the topic is acked when this consumer, too, has acknowledged it; an alert if one that is enqueued from now on is not within the timeout';

CREATE FUNCTION outbox.unexpect_ack(topic text, consumer text) RETURNS boolean
LANGUAGE sql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$ WITH gone AS (DELETE FROM outbox._expected_ack e WHERE e.topic = $1 AND e.consumer = $2 RETURNING 1) SELECT EXISTS (TABLE gone) $$;
COMMENT ON FUNCTION outbox.unexpect_ack(text, text) IS 'takes outbox.expect_ack() back; false if the consumer was not expected';

CREATE VIEW outbox.expected_acks AS
SELECT e.topic COLLATE "default" AS topic, e.consumer, e.timeout, CASE WHEN e.timeout IS NOT NULL THEN e.awaited END AS oldest_unacked,
       e.awaited_since + e.timeout AS due_at, (h.handler).function AS on_ack
FROM outbox._expected_ack e LEFT JOIN outbox._ack_handler h USING (topic);
COMMENT ON VIEW outbox.expected_acks IS 'what outbox.expect_ack() has set';
COMMENT ON COLUMN outbox.expected_acks.topic IS 'Kafka topic';
COMMENT ON COLUMN outbox.expected_acks.consumer IS 'who is to acknowledge its messages';
COMMENT ON COLUMN outbox.expected_acks.timeout IS 'within which time of their enqueued_at; NULL: any';
COMMENT ON COLUMN outbox.expected_acks.oldest_unacked IS 'the first message that waits for it, as of a second ago; only with a timeout';
COMMENT ON COLUMN outbox.expected_acks.due_at IS 'when that message is late';
COMMENT ON COLUMN outbox.expected_acks.on_ack IS 'the function of outbox.on_ack() for the topic';

CREATE FUNCTION outbox._newest_id() RETURNS bigint
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$ SELECT CASE WHEN s.is_called THEN s.last_value ELSE 0 END FROM outbox._message_id s $$;
COMMENT ON FUNCTION outbox._newest_id() IS 'the id that was drawn last';

-- Nobody can acknowledge a dead letter; one that is resent comes again under a new id.
CREATE FUNCTION outbox._first_unacked(topic text, consumer text, from_id bigint, to_id bigint,
                                      OUT id bigint, OUT message_id uuid, OUT enqueued_at timestamptz)
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET max_parallel_workers_per_gather = 0
AS $$
BEGIN
  SELECT m.* INTO id, message_id, enqueued_at
  FROM (SELECT l.id, l.message_id, l.enqueued_at FROM outbox._message l
        WHERE l.id BETWEEN $3 AND $4 AND l.topic = $1 AND (l.headers ? 'outbox-replayed') IS NOT TRUE ORDER BY l.id OFFSET 0) m
  WHERE NOT EXISTS (SELECT FROM outbox._ack a WHERE a.message_id = m.message_id AND a.consumer = $2 OFFSET 0)
    AND NOT EXISTS (SELECT FROM outbox._dead_letter d
                    WHERE d.message_id = m.message_id AND d.replayed = '' AND (d.resent_at IS NULL OR d.id <> m.id) OFFSET 0)
  ORDER BY m.id LIMIT 1;
END
$$;
COMMENT ON FUNCTION outbox._first_unacked IS 'the first message in a range of ids that a consumer has still to acknowledge';

CREATE FUNCTION outbox._walk_to_unacked(INOUT its outbox._expected_ack, writers_since timestamptz)
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  newest bigint := outbox._newest_id();
  until timestamptz := clock_timestamp() + interval '200 ms';
  to_id bigint := its.from_id - 1;
  first record;
BEGIN
  IF its.drawn_at < writers_since AND its.settled_id < newest THEN
    SELECT its.drawn_id, newest, clock_timestamp() INTO its.settled_id, its.drawn_id, its.drawn_at;
  END IF;
  WHILE to_id < newest AND clock_timestamp() < until LOOP
    -- Longer and longer steps: mostly the walk rests where it was.
    first := outbox._first_unacked(its.topic, its.consumer, to_id + 1, 2 * to_id - its.from_id + 1000);
    to_id := coalesce(first.id - 1, 2 * to_id - its.from_id + 1000);
    its.awaited := first.message_id;
    its.awaited_since := first.enqueued_at;
    EXIT WHEN first.id IS NOT NULL;
  END LOOP;
  its.from_id := least(to_id, its.settled_id) + 1;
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
    its := outbox._walk_to_unacked(its, writers_since);
    UPDATE outbox._expected_ack e
    SET from_id = its.from_id, awaited = its.awaited, awaited_since = its.awaited_since, settled_id = its.settled_id,
        drawn_id = its.drawn_id, drawn_at = its.drawn_at
    WHERE (e.topic, e.consumer) = (
      SELECT o.topic, o.consumer FROM outbox._expected_ack o
      WHERE (o.topic, o.consumer) = (its.topic, its.consumer) AND o.from_id <= its.from_id AND o IS DISTINCT FROM its FOR NO KEY UPDATE SKIP LOCKED);
  END LOOP;
  RETURN FOUND;
END
$$;
COMMENT ON FUNCTION outbox._look_for_late_acks() IS 'finds the oldest message that each consumer has not acknowledged; false: nobody has a timeout';
