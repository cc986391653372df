-- The subscription outbox.acks reads answers from Kafka. The key of a failure is "failed:" and the message id. Up to
-- 0.7, a sender takes each record with the id as its key for a success, and ignores all others.

CREATE FUNCTION outbox._refuse_answer(why text) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  RAISE SQLSTATE 'OX007' USING
    MESSAGE = 'malformed answer: ' || why, DETAIL = 'Another attempt would not change that.',
    HINT = 'Fix the consumer, and discard the record. outbox.ack() records the answer by hand.';
END
$$;
COMMENT ON FUNCTION outbox._refuse_answer IS 'the error that makes a malformed answer dead at once';

-- Nobody knows whose message a key that is no id was meant for, so it becomes no dead record.
CREATE FUNCTION outbox._id_of_missing(id_bytes bytea, partition integer, "offset" bigint) RETURNS uuid
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp SET enable_seqscan = off
AS $$
DECLARE
  given text := encode(id_bytes, 'escape');
BEGIN
  IF given ~* '^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$' THEN
    RETURN (SELECT message_id FROM outbox._missing_ack WHERE message_id = given::uuid LIMIT 1);
  END IF;
  UPDATE outbox._subscription
  SET last_error = format('partition %s, offset %s: the answer was ignored, because its key is not a message id as '
                          'text of 36 characters', partition, "offset"),
      last_error_at = now()
  WHERE name = 'outbox.acks' AND last_error_at IS DISTINCT FROM now();
  RETURN NULL;
END
$$;
COMMENT ON FUNCTION outbox._id_of_missing IS 'the id in a key, if its message has left the log and is still known';

CREATE FUNCTION outbox._ack_record(topic text, partition integer, "offset" bigint, key bytea, payload bytea,
                                   headers jsonb, "timestamp" timestamptz) RETURNS void
LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  is_failure boolean := substr(key, 1, 7) = 'failed:';
  id_bytes bytea := CASE WHEN is_failure THEN substr(key, 8) ELSE key END;
  message record := outbox._locate_by_key(id_bytes);
  message_id uuid := coalesce(message.message_id, outbox._id_of_missing(id_bytes, partition, "offset"));
  consumer text := headers ->> 'consumer';
  result jsonb;
  is_first boolean;
BEGIN
  -- Before the record is checked: that of another database must not become a dead record in this one.
  IF message_id IS NULL THEN
    PERFORM outbox._count_ignored_ack();
  ELSIF coalesce(octet_length(consumer), 0) NOT BETWEEN 1 AND 255 THEN
    PERFORM outbox._refuse_answer('its header "consumer" is missing, empty or too long');
  ELSIF is_failure AND octet_length(headers ->> 'error_code') > 255 THEN
    PERFORM outbox._refuse_answer('its header "error_code" has more than 255 bytes');
  ELSIF is_failure THEN
    PERFORM outbox.nack(message_id, consumer, headers ->> 'error_code');
  ELSE
    BEGIN
      result := convert_from(nullif(payload, ''), 'UTF8')::jsonb;
    EXCEPTION WHEN data_exception THEN
      PERFORM outbox._refuse_answer('its payload is neither JSON nor empty');
    END;
    -- Unlike PERFORM, an assignment starts no executor.
    is_first := outbox._store_ack(message_id, consumer, result, message.segment, message.topic);
  END IF;
END
$$;
COMMENT ON FUNCTION outbox._ack_record IS 'the function of the subscription outbox.acks';

-- Without deduplication: repeats change nothing anyway, and two consumers may both copy the message's header id.
CREATE FUNCTION outbox.set_ack_topic(topic text, attempts integer DEFAULT 10) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  PERFORM outbox.unsubscribe(s.name) FROM outbox.subscriptions s
  WHERE s.name = 'outbox.acks' AND s.topic IS DISTINCT FROM $1;
  PERFORM outbox.subscribe('outbox.acks', $1, 'outbox._ack_record', attempts => $2, deduplicate => false)
  WHERE $1 IS NOT NULL;
END
$$;
COMMENT ON FUNCTION outbox.set_ack_topic IS 'subscribes to the topic on which consumers answer; NULL: none';
