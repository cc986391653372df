-- What a relay's consumer process does for answers: it applies those from Kafka, and calls the upkeep of outcomes.
--
-- An answer is applied in the batch that brings it. It enters the inbox of outbox.acks only if it is malformed, or if
-- another transaction holds its row, for which the batch must not wait.

CREATE FUNCTION outbox._apply_answers(partitions integer[], offsets bigint[], keys bytea[], payloads bytea[],
                                      all_headers jsonb[], OUT left_over bigint[])
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off SET enable_bitmapscan = off SET enable_indexscan = on SET jit = off
SET plan_cache_mode = force_generic_plan
AS $$
DECLARE
  given record;
  answer record;
  wanted uuid;
  noted outbox._missing_ack;
  acked outbox._missing_ack[];
  results jsonb[];
BEGIN
  left_over := '{}';
  FOR given IN SELECT * FROM unnest(keys, payloads, all_headers) WITH ORDINALITY AS one (key, payload, headers, n) LOOP
    answer := outbox._read_answer(given.key, given.payload, given.headers);
    wanted := outbox._id_in_key(answer.id_bytes);
    SELECT * INTO noted FROM outbox._missing_ack
    WHERE message_id = wanted AND consumer = answer.consumer AND answer.flaw IS NULL
    FOR UPDATE SKIP LOCKED;
    IF NOT FOUND THEN
      CONTINUE WHEN outbox._id_of_missing(answer.id_bytes, partitions[given.n], offsets[given.n]) IS NULL;
      IF answer.flaw IS NOT NULL
         OR EXISTS (SELECT FROM outbox._missing_ack WHERE message_id = wanted AND consumer = answer.consumer) THEN
        left_over := left_over || given.n;
      ELSE
        PERFORM outbox._note_unexpected_answer(wanted, answer.consumer);
      END IF;
    ELSIF answer.is_failure THEN
      PERFORM outbox._store_failure(wanted, answer.consumer, answer.error_code);
    ELSIF noted.acked_at IS NULL THEN
      PERFORM outbox._end_missing_ack(wanted, answer.consumer);
      acked := array_append(acked, noted);
      results := array_append(results, answer.result);
    END IF;
  END LOOP;
  PERFORM outbox._note_outcomes(acked, results, NULL);
END
$$;

-- Those that stay locked go to the end of the queue, for a time that grows with their wait.
CREATE FUNCTION outbox._apply_stored_answers(OUT applied integer)
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off SET enable_bitmapscan = off SET enable_indexscan = on SET jit = off
SET plan_cache_mode = force_generic_plan
AS $$
DECLARE
  ids constant uuid[] := (outbox._lock_next('outbox.acks', '-infinity', '-infinity', 1000, takes_expired => true)).ids;
  one record;
BEGIN
  applied := 0;
  FOR one IN
    SELECT ctid AS place, *, (outbox._read_answer(key, payload, headers)).flaw FROM outbox._inbox
    WHERE record_id = ANY (ids)
    ORDER BY id
  LOOP
    IF one.flaw IS NOT NULL THEN
      PERFORM outbox._note_failure(one.place, 1, NULL, 'OX007', 'malformed answer: ' || one.flaw);
    ELSIF outbox._apply_answers(ARRAY[one.partition], ARRAY[one."offset"], ARRAY[one.key], ARRAY[one.payload],
                                ARRAY[one.headers]) = '{}' THEN
      PERFORM outbox._drop_from_inbox(ARRAY[one.record_id]);
      applied := applied + 1;
    ELSE
      UPDATE outbox._inbox SET state = 'ready', due_at = now() + least((now() - read_at) / 4, '10 s')
      WHERE ctid = one.place;
    END IF;
  END LOOP;
END
$$;

-- Relays call this from 0.9 on, so its arguments and results never change. All times are by the clock of this server,
-- in microseconds of Unix time. The relay has asked Kafka for `ends` after it got `asked_after` as a `moment`. So all
-- answers until then are read once that `version` of outbox.acks has reached them. `done` is NULL if nothing is to do.
CREATE FUNCTION outbox._tend_answers(address text, version uuid, ends jsonb, asked_after bigint,
                                     INOUT read_until bigint, OUT moment bigint, OUT done integer)
LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lock_timeout = '1s' SET jit = off
AS $$
DECLARE
  acks outbox._subscription;
BEGIN
  PERFORM outbox._require_role('relay');
  moment := extract(epoch FROM clock_timestamp()) * 1000000;
  acks := outbox._subscription_named('outbox.acks');
  IF acks.name IS NULL THEN
    IF NOT EXISTS (TABLE outbox._expected_ack) AND NOT EXISTS (TABLE outbox._outcome_subscription) THEN
      RETURN;
    END IF;
    -- Where nothing is read from Kafka, only the address tells a clone from its original.
    PERFORM outbox._visit(address, '') WHERE NOT EXISTS (TABLE outbox._subscriptions_to_read);
  END IF;
  IF NOT outbox._may_hand_out(NULL) THEN
    RETURN;
  ELSIF acks.version = version AND outbox._has_read_answers(ends) THEN
    read_until := asked_after;
  END IF;
  PERFORM outbox._settle_skipped_answers();
  done := CASE WHEN (acks.handler).function IS NOT NULL AND NOT acks.paused
               THEN outbox._apply_stored_answers() ELSE 0 END;
  done := done + outbox._tend_outcomes(to_timestamp(read_until / 1000000.0));
END
$$;
