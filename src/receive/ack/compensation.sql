-- outbox.on_missing_ack(), and the work list of its function (compensations.hpp).

CREATE TABLE outbox._missing_ack_handler (
  topic   text COLLATE "C" PRIMARY KEY,
  handler outbox._handler NOT NULL,
  role_id text,  -- see registration.sql
  since   timestamptz NOT NULL DEFAULT clock_timestamp()
);
COMMENT ON TABLE outbox._missing_ack_handler IS 'what outbox.on_missing_ack() has set';

CREATE FUNCTION outbox._on_missing_ack(role text, search_path text, of_topic text, function regproc) RETURNS void
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
  SELECT outbox._check_topic_name(of_topic);
  DELETE FROM outbox._missing_ack_handler WHERE topic = of_topic AND function IS NULL;
  SELECT outbox._check_arguments(function, 'on_missing_ack') WHERE function IS NOT NULL;
  INSERT INTO outbox._missing_ack_handler
  SELECT of_topic, outbox._make_handler(function, NULL, role, search_path) WHERE function IS NOT NULL
  ON CONFLICT (topic) DO UPDATE SET handler = excluded.handler, role_id = NULL;
  UPDATE outbox._missing_ack SET call_at = clock_timestamp() WHERE topic = of_topic AND call_at = 'infinity';
  SELECT outbox._bind_registrations();
$$;
COMMENT ON FUNCTION outbox._on_missing_ack IS 'outbox.on_missing_ack() for a role and its search_path';

CREATE FUNCTION outbox.on_missing_ack(topic text, function regproc) RETURNS void
LANGUAGE c VOLATILE AS 'MODULE_PATHNAME', 'outbox_on_missing_ack';
COMMENT ON FUNCTION outbox.on_missing_ack IS
  'has the function called once for each answer that fails or becomes late from now on; NULL: none';

-- The order is random, so that no topic starves another.
CREATE FUNCTION outbox._due_compensations(read_until timestamptz) RETURNS TABLE (message_id uuid, consumer text)
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp SET jit = off SET enable_nestloop = off
AS $$
#variable_conflict use_column
DECLARE
  its outbox._missing_ack_handler;
BEGIN
  IF NOT EXISTS (SELECT FROM outbox._subscription WHERE name = 'outbox.acks') THEN
    read_until := now();
  END IF;
  FOR its IN SELECT * FROM outbox._missing_ack_handler ORDER BY random() LOOP
    RETURN QUERY
    SELECT message_id, consumer
    FROM outbox._missing_ack AS missing
    WHERE topic = its.topic
      AND call_at BETWEEN its.since AND read_until
      AND NOT EXISTS (SELECT FROM outbox._unapplied_answers AS answer
                      WHERE answer.id = missing.message_id::text AND answer.consumer = missing.consumer)
    LIMIT 200
    FOR UPDATE OF missing SKIP LOCKED;
  END LOOP;
END
$$;
COMMENT ON FUNCTION outbox._due_compensations IS
  'some calls that are due, if all answers were read that Kafka had at read_until; none whose answer waits or is dead';

CREATE FUNCTION outbox._begin_compensation(wanted uuid, of_consumer text)
RETURNS TABLE (handler outbox._handler, role_id text, message_id uuid, topic text, key bytea, state text,
               error_code text)
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET jit = off
AS $$
#variable_conflict use_column
BEGIN
  PERFORM outbox._take_turn(wanted);
  IF EXISTS (SELECT FROM outbox._ack WHERE message_id = wanted AND consumer = of_consumer) THEN
    PERFORM outbox._end_missing_ack(wanted, of_consumer);
  END IF;
  RETURN QUERY
  UPDATE outbox._missing_ack AS missing SET called_at = clock_timestamp(), call_at = NULL, last_error = NULL
  FROM outbox._missing_ack_handler AS its
  WHERE message_id = wanted AND consumer = of_consumer AND its.topic = missing.topic
    AND (call_at BETWEEN since AND now()) IS TRUE  -- In this form it leaves the planner only the primary key.
  RETURNING handler, role_id, message_id, missing.topic, key, CASE WHEN failed_at IS NULL THEN 'late' ELSE 'failed' END,
            error_code;
END
$$;
COMMENT ON FUNCTION outbox._begin_compensation IS 'notes the call, and returns what it needs; no row if it is not due';

CREATE FUNCTION outbox._postpone_compensation(wanted uuid, of_consumer text, words text) RETURNS void
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp SET enable_seqscan = off
AS $$
  UPDATE outbox._missing_ack
  SET call_at = clock_timestamp() + interval '1 s' * 2 ^ least(attempts, 6), attempts = attempts + 1, last_error = words
  WHERE ctid = (SELECT ctid FROM outbox._missing_ack
                WHERE message_id = wanted AND consumer = of_consumer AND num_nonnulls(call_at) = 1
                FOR UPDATE SKIP LOCKED)
$$;
COMMENT ON FUNCTION outbox._postpone_compensation IS 'stores why a call has failed, and when it is tried again';

-- Anything can kill a process once. The commit is flushed, because the next crash may follow at once.
CREATE FUNCTION outbox._note_crashed_compensation(wanted uuid) RETURNS void
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
  SELECT set_config('synchronous_commit', 'local', true);
  UPDATE outbox._missing_ack
  SET last_error = words, call_at = CASE WHEN last_error = words THEN 'infinity' ELSE call_at END
  FROM (VALUES ('the process has died in the call; after a second time, register the function again')) AS crash (words)
  WHERE message_id = wanted AND call_at <= now();
$$;
COMMENT ON FUNCTION outbox._note_crashed_compensation IS 'notes a crash in a call, and stops it after the second';
