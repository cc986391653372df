-- What a relay's consumer process does for answers: it applies those from Kafka, and calls the upkeep of outcomes.
--
-- An answer is applied in the batch that brings it. It enters the inbox of outbox.acks only if it is malformed, if
-- another transaction holds its row, for which the batch must not wait, or if an answer of its batch raises an error.

-- False if it has to wait in the inbox.
CREATE FUNCTION outbox._apply_answer(partition integer, "offset" bigint, key bytea, payload bytea, headers jsonb)
RETURNS boolean
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off SET plan_cache_mode = force_generic_plan
AS $$
DECLARE
  answer record := outbox._read_answer(key, payload, headers);
  wanted constant uuid := outbox._id_of_missing(answer.id_bytes, partition, "offset");
BEGIN
  IF wanted IS NULL THEN
    RETURN nextval('outbox._ignored_answers') IS NOT NULL;
  ELSIF answer.flaw IS NOT NULL THEN
    RETURN false;
  END IF;
  PERFORM FROM outbox._missing_ack WHERE message_id = wanted AND consumer = answer.consumer FOR UPDATE SKIP LOCKED;
  IF NOT FOUND THEN
    PERFORM outbox._note_unexpected_answer(wanted, answer.consumer);
    RETURN NOT EXISTS (SELECT FROM outbox._missing_ack WHERE message_id = wanted AND consumer = answer.consumer);
  ELSIF answer.is_failure THEN
    PERFORM outbox._store_failure(wanted, answer.consumer, answer.error_code);
  ELSE
    PERFORM outbox._store_ack(wanted, answer.consumer, answer.result);
  END IF;
  RETURN true;
END
$$;

-- Nearly all answers are acknowledgements that end their row. To apply those as a set takes half the time. Returns
-- their places in the arrays.
CREATE FUNCTION outbox._apply_plain_acks(keys bytea[], payloads bytea[], all_headers jsonb[]) RETURNS bigint[]
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off SET plan_cache_mode = force_generic_plan
AS $$
DECLARE
  plain record;
BEGIN
  WITH given AS MATERIALIZED (
    SELECT n, outbox._read_answer(key, payload, headers) AS answer
    FROM unnest(keys, payloads, all_headers) WITH ORDINALITY AS one (key, payload, headers, n)),
  first AS MATERIALIZED (
    SELECT DISTINCT ON (wanted, consumer) n, outbox._id_in_key((answer).id_bytes) AS wanted, (answer).*
    FROM given
    ORDER BY wanted, consumer, n)
  SELECT array_agg(n) AS numbers, array_agg(place) AS places, array_agg(noted) AS rows, array_agg(result) AS results
  INTO plain
  FROM (SELECT * FROM first WHERE flaw IS NULL AND NOT is_failure ORDER BY n) AS acked,
       LATERAL (SELECT ctid AS place, noted FROM outbox._missing_ack AS noted
                WHERE message_id = wanted AND consumer = acked.consumer AND waived_at IS NULL
                FOR UPDATE SKIP LOCKED) AS locked;
  DELETE FROM outbox._missing_ack WHERE ctid = ANY (plain.places);
  PERFORM outbox._note_outcomes(plain.rows, plain.results, NULL);
  RETURN plain.numbers;
END
$$;

-- Returns the places of those that need not wait in the inbox. After an error all of them wait there, and are applied
-- one by one. Otherwise a single record could fail its batch for ever.
CREATE FUNCTION outbox._apply_answers(partitions integer[], offsets bigint[], keys bytea[], payloads bytea[],
                                      all_headers jsonb[]) RETURNS bigint[]
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  applied bigint[];
BEGIN
  applied := outbox._apply_plain_acks(keys, payloads, all_headers);
  RETURN applied || ARRAY(
    SELECT n
    FROM unnest(partitions, offsets, keys, payloads, all_headers) WITH ORDINALITY
      AS given (partition, "offset", key, payload, headers, n)
    WHERE CASE WHEN n NOT IN (SELECT unnest(applied))
               THEN outbox._apply_answer(partition, "offset", key, payload, headers) END);
EXCEPTION WHEN data_exception OR integrity_constraint_violation OR program_limit_exceeded THEN
  RETURN '{}';
END
$$;

-- `error_code` and `reason` say why the answer is dead. These classes of errors would come again with each attempt.
CREATE FUNCTION outbox._try_answer(partition integer, "offset" bigint, key bytea, payload bytea, headers jsonb,
                                   OUT is_applied boolean, OUT error_code text, OUT reason text)
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  is_applied := outbox._apply_answer(partition, "offset", key, payload, headers);
  IF NOT is_applied THEN
    reason := 'malformed answer: ' || (outbox._read_answer(key, payload, headers)).flaw;
    error_code := CASE WHEN reason IS NOT NULL THEN 'OX007' END;
  END IF;
EXCEPTION WHEN data_exception OR integrity_constraint_violation OR program_limit_exceeded THEN
  error_code := SQLSTATE;
  reason := 'the answer could not be applied: ' || SQLERRM;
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
  outcome record;
BEGIN
  applied := 0;
  FOR one IN SELECT ctid AS place, * FROM outbox._inbox WHERE record_id = ANY (ids) ORDER BY id LOOP
    outcome := outbox._try_answer(one.partition, one."offset", one.key, one.payload, one.headers);
    IF outcome.error_code IS NOT NULL THEN
      PERFORM outbox._note_failure(one.place, 1, NULL, outcome.error_code, outcome.reason);
    ELSIF outcome.is_applied THEN
      PERFORM outbox._drop_from_inbox(ARRAY[one.record_id]);
      applied := applied + 1;
    ELSE
      UPDATE outbox._inbox SET state = 'ready', due_at = now() + least((now() - read_at) / 4, '10 s')
      WHERE ctid = one.place;
    END IF;
  END LOOP;
END
$$;

-- A relay calls this function. All times are by the clock of this server, in microseconds of Unix time. The relay has
-- asked Kafka for `ends` after it got `asked_after` as a `moment`. So all answers until then are read once that
-- `version` of outbox.acks has reached them. `done` is NULL if nothing is to do.
CREATE FUNCTION outbox._tend_answers(address text, version uuid, ends jsonb, asked_after bigint,
                                     INOUT read_until bigint, OUT moment bigint, OUT done integer)
LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off
SET lock_timeout = '100ms'
AS $$
DECLARE
  acks outbox._subscription;
  read_at timestamptz;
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
  read_at := CASE WHEN acks.name IS NULL THEN now() ELSE to_timestamp(read_until / 1000000.0) END;
  done := done + outbox._tend_outcomes(read_at) + outbox._forget_untimed_answers(read_at);
EXCEPTION WHEN lock_not_available THEN
  done := 0;  -- outbox.reset_for_tests() locks these tables in another order.
END
$$;
