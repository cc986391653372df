-- outbox.get_payload(): the payload of a message, from the database or else from Kafka.

CREATE FUNCTION outbox._find_payload(message_id uuid, OUT payload bytea, OUT removed_digest bigint, OUT topic text,
                                     OUT kafka_partition integer, OUT kafka_offset bigint)
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off SET enable_indexscan = on SET enable_indexonlyscan = off SET enable_hashjoin = off SET enable_mergejoin = off
SET max_parallel_workers_per_gather = 0 SET jit = off
AS $$
DECLARE
  place record := outbox._state_of($1);
BEGIN
  IF place.state = 'scheduled' THEN
    SELECT s.payload_bytes, s.topic INTO payload, topic FROM outbox.scheduled_messages s WHERE s.message_id = $1;
  ELSIF place.state = 'dead' OR place.id IS NULL THEN
    SELECT d.payload, d.topic INTO payload, topic FROM outbox._dead_letter d WHERE d.message_id = $1 AND d.replayed = '';
  ELSE
    EXECUTE 'SELECT l.payload_bytes, l.removed_digest, l.topic, l.kafka_partition, l.kafka_offset FROM outbox._located_message l
             WHERE l.segment = $1 AND l.lane = $2 AND l.xid = $3 AND l.id = $4 AND l.message_id = $5'
    INTO payload, removed_digest, topic, kafka_partition, kafka_offset USING place.segment, place.lane, place.xid, place.id, $1;
  END IF;
  IF topic IS NULL THEN
    RAISE undefined_object USING
      MESSAGE = format('there is no message %s', coalesce($1::text, 'NULL')), DETAIL = 'It was not committed, or its segment was dropped.',
      HINT = 'Kafka may still have its record: see outbox.read_topic().';
  END IF;
END
$$;
COMMENT ON FUNCTION outbox._find_payload IS 'the payload of a message, or its digest and its receipt; an error for an unknown id';

CREATE FUNCTION outbox._fetch_payload(message_id uuid, digest bigint, topic text, kafka_partition integer, kafka_offset bigint) RETURNS bytea
LANGUAGE c VOLATILE STRICT AS 'MODULE_PATHNAME', 'outbox_fetch_payload';
COMMENT ON FUNCTION outbox._fetch_payload IS 'the payload of the record at this place; an error unless it has this id and digest';

CREATE FUNCTION outbox.get_payload(message_id uuid) RETURNS bytea
LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  message record;
BEGIN
  BEGIN
    message := outbox._find_payload($1);
    IF message.removed_digest IS NULL THEN
      RETURN message.payload;
    END IF;
    RAISE no_data_found;  -- The rollback of this block releases the locks of the segment before Kafka is waited for.
  EXCEPTION WHEN no_data_found THEN
  END;
  IF (message.kafka_partition >= 0 AND message.kafka_offset >= 0) IS NOT TRUE THEN
    RAISE object_not_in_prerequisite_state USING
      MESSAGE = format('the receipt of message %s has no offset', $1), DETAIL = 'Its payload is only in Kafka, which did not report the offset of the record.',
      HINT = 'Look for its id in the headers with outbox.read_topic(), from the time of its record.';
  END IF;
  RETURN outbox._fetch_payload($1, message.removed_digest, message.topic, message.kafka_partition, message.kafka_offset);
END
$$;
COMMENT ON FUNCTION outbox.get_payload(uuid) IS 'the payload of a message, from the database or else from Kafka by its receipt; NULL only for a tombstone';
