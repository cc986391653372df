-- The ids of failed messages for pages.cpp, and the searches that a condition on outbox.messages cannot express.

-- A discarded message is still dead.
CREATE FUNCTION outbox._failed_ids(parked boolean, dead boolean, most integer) RETURNS bigint[]
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
  SELECT ARRAY(SELECT id
               FROM (SELECT id FROM outbox._parked WHERE parked
                     UNION ALL
                     SELECT id FROM outbox._dead_letter WHERE dead AND resent_at IS NULL
                     LIMIT most) AS failed
               ORDER BY id)
$$;
COMMENT ON FUNCTION outbox._failed_ids IS 'the ids of parked messages, of dead ones or of both, ascending';

-- BRIN gives no order. So this goes back through the ids in growing steps, until it has seen enough messages. The
-- oldest of those bounds the time of the newest ones. What was sent again has a new id and its old time, and would be a
-- poor bound.
CREATE FUNCTION outbox.latest_messages(topic text DEFAULT NULL, max_messages integer DEFAULT 20)
RETURNS SETOF outbox.messages
LANGUAGE plpgsql STABLE SECURITY DEFINER ROWS 20
SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_custom_plan
AS $$
#variable_conflict use_variable
DECLARE
  to_id bigint := (SELECT last_value FROM outbox._message_id);
  step bigint := greatest(2000, max_messages);
  times timestamptz[] := '{}';
BEGIN
  IF max_messages IS NULL OR max_messages NOT BETWEEN 0 AND 1000000 THEN
    RAISE invalid_parameter_value USING
      MESSAGE = format('max_messages cannot be %s', coalesce(max_messages::text, 'NULL')),
      DETAIL = 'It is 0 to 1000000.',
      HINT = 'For more, query outbox.messages with a condition on enqueued_at.';
  END IF;
  PERFORM outbox._require_one_topic(topic, 'outbox.latest_messages()') WHERE topic IS NOT NULL;
  WHILE to_id > 0 AND cardinality(times) < max_messages LOOP
    times := times || ARRAY(SELECT m.enqueued_at FROM outbox._logged_message AS m
                            WHERE m.id > to_id - step AND m.id <= to_id AND (topic IS NULL OR m.topic = topic)
                              AND (m.headers ?| '{outbox-resent, outbox-replayed}') IS NOT TRUE
                            ORDER BY m.enqueued_at DESC LIMIT max_messages - cardinality(times));
    to_id := to_id - step;
    step := step * 8;
  END LOOP;
  RETURN QUERY
  SELECT * FROM outbox.messages AS m
  WHERE (topic IS NULL OR m.topic = topic)
    AND m.enqueued_at >= (SELECT CASE WHEN count(*) = max_messages THEN min(at) ELSE '-infinity' END
                          FROM unnest(times) AS at)
  ORDER BY m.enqueued_at DESC, m.message_id DESC
  LIMIT max_messages;
END
$$;
COMMENT ON FUNCTION outbox.latest_messages(text, integer) IS
  'the newest rows of outbox.messages by enqueued_at, of one topic or of all; the newest is first';

CREATE FUNCTION outbox._latest_messages(topic text) RETURNS SETOF outbox.messages
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$ SELECT * FROM outbox.latest_messages($1) $$;
COMMENT ON FUNCTION outbox._latest_messages(text) IS 'outbox.latest_messages() for the console, under its older name';

-- The counters of topics begin anew with the server. No index lists the topics, so this reads a part of the log.
CREATE FUNCTION outbox._logged_topics() RETURNS TABLE (topic text)
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  most_bytes constant bigint := 64 * 1024 * 1024;
  log_bytes constant numeric := (SELECT sum(pg_relation_size(inhrelid)) FROM pg_inherits
                                 WHERE inhparent = 'outbox._message'::regclass);
BEGIN
  RETURN QUERY
  SELECT m.topic COLLATE "default"
  FROM outbox._message AS m TABLESAMPLE SYSTEM (100 * most_bytes / greatest(log_bytes, most_bytes)) REPEATABLE (0)
  UNION
  SELECT m.topic COLLATE "default"
  FROM outbox._message AS m
  WHERE m.id > (SELECT last_value - 100000 FROM outbox._message_id)
  LIMIT 5000;
END
$$;
COMMENT ON FUNCTION outbox._logged_topics() IS 'the topics of the newest 100,000 messages, and of a sample of the log';
