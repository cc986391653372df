-- The subscription outbox.acks reads answers from Kafka. record.sql says what they look like.

CREATE FUNCTION outbox._ack_record(topic text, partition integer, "offset" bigint, key bytea, payload bytea,
                                   headers jsonb, "timestamp" timestamptz) RETURNS void
LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  answer record := outbox._read_answer(key, payload, headers);
  message record := outbox._locate_by_key(answer.id_bytes);
  message_id uuid := coalesce(message.message_id, outbox._id_of_missing(answer.id_bytes, partition, "offset"));
  is_first boolean;
BEGIN
  -- The answer for another database must not become a dead record in this one, even if it is malformed.
  IF message_id IS NULL THEN
    PERFORM outbox._count_ignored_ack();
  ELSIF answer.flaw IS NOT NULL THEN
    PERFORM outbox._refuse_answer(answer.flaw);
  ELSIF answer.is_failure THEN
    PERFORM outbox.nack(message_id, answer.consumer, answer.error_code);
  ELSE
    -- Unlike PERFORM, an assignment starts no executor.
    is_first := outbox._store_ack(message_id, answer.consumer, answer.result, message.segment, message.topic);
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
