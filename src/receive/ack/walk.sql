-- Maintenance walks the log in the order of ids, and notes the acknowledgements that are missing (README.md).

-- Nobody can answer a dead letter. One that is resent comes again under a new id. The rows are those of
-- outbox._logged_message, whose joins would read whole tables for each step. An index can serve the BETWEEN.
CREATE VIEW outbox._unnoted_acks AS
SELECT message_id, expected.consumer, topic, key, enqueued_at, segment, lane, xid, id, timeout, timeout_since,
       CASE WHEN EXISTS (SELECT FROM outbox._parked WHERE id = message.id OFFSET 0) THEN NULL
            WHEN outbox._message_state(segment, lane, xid, id) = 'published'
            THEN coalesce(outbox._published_at(segment, lane, xid, id), statement_timestamp()) END AS published_at,
       message.headers ->> 'traceparent' AS traceparent
FROM outbox._message AS message
JOIN outbox._expected_ack AS expected USING (topic)
WHERE id >= from_id
  AND id BETWEEN (SELECT min(from_id) FROM outbox._expected_ack) AND (SELECT last_value FROM outbox._message_id)
  AND coalesce(message.headers, '{}') @> ANY (coalesce(any_of, ARRAY[expected.headers]))
  AND (message.headers ? 'outbox-replayed') IS NOT TRUE
  AND ((message.headers ? 'outbox-source') IS NOT TRUE
       OR EXISTS (SELECT FROM outbox._released WHERE message_id = message.message_id AND id = message.id OFFSET 0))
  AND NOT EXISTS (SELECT FROM outbox._ack WHERE message_id = message.message_id AND consumer = expected.consumer
                  UNION ALL
                  SELECT FROM outbox._missing_ack
                  WHERE message_id = message.message_id AND consumer = expected.consumer AND id = message.id
                  UNION ALL
                  SELECT FROM outbox._dead_letter
                  WHERE message_id = message.message_id AND replayed = '' AND (resent_at IS NULL OR id <> message.id)
                  UNION ALL
                  SELECT WHERE outbox._message_state(message.segment, message.lane, message.xid, message.id) IS NULL
                  OFFSET 0);
COMMENT ON VIEW outbox._unnoted_acks IS 'the missing acknowledgements that have no row of outbox._missing_ack';

-- The lock keeps outbox.unexpect_ack() and a new timeout from overlooking the rows.
CREATE FUNCTION outbox._note_acks(its outbox._expected_ack, first_id bigint, last_id bigint, of_segment integer)
RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp SET jit = off
SET enable_seqscan = off SET plan_cache_mode = force_custom_plan
AS $$
BEGIN
  PERFORM FROM outbox._expected_ack WHERE topic = its.topic AND consumer = its.consumer FOR SHARE;
  INSERT INTO outbox._missing_ack AS stored
    (message_id, consumer, topic, key, enqueued_at, segment, lane, xid, id, published_at, traceparent, call_at)
  SELECT message_id, consumer, topic, key, enqueued_at, segment, lane, xid, id, published_at, traceparent,
         timestamptz_larger(published_at + timeout, coalesce(timeout_since, '-infinity'))
  FROM (SELECT DISTINCT ON (message_id) *
        FROM (SELECT * FROM outbox._unnoted_acks
              WHERE topic = its.topic AND consumer = its.consumer AND id BETWEEN first_id AND last_id
                AND (segment = of_segment OR of_segment IS NULL) OFFSET 0) AS in_log_order) AS once
  ON CONFLICT (message_id, consumer) DO UPDATE
  SET topic = excluded.topic, segment = excluded.segment, lane = excluded.lane, xid = excluded.xid, id = excluded.id;
END
$$;
COMMENT ON FUNCTION outbox._note_acks IS 'gives rows to the missing acknowledgements in a range of ids, due or not';

-- Ids are not committed in order. No message up to settled_id can still be committed, and drawn_id was the newest id at
-- drawn_at. A walk that runs out of time notes in walked_id where it goes on.
CREATE FUNCTION outbox._walk_to_unacked(INOUT its outbox._expected_ack, writers_since timestamptz, longest interval)
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp SET jit = off SET max_parallel_workers_per_gather = 0
SET enable_seqscan = off SET plan_cache_mode = force_generic_plan
AS $$
DECLARE
  newest bigint := outbox._newest_id();
  until timestamptz := clock_timestamp() + longest;
  to_id bigint := coalesce(its.walked_id, its.from_id - 1);
  most constant bigint := 16000;
  -- Mostly the walk rests where it was, so its first steps are short. One that is behind takes long ones: each step
  -- reads the whole BRIN index, which in a large log can take all the time of a call.
  step bigint := CASE WHEN its.walked_id IS NULL THEN 1000 ELSE most END;
  lowest bigint;
  first outbox._unnoted_acks;
BEGIN
  -- Only between two walks: an id is left behind by a walk that has read it after all its writers had ended.
  IF its.walked_id IS NULL AND its.drawn_at < writers_since AND its.settled_id < newest THEN
    SELECT its.drawn_id, newest, clock_timestamp() INTO its.settled_id, its.drawn_id, its.drawn_at;
  END IF;
  WHILE to_id < newest LOOP
    -- A time in the future is of another clock, and says nothing of the messages behind it.
    WITH unanswered AS (
      SELECT id, message_id, enqueued_at FROM outbox._unnoted_acks
      WHERE topic = its.topic AND consumer = its.consumer AND id BETWEEN to_id + 1 AND to_id + step)
    SELECT * INTO lowest, first.id, first.message_id, first.enqueued_at
    FROM (SELECT min(id) FROM unanswered) AS of_all
    LEFT JOIN (SELECT * FROM unanswered WHERE enqueued_at BETWEEN now() - its.timeout AND clock_timestamp()
               ORDER BY id LIMIT 1) AS in_time ON true;
    to_id := coalesce(first.id - 1, to_id + step);
    PERFORM outbox._note_acks(its, lowest, to_id, NULL) WHERE lowest <= to_id;
    step := least(2 * step, most);
    EXIT WHEN first.id IS NOT NULL OR clock_timestamp() >= until;
  END LOOP;
  its.walked_id := CASE WHEN first.id IS NULL AND to_id < newest THEN to_id END;
  IF its.walked_id IS NULL THEN
    its.awaited := first.message_id;
    its.awaited_since := first.enqueued_at;
  END IF;
  its.from_id := greatest(its.from_id, least(to_id, its.settled_id) + 1);
END
$$;
COMMENT ON FUNCTION outbox._walk_to_unacked IS 'moves on, for a limited time, to the first message that still has time';

-- The log lacks a message that was resent or has lapsed at a relay, and one that was parked when its segment left.
CREATE FUNCTION outbox._follow_messages(its outbox._expected_ack, moved outbox._missing_ack[]) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp SET jit = off SET plan_cache_mode = force_custom_plan
SET enable_nestloop = off
AS $$
DECLARE
  ids bigint[] := ARRAY(SELECT id FROM unnest(moved) ORDER BY id);
  one record;
BEGIN
  FOR one IN
    SELECT noted.message_id, logged.segment, logged.lane, logged.xid,
           outbox._published_at(logged.segment, logged.lane, logged.xid, id) AS published_at,
           coalesce(logged.state, CASE
             WHEN to_regclass('outbox._message_' || noted.segment) IS NOT NULL THEN 'dead'
             WHEN EXISTS (SELECT FROM outbox._dead_letter
                          WHERE message_id = noted.message_id AND replayed = ''
                            AND (resent_at IS NULL OR id <> noted.id) OFFSET 0) THEN 'dead'
             ELSE 'published' END) AS state
    FROM unnest(moved) AS noted
    LEFT JOIN (SELECT segment, lane, xid, id, state FROM outbox._logged_message
               WHERE id BETWEEN ids[1] AND ids[cardinality(ids)] AND id + 0 = ANY (ids)) AS logged USING (id)
  LOOP
    IF one.state = 'dead' THEN
      DELETE FROM outbox._missing_ack
      WHERE message_id = one.message_id AND consumer = its.consumer AND num_nonnulls(waived_at, failed_at) = 0;
      CONTINUE WHEN FOUND;
    END IF;
    one.published_at := CASE WHEN one.state IN ('published', 'dead')
                             THEN coalesce(one.published_at, clock_timestamp()) END;
    UPDATE outbox._missing_ack
    SET segment = coalesce(one.segment, segment), lane = coalesce(one.lane, lane), xid = coalesce(one.xid, xid),
        published_at = one.published_at,
        call_at = CASE WHEN num_nonnulls(waived_at, failed_at) = 0 THEN one.published_at + its.timeout ELSE call_at END
    WHERE message_id = one.message_id AND consumer = its.consumer;
  END LOOP;
END
$$;
COMMENT ON FUNCTION outbox._follow_messages IS 'starts or ends the wait for messages that are no longer held up';

CREATE FUNCTION outbox._check_held_up(its outbox._expected_ack, OUT checked_id bigint, OUT any_moved boolean)
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp SET jit = off SET enable_seqscan = off
AS $$
DECLARE
  most constant integer := 5000;
  moved outbox._missing_ack[];
BEGIN
  SELECT CASE WHEN count(*) = most THEN max(id) ELSE 0 END,
         array_agg(whole) FILTER (WHERE CASE
           WHEN EXISTS (SELECT FROM outbox._dead_letter
                        WHERE message_id = noted.message_id AND id = noted.id AND resent_at IS NULL OFFSET 0) THEN true
           WHEN EXISTS (SELECT FROM outbox._parked WHERE id = noted.id OFFSET 0) THEN false
           WHEN segment NOT IN (SELECT segment FROM outbox._log) THEN true
           ELSE outbox._message_state(segment, lane, xid, id) IS DISTINCT FROM 'pending' END)
  INTO checked_id, moved
  FROM (SELECT *, whole FROM outbox._missing_ack AS whole
        WHERE topic = its.topic AND consumer = its.consumer AND id > its.checked_id
          AND waived_at IS NULL AND published_at IS NULL
        ORDER BY id LIMIT most) AS noted;
  SELECT timeout INTO its.timeout FROM outbox._expected_ack
  WHERE topic = its.topic AND consumer = its.consumer AND moved IS NOT NULL FOR SHARE;
  any_moved := FOUND;
  PERFORM outbox._follow_messages(its, moved) WHERE any_moved;
END
$$;
COMMENT ON FUNCTION outbox._check_held_up IS 'looks at the next rows whose message had not reached Kafka';

-- A transaction that is older than the first subscription to outcomes takes no turn when it acknowledges, and notes no
-- outcome. So the answer can be told as late beside it, and its row then outlasts the acknowledgement.
CREATE FUNCTION outbox._tell_of_overlooked_acks() RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp SET jit = off SET enable_seqscan = off
AS $$
DECLARE
  longest_transaction constant interval := '1 day';
  first record;
BEGIN
  FOR first IN
    SELECT topic, min(since) AS since FROM outbox._outcome_subscription
    GROUP BY topic HAVING min(since) > now() - longest_transaction
  LOOP
    PERFORM outbox._end_noted_ack(noted, result, has_outcomes => true)
    FROM (SELECT noted, ack.result
          FROM outbox._missing_ack AS noted
          JOIN outbox._ack AS ack USING (message_id, consumer)
          WHERE topic = first.topic AND told_up_to > 0 AND enqueued_at < first.since
            AND coalesce(late_at, failed_at) IS NOT NULL AND waived_at IS NULL
          LIMIT 1000 FOR UPDATE OF noted SKIP LOCKED) AS overlooked
    WHERE outbox._try_turn((noted).message_id);
  END LOOP;
END
$$;
COMMENT ON FUNCTION outbox._tell_of_overlooked_acks IS 'notes acked_late for acknowledgements that could not do so';

CREATE FUNCTION outbox._look_for_late_acks() RETURNS boolean
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp SET lock_timeout = '50 ms'
AS $$
DECLARE
  before outbox._expected_ack;
  its outbox._expected_ack;
  held record;
  has_more boolean := false;
  -- A prepared transaction does not tell when it began.
  writers_since timestamptz := least(
    now(),
    (SELECT min(xact_start) FROM pg_stat_activity WHERE datname = current_database() AND backend_xid IS NOT NULL),
    (SELECT '-infinity'::timestamptz FROM pg_prepared_xacts WHERE database = current_database() LIMIT 1));
BEGIN
  FOR before IN SELECT * FROM outbox._expected_ack WHERE timeout IS NOT NULL LOOP
    BEGIN
      its := outbox._walk_to_unacked(before, writers_since, '200 ms');
      held := outbox._check_held_up(its);
      its.checked_id := held.checked_id;
      UPDATE outbox._expected_ack AS stored
      SET from_id = its.from_id, awaited = its.awaited, awaited_since = its.awaited_since, settled_id = its.settled_id,
          drawn_id = its.drawn_id, drawn_at = its.drawn_at, walked_id = its.walked_id, checked_id = its.checked_id
      WHERE stored = before AND its <> before;
      has_more := has_more OR held.any_moved OR its.walked_id IS NOT NULL AND its.drawn_at < writers_since;
    EXCEPTION WHEN lock_not_available THEN
      NULL;  -- The next call tries again.
    END;
  END LOOP;
  BEGIN
    PERFORM outbox._tell_of_overlooked_acks();
  EXCEPTION WHEN lock_not_available THEN
    NULL;
  END;
  RETURN has_more;
END
$$;
COMMENT ON FUNCTION outbox._look_for_late_acks() IS 'walks on for each expected consumer; true: more is to do at once';

CREATE FUNCTION outbox._save_missing_acks(segment integer, INOUT next_id bigint, INOUT last_id bigint)
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp SET jit = off SET enable_seqscan = off
SET max_parallel_workers_per_gather = 0
AS $$
DECLARE
  step constant bigint := 16000;
  lowest bigint := (SELECT min(from_id) FROM outbox._expected_ack WHERE timeout IS NOT NULL);
  leaf regclass := to_regclass('outbox._message_' || segment);
BEGIN
  IF lowest IS NULL OR leaf IS NULL THEN
    next_id := last_id + 1;
  ELSIF next_id = 0 THEN
    EXECUTE format('SELECT coalesce(min(id), 1), coalesce(max(id), 0)
                    FROM (SELECT id FROM %s WHERE id >= $1 OFFSET 0) AS unwalked', leaf)
    INTO next_id, last_id USING lowest;
  ELSE
    PERFORM outbox._note_acks(expected, next_id, next_id + step - 1, segment)
    FROM outbox._expected_ack AS expected WHERE timeout IS NOT NULL;
    next_id := next_id + step;
  END IF;
END
$$;
COMMENT ON FUNCTION outbox._save_missing_acks IS
  'one step before a segment leaves: begins with zeros, and is done when next_id is beyond last_id';

-- One statement, so that no row of outbox._missing_ack outlasts the acknowledgement that has made it void.
CREATE FUNCTION outbox._forget_acks(oldest_segment integer) RETURNS void
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
  WITH void AS (
    DELETE FROM outbox._missing_ack AS missing
    WHERE waived_at IS NOT NULL AND reason IS NULL AND segment < oldest_segment
       OR acked_at IS NULL AND EXISTS (SELECT FROM outbox._ack
                                       WHERE message_id = missing.message_id AND consumer = missing.consumer
                                         AND segment < oldest_segment OFFSET 0))
  DELETE FROM outbox._ack AS ack
  WHERE segment < oldest_segment
    -- Otherwise a discard would tell the sender to undo what was acknowledged.
    AND NOT EXISTS (SELECT FROM outbox._dead_letter
                    WHERE message_id = ack.message_id AND replayed = '' AND resent_at IS NULL AND discarded_at IS NULL
                      AND topic IN (SELECT topic FROM outbox._outcome_subscription))
$$;
COMMENT ON FUNCTION outbox._forget_acks IS 'deletes the acknowledgements of segments that have left';
