-- What an answer does to its row of outbox._missing_ack, and outbox.nack().

CREATE FUNCTION outbox._check_answer(message_id uuid, consumer text) RETURNS void
LANGUAGE plpgsql IMMUTABLE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  IF message_id IS NULL THEN
    RAISE null_value_not_allowed USING
      MESSAGE = 'message_id must not be null', DETAIL = 'It says which message is acknowledged.',
      HINT = 'Pass the header "id" of the record.';
  END IF;
  PERFORM outbox._check_name('consumer', consumer);
END
$$;
COMMENT ON FUNCTION outbox._check_answer IS 'an error unless an answer names a message and a consumer';

CREATE FUNCTION outbox._end_missing_ack(wanted uuid, of_consumer text) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp SET enable_seqscan = off
AS $$
BEGIN
  DELETE FROM outbox._missing_ack WHERE message_id = wanted AND consumer = of_consumer AND reason IS NULL;
  IF NOT FOUND THEN
    UPDATE outbox._missing_ack SET acked_at = clock_timestamp() WHERE message_id = wanted AND consumer = of_consumer;
  END IF;
END
$$;
COMMENT ON FUNCTION outbox._end_missing_ack IS 'deletes the row of an answer that has come, unless it has a waiver';

CREATE FUNCTION outbox._store_failure(wanted uuid, of_consumer text, code text) RETURNS boolean
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET jit = off
AS $$
DECLARE
  place tid;
BEGIN
  UPDATE outbox._missing_ack
  SET failed_at = clock_timestamp(), error_code = nullif(code, ''),
      call_at = CASE WHEN called_at IS NULL THEN clock_timestamp() END
  WHERE message_id = wanted AND consumer = of_consumer AND num_nonnulls(failed_at, waived_at) = 0
  RETURNING ctid INTO place;
  PERFORM outbox._wake_alerts(), outbox._tell_of_missing(ARRAY[place]) WHERE FOUND;
  RETURN FOUND;
END
$$;
COMMENT ON FUNCTION outbox._store_failure IS 'records the first failure of a locked answer; false for a repeat';

CREATE FUNCTION outbox.nack(message_id uuid, consumer text, error_code text DEFAULT NULL) RETURNS boolean
LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  PERFORM outbox._require_answering_role('outbox.nack');
  PERFORM outbox._check_answer(message_id, consumer);
  IF error_code <> '' THEN
    PERFORM outbox._check_name('error_code', error_code);
  END IF;
  IF NOT outbox._take_missing_ack(message_id, consumer) THEN
    RETURN false;
  END IF;
  RETURN outbox._store_failure(message_id, consumer, error_code);
END
$$;
COMMENT ON FUNCTION outbox.nack IS
  'records that a consumer has given up; false if it has answered before, or if nobody waits for its answer';
