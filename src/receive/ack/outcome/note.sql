-- Notes outcomes, in the transaction that decides them. The caller holds the lock of each answer until it commits, so
-- the notes of one answer become visible in the order of their ids.
--
-- told_up_to of outbox._missing_ack is the number of the newest subscription that has been told of the missing answer.
-- So no subscription is told twice, and upkeep.sql finds what a later one has not heard yet.

-- Acknowledgements come with `results`, and missing answers with `newest`.
CREATE FUNCTION outbox._note_outcomes(answers outbox._missing_ack[], results jsonb[], newest bigint) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan SET jit = off
AS $$
BEGIN
  INSERT INTO outbox._outcome (number, id, message_id, consumer, outcome, error_code, traceparent, key, result)
  SELECT number, nextval('outbox._inbox_id'), message_id, consumer, outcome,
         CASE WHEN outcome = 'failed' THEN error_code END, traceparent, key, result
  FROM ROWS FROM (unnest(results), unnest(answers)) AS answer (result)
  JOIN outbox._outcome_subscription USING (topic),
       LATERAL (SELECT CASE
         WHEN results IS NOT NULL
           THEN CASE WHEN number <= told_up_to OR num_nonnulls(waived_at, called_at) > 0 THEN 'acked_late'
                     ELSE 'acked' END
         WHEN late_at IS NOT NULL THEN 'late'
         WHEN failed_at IS NOT NULL THEN 'failed'
         ELSE 'discarded' END) AS decided (outcome)
  WHERE results IS NOT NULL
     OR number BETWEEN told_up_to + 1 AND newest AND (called_at < since) IS NOT TRUE;
END
$$;
COMMENT ON FUNCTION outbox._note_outcomes IS 'notes an outcome for each of these answers and its subscriptions';

CREATE FUNCTION outbox._tell_of_missing(places tid[]) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET jit = off
AS $$
DECLARE
  newest bigint;
  topics text[];
BEGIN
  SELECT max(number), array_agg(topic) INTO newest, topics FROM outbox._outcome_subscription;
  IF newest IS NOT NULL THEN
    PERFORM outbox._note_outcomes(ARRAY(SELECT missing FROM outbox._missing_ack AS missing WHERE ctid = ANY (places)),
                                  NULL, newest);
    UPDATE outbox._missing_ack SET told_up_to = newest
    WHERE ctid = ANY (places) AND topic = ANY (topics) AND told_up_to < newest;
  END IF;
END
$$;
COMMENT ON FUNCTION outbox._tell_of_missing IS 'notes late, failed or discarded for locked rows of outbox._missing_ack';

-- Kafka may have a discarded message all the same. So its row stays, and an answer that still comes is a late one.
CREATE FUNCTION outbox._waive_discarded(places tid[]) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET jit = off
AS $$
BEGIN
  WITH waived AS (
    UPDATE outbox._missing_ack
    SET waived_at = clock_timestamp(), waived_by = (SELECT outbox._acting_role()), reason = 'its message was discarded',
        published_at = coalesce(published_at, clock_timestamp()), call_at = NULL
    WHERE ctid = ANY (places)
    RETURNING ctid)
  SELECT ARRAY(TABLE waived) INTO places;
  PERFORM outbox._tell_of_missing(places);
END
$$;
COMMENT ON FUNCTION outbox._waive_discarded IS 'ends the wait for these locked answers, whose messages were discarded';
