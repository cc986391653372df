-- What the extension does to an expected answer when an operator discards its message, or deletes its waiver.

CREATE FUNCTION outbox._end_answers_of_discarded(of_topic text, message_ids uuid[], OUT untold bigint)
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET jit = off
AS $$
DECLARE
  has_outcomes constant boolean := EXISTS (SELECT FROM outbox._outcome_subscription WHERE topic = of_topic);
  places tid[];
BEGIN
  untold := 0;
  IF NOT EXISTS (SELECT FROM outbox._expected_ack WHERE topic = of_topic) THEN
    RETURN;
  END IF;
  PERFORM outbox._take_turn(id) FROM unnest(message_ids) AS id WHERE has_outcomes;
  -- The letter may have outlasted its segment, so its row gets the newest one.
  WITH unanswered AS (
    SELECT message_id, consumer, key, enqueued_at, lane, id, letter.headers ->> 'traceparent' AS traceparent
    FROM outbox._dead_letter AS letter
    JOIN outbox._expected_ack AS expected ON expected.topic = of_topic
    WHERE message_id = ANY (message_ids) AND replayed = ''
      AND coalesce(letter.headers, '{}') @> ANY (coalesce(any_of, ARRAY[expected.headers]))
      AND NOT outbox._is_acked(message_id, consumer)),
  noted AS (
    INSERT INTO outbox._missing_ack AS stored
      (message_id, consumer, topic, key, enqueued_at, segment, lane, xid, id, traceparent)
    SELECT message_id, consumer, of_topic, key, enqueued_at, (SELECT max(segment) FROM outbox._log), lane, '0', id,
           traceparent
    FROM unanswered
    WHERE has_outcomes
    ON CONFLICT (message_id, consumer) DO UPDATE SET topic = of_topic WHERE stored.waived_at IS NULL
    RETURNING ctid)
  SELECT ARRAY(TABLE noted), (SELECT count(DISTINCT message_id) FROM unanswered WHERE NOT has_outcomes)
  INTO places, untold;
  PERFORM outbox._waive_discarded(places);
END
$$;
COMMENT ON FUNCTION outbox._end_answers_of_discarded IS
  'notes the outcomes of discarded dead letters; untold: how many expected an answer, and nobody subscribes';

CREATE FUNCTION outbox._warn_of_untold_discard(what text) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  RAISE WARNING USING
    MESSAGE = what || ', and nobody subscribes to the outcomes',
    DETAIL = 'The answer to a discarded message never becomes late, so its sender does not compensate.',
    HINT = 'Undo the work of these messages by hand: see outbox.settled_dead_letters. '
           'With outbox.subscribe_outcomes(), the sender learns of later discards.';
END
$$;
COMMENT ON FUNCTION outbox._warn_of_untold_discard IS 'a warning that a sender goes on waiting';

-- While the log has the message, an empty row stays. Without it the answer would be missing again, and not late.
CREATE FUNCTION outbox._delete_waiver() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off
AS $$
BEGIN
  UPDATE outbox._missing_ack SET key = NULL, waived_by = NULL, reason = NULL, error_code = NULL, traceparent = NULL
  WHERE message_id = OLD.message_id AND consumer = OLD.consumer;
  DELETE FROM outbox._missing_ack
  WHERE message_id = OLD.message_id AND consumer = OLD.consumer AND to_regclass('outbox._message_' || segment) IS NULL;
  RETURN OLD;
END
$$;
COMMENT ON FUNCTION outbox._delete_waiver IS 'the DELETE on outbox.waived_acks';

CREATE TRIGGER delete_waiver INSTEAD OF DELETE ON outbox.waived_acks
FOR EACH ROW EXECUTE FUNCTION outbox._delete_waiver();
COMMENT ON TRIGGER delete_waiver ON outbox.waived_acks IS 'lets an operator delete a waiver';
