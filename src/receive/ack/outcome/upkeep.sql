-- Finds the answers whose time is over, and moves noted outcomes into their inboxes. A consumer process calls this, for
-- its own database or for a source. It waits for no lock, and writes nothing while nothing changes.
--
-- Plans are often made while these tables are empty, so those that would read or sort all rows are turned off.

CREATE FUNCTION outbox._mark_late(of_topic text, of_consumer text, published_until timestamptz, most integer)
RETURNS integer
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off SET enable_bitmapscan = off SET enable_sort = off SET jit = off
SET plan_cache_mode = force_generic_plan
AS $$
DECLARE
  -- With the array in between, the planner hashes the unapplied answers however many it expects.
  places tid[] := ARRAY(
    SELECT place
    FROM (SELECT ctid AS place, message_id FROM outbox._missing_ack
          WHERE topic = of_topic AND consumer = of_consumer AND published_at <= published_until
            AND coalesce(late_at, failed_at, waived_at) IS NULL
            AND message_id::text NOT IN (
              SELECT unnest(ARRAY(SELECT id FROM outbox._unapplied_answers WHERE consumer = of_consumer)))
          ORDER BY published_at LIMIT most FOR UPDATE SKIP LOCKED) AS overdue
    WHERE outbox._claim_missing_ack(message_id, of_consumer));
BEGIN
  IF places <> '{}' THEN
    WITH marked AS (UPDATE outbox._missing_ack SET late_at = clock_timestamp() WHERE ctid = ANY (places) RETURNING ctid)
    SELECT ARRAY(TABLE marked) INTO places;
    PERFORM outbox._tell_of_missing(places);
  END IF;
  RETURN cardinality(places);
END
$$;
COMMENT ON FUNCTION outbox._mark_late IS 'decides that some answers are late, and returns how many';

CREATE FUNCTION outbox._catch_up(its outbox._outcome_subscription, most integer) RETURNS integer
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off SET enable_bitmapscan = off SET enable_sort = off SET jit = off
SET plan_cache_mode = force_generic_plan
AS $$
DECLARE
  places constant tid[] := ARRAY(
    SELECT place
    FROM (SELECT ctid AS place, message_id, consumer FROM outbox._missing_ack
          WHERE topic = its.topic AND told_up_to < its.number
            AND coalesce(late_at, failed_at) IS NOT NULL AND waived_at IS NULL
          ORDER BY told_up_to LIMIT most FOR UPDATE SKIP LOCKED) AS untold
    WHERE outbox._claim_missing_ack(message_id, consumer));
BEGIN
  IF places <> '{}' THEN
    PERFORM outbox._tell_of_missing(places);
  END IF;
  RETURN cardinality(places);
END
$$;
COMMENT ON FUNCTION outbox._catch_up IS 'tells a new subscription of some answers that were late or had failed before';

-- An outcome exists nowhere else, so it also enters an inbox that is full or paused.
CREATE FUNCTION outbox._move_outcomes(its outbox._outcome_subscription, most integer) RETURNS integer
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off SET enable_bitmapscan = off SET enable_sort = off SET jit = off
SET plan_cache_mode = force_generic_plan
AS $$
DECLARE
  most_bytes constant integer := 4000000;
  batch record;
BEGIN
  IF NOT EXISTS (SELECT FROM outbox._outcome WHERE number = its.number) THEN
    RETURN 0;
  ELSIF (outbox._lock_subscription((outbox._subscription_named(its.name)).version)).name IS NULL THEN
    RETURN 0;
  END IF;
  SELECT array_agg(place) AS places, array_agg(-1) AS partitions, array_agg(id) AS ids, array_agg(key) AS keys,
         array_agg(convert_to(result, 'UTF8')) AS payloads, array_agg(noted_at) AS times, count(*) AS size,
         array_agg(jsonb_strip_nulls(jsonb_build_object(
           'id', message_id, 'outcome', outcome, 'consumer', consumer, 'error_code', error_code,
           'traceparent', traceparent))) AS headers
  INTO batch
  FROM (SELECT ctid AS place, *, sum(bytes) OVER (ORDER BY id ROWS UNBOUNDED PRECEDING) - bytes AS bytes_before
        FROM outbox._outcome,
             LATERAL (SELECT coalesce(length(key), 0) + coalesce(octet_length(result), 0)) AS measured (bytes)
        WHERE number = its.number
        ORDER BY id LIMIT most) AS oldest
  WHERE bytes_before < most_bytes;
  DELETE FROM outbox._outcome WHERE ctid = ANY (batch.places);
  PERFORM outbox._store_in_inbox(its.name, batch.partitions, batch.ids, batch.keys, batch.payloads, batch.headers,
                                 batch.times, NULL, NULL, NULL);
  UPDATE outbox._subscription SET consumed = consumed + batch.size
  WHERE ctid = (SELECT outbox._place_of_subscription(its.name));
  RETURN batch.size;
END
$$;
COMMENT ON FUNCTION outbox._move_outcomes IS 'stores the oldest outcomes of a subscription, and returns how many';

-- Each loop ends after a full batch, which keeps the transaction short. Its order is random, so that nothing starves.
CREATE FUNCTION outbox._tend_outcomes(read_until timestamptz) RETURNS integer
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
DECLARE
  most constant integer := 2000;
  expected record;
  its outbox._outcome_subscription;
  marked integer := 0;
  moved integer := 0;
BEGIN
  IF (outbox._subscription_named('outbox.acks')).name IS NULL THEN
    read_until := now();
  END IF;
  FOR expected IN SELECT * FROM outbox._timed_expectations WHERE not_before <= read_until ORDER BY random() LOOP
    marked := marked + outbox._mark_late(expected.topic, expected.consumer, read_until - expected.timeout, most);
    EXIT WHEN marked >= most;
  END LOOP;
  FOR its IN SELECT * FROM outbox._outcome_subscription ORDER BY random() LOOP
    moved := moved + outbox._catch_up(its, most) + outbox._move_outcomes(its, most);
    EXIT WHEN moved >= most;
  END LOOP;
  RETURN marked + moved;
END
$$;
COMMENT ON FUNCTION outbox._tend_outcomes IS
  'one round, if all answers were read that Kafka had at read_until; returns how many rows it has dealt with';

CREATE FUNCTION outbox._look_at_outcome_inboxes(OUT any_unattended boolean)
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
DECLARE
  its outbox._subscription;
BEGIN
  -- outbox.unsubscribe() does not see the note of an open transaction.
  DELETE FROM outbox._outcome WHERE number NOT IN (SELECT number FROM outbox._outcome_subscription);
  FOR its IN
    SELECT named.* FROM outbox._outcome_subscription AS listed, outbox._subscription_named(listed.name) AS named
  LOOP
    SELECT any_unattended OR look.is_unattended INTO any_unattended
    FROM outbox._find_front(its.name) AS front,
         outbox._look_at_inbox(its.version, front.due_from, front.noted_from) AS look;
    CONTINUE WHEN its.rated = its.consumed AND its.rate = 0;
    CONTINUE WHEN (outbox._lock_subscription(its.version)).name IS NULL;
    UPDATE outbox._subscription
    SET rate = (consumed - rated) / greatest(extract(epoch FROM now() - rated_at), 1), rated = consumed,
        rated_at = CASE WHEN consumed > rated THEN now() END
    WHERE ctid = (SELECT outbox._place_of_subscription(its.name));
  END LOOP;
END
$$;
COMMENT ON FUNCTION outbox._look_at_outcome_inboxes IS 'does for these inboxes what its reader does for any other';
