-- outbox.recover_subscription() lets a subscription go on whose positions are lost. Unlike a seek it repeats nothing on
-- purpose, and leaves the inbox alone.
--
-- Retention goes on while a subscription is stopped. So the call only allows the consumer process to skip what is
-- missing in Kafka's next answer, and that process reports the exact count.

CREATE FUNCTION outbox._skip_expired(wanted text, answer jsonb) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  report text;
BEGIN
  WITH skipped AS (
    UPDATE outbox._position AS moved
    SET next = told.first_offset, attempts = 0, first_failed_at = NULL, next_attempt_at = NULL, crashed_at = NULL
    FROM outbox._position AS before JOIN jsonb_populate_recordset(NULL::outbox._answer, answer) told USING (partition)
    WHERE before.subscription = wanted AND before.next < told.first_offset
      AND (moved.subscription, moved.partition) = (wanted, told.partition)
    RETURNING told.first_offset - before.next AS offsets)
  SELECT format('skipped %s of %s, which Kafka had deleted', outbox._plural(sum(offsets)::bigint, 'offset'),
                outbox._plural(count(*), 'partition'))
  INTO report
  FROM skipped
  HAVING count(*) > 0;
  UPDATE outbox._subscription SET skips_expired = false WHERE name = wanted;
  IF report IS NOT NULL THEN
    RAISE WARNING 'outbox: subscription "%" has %', wanted, report;
    UPDATE outbox._subscription SET last_error = report, last_error_at = now() WHERE name = wanted;
  END IF;
END
$$;
COMMENT ON FUNCTION outbox._skip_expired IS 'moves the partitions that retention has overtaken to their beginning';

-- Offsets mean nothing in another log, but timestamps survive. A copy has nothing new before the time of a partition's
-- last record. A replay can, since it is in the order of enqueuing and not of commits. So a partition begins earlier
-- where stored ids keep its records from acting again: by an hour, or from its start if the ids of all are stored. Ids
-- in the second half of their life do not count, since they might expire before their records are read.
CREATE FUNCTION outbox._start_in_other_log(its outbox._subscription, OUT knows_all boolean)
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  known_since timestamptz;
  margin constant interval := '1 hour';
BEGIN
  SELECT count(*) >= its.consumed, coalesce(min(consumed_at), 'infinity') INTO knows_all, known_since
  FROM outbox._consumed_id
  WHERE subscription = its.name AND its.deduplicate
    AND consumed_at > now() - outbox._inbox_retention() / 2;
  knows_all := knows_all AND NOT EXISTS (SELECT FROM outbox._position
                                         WHERE subscription = its.name AND start_at IS NULL);
  UPDATE outbox._position
  SET start_at = (
        SELECT CASE WHEN last_at IS NULL OR knows_all
                    THEN coalesce(least(last_at, nullif(start_at, 'infinity')), '-infinity')
                    ELSE least(last_at, greatest(last_at - margin, known_since, start_at)) END
        FROM to_timestamp(CASE WHEN last_ms BETWEEN 0 AND 1e14 AND (last_offset IS NOT NULL OR start_at IS NULL)
                               THEN last_ms / 1000.0 END) AS last_at),
      next = NULL, end_offset = NULL, last_offset = NULL, waiting_since = NULL, attempts = 0, first_failed_at = NULL,
      crashed_at = NULL
  WHERE subscription = its.name AND next IS NOT NULL;
  UPDATE outbox._position
  SET read_in_this_log = 0,
      start_at = CASE WHEN NOT keys_have_moved THEN start_at
                      ELSE (SELECT min(start_at) FROM outbox._position
                            WHERE subscription = its.name AND keys_have_moved) END
  WHERE subscription = its.name;
END
$$;
COMMENT ON FUNCTION outbox._start_in_other_log IS 'gives each partition a time to start at; false: records may repeat';

CREATE FUNCTION outbox._note_late_beginning(wanted text, answer jsonb) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  report constant text := (
    SELECT format('records may be lost, because Kafka has deleted the beginning of %s of the replaced topic',
                  outbox._plural(count(*), 'partition'))
    FROM outbox._position JOIN jsonb_populate_recordset(NULL::outbox._answer, answer) USING (partition)
    WHERE subscription = wanted AND next IS NULL AND read_in_this_log = 0 AND first_offset > 0
      AND (start_at = '-infinity' OR at_time = first_offset)
    HAVING count(*) > 0);
BEGIN
  IF report IS NOT NULL THEN
    RAISE WARNING 'outbox: subscription "%": %', wanted, report;
    UPDATE outbox._subscription SET last_error = report, last_error_at = now() WHERE name = wanted;
  END IF;
END
$$;
COMMENT ON FUNCTION outbox._note_late_beginning IS 'reports partitions whose place in another log may have expired';

CREATE FUNCTION outbox._recover_subscription(wanted text, caller text) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  its outbox._subscription;
  why_not text;
BEGIN
  PERFORM outbox._change_own_subscription(wanted, caller, 'outbox.recover_subscription');
  PERFORM outbox._require_positions(wanted);
  SELECT * INTO its FROM outbox._subscription WHERE name = wanted;
  why_not := CASE WHEN outbox._writes_table(wanted) THEN 'It is a mirror.'
                  WHEN its.code = 'function_crashed' THEN 'It has stopped because of its function.'
                  WHEN NOT its.stopped AND NOT its.paused THEN 'It is neither stopped nor paused.' END;
  IF why_not IS NOT NULL THEN
    RAISE object_not_in_prerequisite_state USING
      MESSAGE = format('cannot recover subscription "%s"', wanted), DETAIL = why_not,
      HINT = 'See state and reason in outbox.subscriptions.';
  ELSIF its.code = 'offsets_expired' THEN
    UPDATE outbox._subscription SET skips_expired = true WHERE name = wanted;
    RAISE WARNING USING
      MESSAGE = format('subscription "%s" skips what is lost: %s', wanted, split_part(its.reason, ';', 1)),
      DETAIL = 'It also skips what Kafka has deleted since. last_error in outbox.subscriptions will have the total.',
      HINT = 'A sender that still has the messages can publish them again with outbox.replay().';
  ELSIF NOT outbox._start_in_other_log(its) THEN
    RAISE WARNING USING
      MESSAGE = format('some records of subscription "%s" may act again', wanted),
      DETAIL = format('The partitions are read from their own times, of which the earliest is %s. A record is skipped '
                      'only if the subscription deduplicates, and has consumed its id within outbox.inbox_retention.',
                      (SELECT min(start_at) FROM outbox._position WHERE subscription = wanted)),
      HINT = 'If the topic begins with unread records that bear older timestamps, seek to ''earliest'' now.';
  END IF;
  PERFORM outbox._resume_subscription(wanted, current_user);
END
$$;
COMMENT ON FUNCTION outbox._recover_subscription IS 'outbox.recover_subscription() for a role';
