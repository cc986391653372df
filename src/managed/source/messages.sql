-- outbox.messages, with the columns of the extension's view, so that an entity of an ORM can be mapped to either.

CREATE OR REPLACE FUNCTION outbox._text(value bytea) RETURNS text
LANGUAGE plpgsql STABLE STRICT SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  RETURN convert_from(value, 'UTF8');
EXCEPTION WHEN data_exception THEN
  RETURN NULL;
END
$$;

-- The console's lists call this on both kinds of database, and a source has no schemas.
CREATE OR REPLACE FUNCTION outbox._try_decode(payload bytea) RETURNS jsonb
LANGUAGE sql IMMUTABLE AS 'SELECT NULL::pg_catalog.jsonb';

-- It runs as the owner, so it serves only the view: who may insert into that is a producer.
CREATE OR REPLACE FUNCTION outbox._insert_message() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  IF TG_RELID <> 'outbox.messages'::regclass THEN
    RAISE trigger_protocol_violated USING MESSAGE = 'outbox._insert_message() is the trigger function of outbox.messages';
  ELSIF num_nonnulls(NEW.enqueued_at, NEW.lane, NEW.state, NEW.kafka_partition, NEW.kafka_offset) > 0 THEN
    RAISE generated_always USING
      MESSAGE = format('cannot insert a value into column "%s" of outbox.messages',
                       CASE WHEN NEW.enqueued_at IS NOT NULL THEN 'enqueued_at'
                            WHEN NEW.lane IS NOT NULL THEN 'lane' WHEN NEW.state IS NOT NULL THEN 'state'
                            WHEN NEW.kafka_partition IS NOT NULL THEN 'kafka_partition' ELSE 'kafka_offset' END),
      DETAIL = 'outbox fills enqueued_at, lane, state, kafka_partition and kafka_offset.',
      HINT = 'Insert message_id, topic, key, payload and headers only.';
  ELSIF num_nonnulls(NEW.key, NEW.key_bytes) = 2 OR num_nonnulls(NEW.payload, NEW.payload_bytes) = 2 THEN
    RAISE invalid_parameter_value USING
      MESSAGE = format('columns "%1$s" and "%1$s_bytes" are both given', CASE num_nonnulls(NEW.key, NEW.key_bytes) WHEN 2 THEN 'key' ELSE 'payload' END),
      DETAIL = 'The two columns hold the same value, one as text and one as bytes.', HINT = 'Give the text or the bytes.';
  END IF;
  NEW.message_id := outbox._store(NEW.topic, coalesce(convert_to(NEW.payload, 'UTF8'), NEW.payload_bytes), NEW.payload IS NOT NULL,
                                  coalesce(convert_to(NEW.key, 'UTF8'), NEW.key_bytes), NEW.headers, NULL, NULL, NEW.message_id);
  NEW.enqueued_at := clock_timestamp();
  NEW.state := 'pending';
  RETURN NEW;
END
$$;

-- With session_replication_role = replica the trigger does not fire, and the INSERT would be lost without a word. A default is
-- evaluated for each row all the same.
CREATE OR REPLACE FUNCTION outbox._refuse_as_replica() RETURNS bigint
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  RAISE object_not_in_prerequisite_state USING
    MESSAGE = 'cannot insert into outbox.messages while session_replication_role is replica',
    DETAIL = 'Triggers of views do not fire then, so nothing would be enqueued.', HINT = 'Call outbox.enqueue(), or SET session_replication_role = origin.';
END
$$;

-- To replace the view would wait for every transaction that has inserted into it.
IF installed IS NULL THEN
  CREATE VIEW outbox.messages WITH (security_barrier) AS
  SELECT m.message_id, m.topic, outbox._text(m.key) AS key, outbox._text(m.payload) AS payload, m.key AS key_bytes, m.payload AS payload_bytes,
         m.headers, m.enqueued_at, NULL::integer AS lane, m.state, NULL::integer AS kafka_partition, NULL::bigint AS kafka_offset
  FROM (SELECT o.message_id, o.topic, o.key, o.payload, o.headers, o.enqueued_at,
               CASE WHEN o.dead_reason IS NULL THEN 'pending' ELSE 'dead' END AS state
        FROM outbox._outgoing o
        UNION ALL
        SELECT s.message_id, s.topic, s.key, s.payload, s.headers, NULL, 'scheduled' FROM outbox._scheduled s) m
  WHERE pg_catalog.has_table_privilege('outbox._outgoing'::text, 'SELECT');
  COMMENT ON VIEW outbox.messages IS 'messages that are still in this database; producers see none. INSERT INTO it enqueues (topic, key, payload, headers, or key_bytes, payload_bytes)';
  CREATE TRIGGER enqueue INSTEAD OF INSERT ON outbox.messages FOR EACH ROW EXECUTE FUNCTION outbox._insert_message();
  ALTER VIEW outbox.messages ALTER COLUMN kafka_offset SET DEFAULT
    CASE WHEN pg_catalog.current_setting('session_replication_role') = 'replica' THEN outbox._refuse_as_replica() END;
END IF;
