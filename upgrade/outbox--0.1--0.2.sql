\echo Use "ALTER EXTENSION outbox UPDATE" to load this file. \quit

-- Applications go on meanwhile. The tables of the log stay as they are: ADD COLUMN would wait for every open transaction that has
-- enqueued, and all others behind it. A change of a view locks out those who use it, so it waits for them only for a moment, and
-- outbox.messages, into which applications insert, comes last.
SET LOCAL search_path = pg_catalog, pg_temp;
SET LOCAL lock_timeout = '300ms';

-- ---- rights

CREATE FUNCTION outbox._grant_new_rights(producers_had text[], operators_had text[]) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  granted record;
BEGIN
  FOR granted IN
    SELECT a.grantee::regrole AS role, n.rights
    FROM (VALUES
      ('outbox._refuse_as_replica()'::regprocedure, ARRAY(SELECT unnest(outbox._producer_rights()) EXCEPT SELECT unnest($1))),
      ('outbox._rule(text)', ARRAY(SELECT unnest(outbox._operator_rights()) EXCEPT SELECT unnest($2)))) n (given, rights)
    JOIN pg_proc p ON p.oid = n.given, aclexplode(p.proacl) a
    WHERE a.grantee NOT IN (0, p.proowner)
  LOOP
    PERFORM outbox._change_rights(granted.rights, granted.role, true);
  END LOOP;
END
$$;
COMMENT ON FUNCTION outbox._grant_new_rights(text[], text[]) IS 'after an update: grants producers and operators what they did not have before';

CREATE FUNCTION outbox._revoke_function(function regprocedure) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  granted record;
BEGIN
  FOR granted IN
    SELECT DISTINCT a.grantee FROM pg_proc p, aclexplode(coalesce(p.proacl, acldefault('f', p.proowner))) a
    WHERE p.oid = $1 AND a.grantee <> p.proowner
  LOOP
    EXECUTE format('REVOKE ALL ON FUNCTION %s FROM %s', $1,
                   CASE granted.grantee WHEN 0 THEN 'PUBLIC' ELSE granted.grantee::regrole::text END);
  END LOOP;
END
$$;
COMMENT ON FUNCTION outbox._revoke_function(regprocedure) IS 'leaves a new function to its owner alone, whatever the owner''s default privileges are';

-- ---- a Kafka server names the database that publishes to it

CREATE FUNCTION outbox._adopt_servers() RETURNS void
LANGUAGE c VOLATILE AS 'MODULE_PATHNAME', 'outbox_adopt_servers';
COMMENT ON FUNCTION outbox._adopt_servers() IS 'this database publishes to its Kafka servers from now on: their option outbox.database names it';

CREATE OR REPLACE FUNCTION outbox.adopt() RETURNS bigint
LANGUAGE plpgsql VOLATILE SECURITY DEFINER
SET search_path = pg_catalog, pg_temp
SET lock_timeout = '10s'
SET row_security = off
AS $$
DECLARE
  old_generation integer;
  old_segments integer[];
  new_segment integer;
  new_layout integer;
  segment_number integer;
  copied bigint;
BEGIN
  PERFORM outbox._require_read_committed('outbox.adopt()', 'be older than messages that must be kept');
  PERFORM outbox._lock_log();
  PERFORM outbox._adopt_servers();

  SELECT max(i.generation) INTO old_generation FROM outbox._identity i;
  IF outbox._is_adopted() THEN
    RETURN 0;
  END IF;
  old_generation := coalesce(old_generation, 0);
  SELECT array_agg(s.segment ORDER BY s.segment) INTO old_segments
  FROM outbox._log s
  WHERE s.generation = old_generation AND to_regclass('outbox._message_' || s.segment) IS NOT NULL;

  -- Waits for the transactions that still write to the old segments: what they commit must be copied.
  FOREACH segment_number IN ARRAY coalesce(old_segments, '{}') LOOP
    EXECUTE format('LOCK TABLE outbox._message_%s IN SHARE MODE', segment_number);
  END LOOP;

  INSERT INTO outbox._identity
  SELECT old_generation + 1, t.system_identifier, t.database, t.extension, t.timeline, t.place, clock_timestamp()
  FROM outbox._this_identity() t;
  new_segment := outbox._open_segment();
  SELECT s.layout INTO new_layout FROM outbox._segment s WHERE s.segment = new_segment;

  EXECUTE format(
    'INSERT INTO outbox._message_%s (id, xid, enqueued_at, message_id, segment, lane, topic, key, payload, headers)
     SELECT m.id, pg_current_xact_id(), m.enqueued_at, m.message_id, $1,
            l.lanes[outbox._lane_of(m.topic, m.key, m.id, cardinality(l.lanes)) + 1], m.topic, m.key, m.payload, m.headers
     FROM outbox._message m
     LEFT JOIN outbox._layout l ON l.layout = $2 AND l.server = outbox._server_of(m.topic)
     JOIN outbox._segment s ON s.segment = m.segment
     LEFT JOIN outbox._cursors() c ON c.generation = $3 AND c.layout = s.layout AND c.lane = m.lane
     WHERE m.segment = ANY ($4)
       AND NOT (m.lane >= 0 AND c.lane IS NOT NULL
                AND (pg_visible_in_snapshot(m.xid, c.completed)
                     OR c.window_end IS NOT NULL AND m.id <= c.sent_id AND pg_visible_in_snapshot(m.xid, c.window_end)))
     ORDER BY m.id', new_segment)
  USING new_segment, new_layout, old_generation, old_segments;
  GET DIAGNOSTICS copied = ROW_COUNT;

  INSERT INTO outbox._segment_event (segment, event, at)
  SELECT s.segment, 'drained', clock_timestamp() FROM outbox._log s
  WHERE s.generation = old_generation AND s.state <> 'drained';
  RETURN copied;
END
$$;

-- ---- how many messages are parked and dead

CREATE VIEW outbox.failures AS
SELECT coalesce(p.topic, d.topic) COLLATE "default" AS topic, coalesce(p.messages, 0) AS parked, coalesce(d.messages, 0) AS dead
FROM (SELECT p.topic, count(*) AS messages FROM outbox._parked p GROUP BY p.topic) p
FULL JOIN (SELECT d.topic, count(*) AS messages FROM outbox._dead_letter d
           WHERE d.resent_at IS NULL AND d.discarded_at IS NULL GROUP BY d.topic) d ON d.topic = p.topic;
COMMENT ON VIEW outbox.failures IS 'a row for each topic with messages that are parked or dead; for monitoring, so without what is in them';
COMMENT ON COLUMN outbox.failures.topic IS 'Kafka topic';
COMMENT ON COLUMN outbox.failures.parked IS 'messages that wait for the topic, or behind an earlier message of their key';
COMMENT ON COLUMN outbox.failures.dead IS 'messages in outbox.dead_letters';
SELECT outbox._revoke_all('outbox.failures');
GRANT SELECT ON outbox.failures TO pg_monitor;

CREATE OR REPLACE FUNCTION outbox._monitor_rights() RETURNS text[]
LANGUAGE sql IMMUTABLE SET search_path = pg_catalog, pg_temp AS $$
  SELECT ARRAY[
    'USAGE ON SCHEMA outbox',
    'SELECT ON TABLE outbox.lanes', 'SELECT ON TABLE outbox.workers', 'SELECT ON TABLE outbox.segments',
    'SELECT ON TABLE outbox.failures',
    'EXECUTE ON FUNCTION outbox._default_server()', 'EXECUTE ON FUNCTION outbox._lane_counters()',
    'EXECUTE ON FUNCTION outbox._workers()', 'EXECUTE ON FUNCTION outbox._segment_waits()', 'EXECUTE ON FUNCTION outbox._bytes(regclass)', 'EXECUTE ON FUNCTION outbox.version()']
$$;

-- ---- DROP SCHEMA public CASCADE leaves the extension alone

UPDATE pg_extension SET extnamespace = 'pg_catalog'::regnamespace WHERE extname = 'outbox';
DELETE FROM pg_depend d USING pg_extension e
WHERE e.extname = 'outbox' AND d.classid = 'pg_extension'::regclass AND d.objid = e.oid AND d.refclassid = 'pg_namespace'::regclass;

-- ---- enqueue takes any type

CREATE TYPE outbox._headers;
CREATE FUNCTION outbox._headers_in(cstring) RETURNS outbox._headers LANGUAGE internal IMMUTABLE STRICT PARALLEL SAFE AS 'jsonb_in';
CREATE FUNCTION outbox._headers_out(outbox._headers) RETURNS cstring LANGUAGE internal IMMUTABLE STRICT PARALLEL SAFE AS 'jsonb_out';
CREATE FUNCTION outbox._headers_recv(internal) RETURNS outbox._headers LANGUAGE internal IMMUTABLE STRICT PARALLEL SAFE AS 'jsonb_recv';
CREATE TYPE outbox._headers (INPUT = outbox._headers_in, OUTPUT = outbox._headers_out, RECEIVE = outbox._headers_recv, LIKE = jsonb);
COMMENT ON TYPE outbox._headers IS 'headers of a message, given as jsonb, json or text';
COMMENT ON FUNCTION outbox._headers_in(cstring) IS 'reads headers as jsonb does';
COMMENT ON FUNCTION outbox._headers_recv(internal) IS 'reads headers in binary format as jsonb does';
COMMENT ON FUNCTION outbox._headers_out(outbox._headers) IS 'writes headers as jsonb does';

CREATE CAST (jsonb AS outbox._headers) WITHOUT FUNCTION AS IMPLICIT;
CREATE CAST (json AS outbox._headers) WITH INOUT AS IMPLICIT;
CREATE CAST (text AS outbox._headers) WITH INOUT AS IMPLICIT;
CREATE CAST (varchar AS outbox._headers) WITH INOUT AS IMPLICIT;
COMMENT ON CAST (jsonb AS outbox._headers) IS 'lets outbox.enqueue() take headers as jsonb';
COMMENT ON CAST (json AS outbox._headers) IS 'lets outbox.enqueue() take headers as json';
COMMENT ON CAST (text AS outbox._headers) IS 'lets outbox.enqueue() take headers as text';
COMMENT ON CAST (varchar AS outbox._headers) IS 'lets outbox.enqueue() take headers as varchar';

CREATE FUNCTION outbox.enqueue(topic text, payload anycompatible, key text DEFAULT NULL, headers outbox._headers DEFAULT NULL,
                               publish_at timestamptz DEFAULT NULL, dedup_key text DEFAULT NULL) RETURNS uuid
LANGUAGE c VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'outbox_enqueue_any';
CREATE FUNCTION outbox.enqueue(topic text, payload anycompatible, key "any", headers outbox._headers DEFAULT NULL,
                               publish_at timestamptz DEFAULT NULL, dedup_key text DEFAULT NULL) RETURNS uuid
LANGUAGE c VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'outbox_enqueue_any';
COMMENT ON FUNCTION outbox.enqueue(text, anycompatible, text, outbox._headers, timestamptz, text) IS
  'enqueues a message for a Kafka topic in the current transaction and returns its id; a row is published as its JSON, bytea byte for byte, all else as its text';
COMMENT ON FUNCTION outbox.enqueue(text, anycompatible, "any", outbox._headers, timestamptz, text) IS
  'enqueues a message for a Kafka topic in the current transaction and returns its id; a key of type bytea is published byte for byte, any other as its text';

-- ---- test suites

CREATE FUNCTION outbox.reset_for_tests() RETURNS void
LANGUAGE c VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lock_timeout = '10s'
AS 'MODULE_PATHNAME', 'outbox_reset_for_tests';
COMMENT ON FUNCTION outbox.reset_for_tests() IS 'removes all messages, published or not; only where a superuser has set outbox.allow_data_loss';

-- ---- what producers and operators may do

CREATE FUNCTION outbox._view_rights() RETURNS text[]
LANGUAGE sql IMMUTABLE SET search_path = pg_catalog, pg_temp AS $$
  SELECT ARRAY[
    'SELECT ON TABLE outbox.messages',
    'EXECUTE ON FUNCTION outbox._text(bytea)',
    'EXECUTE ON FUNCTION outbox._message_state(integer, integer, xid8, bigint)',
    'EXECUTE ON FUNCTION outbox._kafka_partition(integer, integer, xid8, bigint)',
    'EXECUTE ON FUNCTION outbox._kafka_offset(integer, integer, xid8, bigint)']
$$;
COMMENT ON FUNCTION outbox._view_rights() IS 'what it takes to select from outbox.messages; to see rows there takes SELECT on outbox._located_message';

CREATE OR REPLACE FUNCTION outbox._producer_rights() RETURNS text[]
LANGUAGE sql IMMUTABLE SET search_path = pg_catalog, pg_temp AS $$
  SELECT outbox._view_rights() || ARRAY[
    'USAGE ON SCHEMA outbox',
    'EXECUTE ON FUNCTION outbox.enqueue(text, text, text, jsonb, timestamptz, text)',
    'EXECUTE ON FUNCTION outbox.enqueue(text, json, text, jsonb, timestamptz, text)',
    'EXECUTE ON FUNCTION outbox.enqueue(text, jsonb, text, jsonb, timestamptz, text)',
    'EXECUTE ON FUNCTION outbox.enqueue(text, bytea, text, jsonb, timestamptz, text)',
    'EXECUTE ON FUNCTION outbox.enqueue(text, bytea, bytea, jsonb, timestamptz, text)',
    'EXECUTE ON FUNCTION outbox.enqueue(text, anycompatible, text, outbox._headers, timestamptz, text)',
    'EXECUTE ON FUNCTION outbox.enqueue(text, anycompatible, "any", outbox._headers, timestamptz, text)',
    'EXECUTE ON FUNCTION outbox._headers_in(cstring)', 'EXECUTE ON FUNCTION outbox.reset_for_tests()',
    'INSERT ON TABLE outbox.messages', 'EXECUTE ON FUNCTION outbox._refuse_as_replica()',
    'SELECT (message_id) ON TABLE outbox.messages']
$$;
COMMENT ON FUNCTION outbox._producer_rights() IS 'what outbox.grant_producer() grants';

CREATE OR REPLACE FUNCTION outbox._operator_rights() RETURNS text[]
LANGUAGE sql IMMUTABLE SET search_path = pg_catalog, pg_temp AS $$
  SELECT outbox._monitor_rights() || outbox._view_rights() || ARRAY[
    'SELECT ON TABLE outbox.dead_letters', 'SELECT ON TABLE outbox.topics',
    'SELECT ON TABLE outbox.settled_dead_letters', 'DELETE ON TABLE outbox.settled_dead_letters', 'SELECT ON TABLE outbox.parked_messages',
    'UPDATE (next_attempt_at) ON TABLE outbox.parked_messages', 'SELECT ON TABLE outbox._located_message',
    'EXECUTE ON FUNCTION outbox._find_id(uuid, text)',
    'EXECUTE ON FUNCTION outbox.get_message(uuid)',
    'EXECUTE ON FUNCTION outbox.explain(uuid)',
    'EXECUTE ON FUNCTION outbox.wait_published(uuid, interval)',
    'EXECUTE ON FUNCTION outbox.drain(interval)',
    'EXECUTE ON FUNCTION outbox.pause()', 'EXECUTE ON FUNCTION outbox.resume()',
    'EXECUTE ON FUNCTION outbox.roll()', 'EXECUTE ON FUNCTION outbox.set_lanes(integer, name)',
    'EXECUTE ON FUNCTION outbox.set_topic(text, integer, interval, interval, text, boolean, integer, name, text, text)',
    'EXECUTE ON FUNCTION outbox.reset_topic(text)',
    'EXECUTE ON FUNCTION outbox._rule(text)',
    'EXECUTE ON FUNCTION outbox.set_archive_function(regprocedure)',
    'EXECUTE ON FUNCTION outbox.adopt()',
    'EXECUTE ON FUNCTION outbox.resend(uuid, jsonb)',
    'EXECUTE ON FUNCTION outbox.resend_all(text, timestamptz, timestamptz, integer, integer)',
    'EXECUTE ON FUNCTION outbox.discard(uuid, text)',
    'EXECUTE ON FUNCTION outbox.replay(text, timestamptz, timestamptz, text)',
    'EXECUTE ON FUNCTION outbox.reset_counters()']
$$;
COMMENT ON FUNCTION outbox._operator_rights() IS 'what outbox.grant_operator() grants';

COMMENT ON FUNCTION outbox.grant_producer(regrole) IS 'lets the role of an application enqueue messages; of outbox.messages it sees only what its INSERT ... RETURNING returns';

-- The functions that are new.
SELECT outbox._revoke_function(p.oid) FROM pg_proc p
WHERE p.pronamespace = 'outbox'::regnamespace AND (p.prosrc = 'outbox_enqueue_any' OR p.proname IN (
  '_grant_new_rights', '_revoke_function', '_adopt_servers', '_headers_in', '_headers_out', '_headers_recv', 'reset_for_tests',
  '_view_rights'));

-- ---- views that cannot be updated need no trigger that says so

CREATE OR REPLACE FUNCTION outbox._refuse_change() RETURNS trigger
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  RAISE EXCEPTION USING
    ERRCODE = 'object_not_in_prerequisite_state',
    MESSAGE = CASE TG_OP
      WHEN 'INSERT' THEN format('a row cannot be inserted into outbox.%I', TG_TABLE_NAME)
      ELSE format('message "%s" of topic "%s" cannot be %s outbox.%I', OLD.message_id, OLD.topic,
                  CASE TG_OP WHEN 'UPDATE' THEN 'changed in' ELSE 'deleted from' END, TG_TABLE_NAME) END,
    DETAIL = TG_ARGV[0],
    -- TG_ARGV[1] is of an INSERT, [2] of an UPDATE, [3] of a DELETE.
    HINT = format(TG_ARGV[CASE TG_OP WHEN 'INSERT' THEN 1 WHEN 'UPDATE' THEN 2 ELSE 3 END], OLD.message_id);
END
$$;

DROP TRIGGER refuse_change ON outbox.topics;
DROP TRIGGER refuse_change ON outbox.lanes;
DROP TRIGGER refuse_change ON outbox.workers;
DROP TRIGGER refuse_change ON outbox.segments;
DROP TRIGGER refuse_change ON outbox.parked_messages;
DROP TRIGGER refuse_change ON outbox.messages;

-- ---- outbox.messages

CREATE OR REPLACE VIEW outbox.messages WITH (security_barrier) AS
SELECT l.message_id, l.topic, l.key, l.payload, l.key_bytes, l.payload_bytes, l.headers, l.enqueued_at, l.lane, l.state,
       l.kafka_partition, l.kafka_offset
FROM outbox._located_message l
WHERE has_table_privilege('outbox._located_message'::regclass, 'SELECT');
COMMENT ON VIEW outbox.messages IS 'all messages that retention still has, and those that are parked; producers see none. INSERT INTO it enqueues (topic, key, payload, headers, or key_bytes, payload_bytes)';
COMMENT ON COLUMN outbox.messages.headers IS 'headers: string, number, boolean, null, or an array of these for a repeated header';
