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
    SELECT a.grantee::regrole AS role,
           ARRAY(SELECT r FROM unnest(n.has) r WHERE r <> ALL (n.had) OR starts_with(r, 'EXECUTE ON FUNCTION outbox._')) AS rights
    FROM (VALUES ('outbox._refuse_as_replica()'::regprocedure, outbox._producer_rights(), $1),
                 ('outbox._rule(text)', outbox._operator_rights(), $2)) n (given, has, had)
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
  UPDATE outbox._released r SET segment = new_segment
  FROM outbox._message m WHERE m.segment = new_segment AND m.message_id = r.message_id AND m.id = r.id;

  INSERT INTO outbox._segment_event (segment, event, at)
  SELECT s.segment, 'drained', clock_timestamp() FROM outbox._log s
  WHERE s.generation = old_generation AND s.state <> 'drained';
  RETURN copied;
END
$$;
COMMENT ON FUNCTION outbox.adopt() IS 'after a restore, a copy or a clone: from now on this database publishes; copies what is unpublished into a new segment and returns how many messages. Waits (10 s at most) for writers that are still open; enqueue waits while it copies';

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

-- ---- DROP SCHEMA public CASCADE leaves the extension alone

UPDATE pg_extension SET extnamespace = 'pg_catalog'::regnamespace WHERE extname = 'outbox';
DELETE FROM pg_depend d USING pg_extension e
WHERE e.extname = 'outbox' AND d.classid = 'pg_extension'::regclass AND d.objid = e.oid AND d.refclassid = 'pg_namespace'::regclass;

-- ---- enqueue takes any type

CREATE TYPE outbox._topic_name;
CREATE FUNCTION outbox._topic_name_in(cstring) RETURNS outbox._topic_name LANGUAGE internal IMMUTABLE STRICT PARALLEL SAFE AS 'textin';
CREATE FUNCTION outbox._topic_name_out(outbox._topic_name) RETURNS cstring LANGUAGE internal IMMUTABLE STRICT PARALLEL SAFE AS 'textout';
CREATE FUNCTION outbox._topic_name_recv(internal) RETURNS outbox._topic_name LANGUAGE internal STABLE STRICT PARALLEL SAFE AS 'textrecv';
CREATE TYPE outbox._topic_name (
  INPUT = outbox._topic_name_in, OUTPUT = outbox._topic_name_out, RECEIVE = outbox._topic_name_recv, LIKE = text, CATEGORY = 'S');
COMMENT ON TYPE outbox._topic_name IS 'name of a topic, given as text, varchar or name';
COMMENT ON FUNCTION outbox._topic_name_in(cstring) IS 'reads a topic as text does';
COMMENT ON FUNCTION outbox._topic_name_recv(internal) IS 'reads a topic in binary format as text does';
COMMENT ON FUNCTION outbox._topic_name_out(outbox._topic_name) IS 'writes a topic as text does';

CREATE CAST (text AS outbox._topic_name) WITHOUT FUNCTION AS IMPLICIT;
CREATE CAST (varchar AS outbox._topic_name) WITHOUT FUNCTION AS IMPLICIT;
CREATE CAST (name AS outbox._topic_name) WITH INOUT AS IMPLICIT;
COMMENT ON CAST (text AS outbox._topic_name) IS 'lets outbox.enqueue() take a topic as text';
COMMENT ON CAST (varchar AS outbox._topic_name) IS 'lets outbox.enqueue() take a topic as varchar';
COMMENT ON CAST (name AS outbox._topic_name) IS 'lets outbox.enqueue() take a topic as name, such as TG_TABLE_NAME';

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

CREATE FUNCTION outbox.enqueue(topic outbox._topic_name, payload anycompatible, key text DEFAULT NULL, headers outbox._headers DEFAULT NULL,
                               publish_at timestamptz DEFAULT NULL, dedup_key text DEFAULT NULL) RETURNS uuid
LANGUAGE c VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'outbox_enqueue_any';
CREATE FUNCTION outbox.enqueue(topic outbox._topic_name, payload anycompatible, key "any", headers outbox._headers DEFAULT NULL,
                               publish_at timestamptz DEFAULT NULL, dedup_key text DEFAULT NULL) RETURNS uuid
LANGUAGE c VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'outbox_enqueue_any';
COMMENT ON FUNCTION outbox.enqueue(outbox._topic_name, anycompatible, text, outbox._headers, timestamptz, text) IS
  'enqueues a message for a Kafka topic in the current transaction and returns its id; a row is published as its JSON, bytea byte for byte, all else as its text';
COMMENT ON FUNCTION outbox.enqueue(outbox._topic_name, anycompatible, "any", outbox._headers, timestamptz, text) IS
  'enqueues a message for a Kafka topic in the current transaction and returns its id; a key of type bytea is published byte for byte, any other as its text';

CREATE TYPE outbox._bytes;
CREATE FUNCTION outbox._bytes_in(cstring) RETURNS outbox._bytes LANGUAGE internal IMMUTABLE STRICT PARALLEL SAFE AS 'byteain';
CREATE FUNCTION outbox._bytes_out(outbox._bytes) RETURNS cstring LANGUAGE internal IMMUTABLE STRICT PARALLEL SAFE AS 'byteaout';
CREATE FUNCTION outbox._bytes_recv(internal) RETURNS outbox._bytes LANGUAGE internal IMMUTABLE STRICT PARALLEL SAFE AS 'bytearecv';
CREATE TYPE outbox._bytes (
  INPUT = outbox._bytes_in, OUTPUT = outbox._bytes_out, RECEIVE = outbox._bytes_recv, LIKE = bytea, CATEGORY = 'S');
COMMENT ON TYPE outbox._bytes IS 'payload without a type that is read as bytea';
COMMENT ON FUNCTION outbox._bytes_in(cstring) IS 'reads a payload as bytea does';
COMMENT ON FUNCTION outbox._bytes_recv(internal) IS 'reads a payload in binary format as bytea does';
COMMENT ON FUNCTION outbox._bytes_out(outbox._bytes) IS 'writes a payload as bytea does';

CREATE DOMAIN outbox._cast_key AS bytea;
COMMENT ON DOMAIN outbox._cast_key IS 'key of a type that has an implicit cast to bytea';

CREATE FUNCTION outbox.enqueue(topic text, payload outbox._bytes, key outbox._cast_key, headers jsonb DEFAULT NULL,
                               publish_at timestamptz DEFAULT NULL, dedup_key text DEFAULT NULL) RETURNS uuid
LANGUAGE c VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'outbox_enqueue_bytea_key';
COMMENT ON FUNCTION outbox.enqueue(text, outbox._bytes, outbox._cast_key, jsonb, timestamptz, text) IS
  'the same as the variant for a payload and a key of type bytea, for a key that is cast to bytea implicitly';

-- ---- test suites

CREATE FUNCTION outbox.reset_for_tests() RETURNS void
LANGUAGE c VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lock_timeout = '10s'
AS 'MODULE_PATHNAME', 'outbox_reset_for_tests';
COMMENT ON FUNCTION outbox.reset_for_tests() IS 'removes all messages, published or not, and what deduplication remembers; only where a superuser has set outbox.allow_data_loss';

-- ---- resend, discard and replay are SQL

CREATE FUNCTION outbox._append(topic text, key bytea, payload bytea, headers jsonb, message_id uuid, enqueued_at timestamptz,
                               may_be_refused boolean DEFAULT false, OUT id bigint, OUT segment integer, OUT lane integer)
LANGUAGE c VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'outbox_append';
COMMENT ON FUNCTION outbox._append(text, bytea, bytea, jsonb, uuid, timestamptz, boolean) IS 'writes a message that was checked before into the log, with the message_id that it has; may_be_refused: by outbox.backlog_limit';

CREATE FUNCTION outbox._check_message(topic text, key bytea, payload bytea, headers jsonb) RETURNS void
LANGUAGE c VOLATILE AS 'MODULE_PATHNAME', 'outbox_check_message';
COMMENT ON FUNCTION outbox._check_message(text, bytea, bytea, jsonb) IS 'the error of outbox.enqueue() for this message, if there is one';

CREATE FUNCTION outbox._require_read_write(function text) RETURNS void
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  IF current_setting('transaction_read_only')::boolean THEN
    RAISE read_only_sql_transaction USING
      MESSAGE = format('cannot execute %s in a read-only transaction', $1),
      DETAIL = 'It writes in the caller''s transaction.',
      HINT = 'Call it in a READ WRITE transaction, on the primary.';
  END IF;
END
$$;
COMMENT ON FUNCTION outbox._require_read_write(text) IS 'an error that names the function, in a read-only transaction';

CREATE FUNCTION outbox._refuse_corrections(message text, detail text) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  RAISE invalid_parameter_value USING MESSAGE = $1, DETAIL = $2,
    HINT = 'Members are topic, key or key_base64, and payload or payload_base64; each is a string, or null for NULL.';
END
$$;
COMMENT ON FUNCTION outbox._refuse_corrections(text, text) IS 'the error for corrections that make no sense';

CREATE FUNCTION outbox._check_corrections(corrections jsonb) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  member text;
  kind text := jsonb_typeof(corrections);
BEGIN
  IF kind <> 'object' THEN
    PERFORM outbox._refuse_corrections('corrections must be a JSON object',
                                       format('They are a JSON %s.', CASE kind WHEN 'array' THEN kind ELSE 'scalar' END));
  END IF;
  FOR member, kind IN SELECT e.key, jsonb_typeof(e.value) FROM jsonb_each(corrections) e LOOP
    IF member NOT IN ('topic', 'key', 'key_base64', 'payload', 'payload_base64') THEN
      PERFORM outbox._refuse_corrections(format('corrections have an unknown member "%s"', member), 'Nothing else of a message can be changed.');
    ELSIF kind NOT IN ('string', 'null') THEN
      PERFORM outbox._refuse_corrections(format('member "%s" of corrections is neither a string nor null', member), format('It is a JSON %s.', kind));
    ELSIF member <> 'topic' AND corrections ? (member || '_base64') THEN
      PERFORM outbox._refuse_corrections(format('corrections have both "%1$s" and "%1$s_base64"', member), 'Only one of them can be meant.');
    END IF;
  END LOOP;
END
$$;
COMMENT ON FUNCTION outbox._check_corrections(jsonb) IS 'an error unless corrections have known members with strings or nulls';

CREATE FUNCTION outbox._corrected_bytes(corrections jsonb, member text, present bytea) RETURNS bytea
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  RETURN CASE WHEN corrections ? member THEN convert_to(corrections ->> member, 'UTF8')
              WHEN corrections ? (member || '_base64') THEN decode(corrections ->> (member || '_base64'), 'base64')
              ELSE present END;
EXCEPTION WHEN invalid_parameter_value THEN
  PERFORM outbox._refuse_corrections(format('member "%s_base64" of corrections is not base64', member),
                                     'It has a character that base64 does not use, or its end is missing.');
END
$$;
COMMENT ON FUNCTION outbox._corrected_bytes(jsonb, text, bytea) IS 'key or payload as corrections give it, else as it is';

CREATE FUNCTION outbox._corrected(letter outbox._dead_letter, corrections jsonb) RETURNS outbox._dead_letter
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  corrected outbox._dead_letter := letter;
  -- A replay or an earlier resend may have given it headers that enqueue refuses.
  ours text[] := ARRAY(SELECT name FROM jsonb_object_keys(letter.headers) name WHERE name LIKE 'outbox-%');
  why text;
  advice text;
BEGIN
  PERFORM outbox._check_corrections(corrections);
  corrected.topic := CASE WHEN corrections ? 'topic' THEN corrections ->> 'topic' ELSE letter.topic END;
  corrected.key := outbox._corrected_bytes(corrections, 'key', letter.key);
  corrected.payload := outbox._corrected_bytes(corrections, 'payload', letter.payload);
  PERFORM outbox._check_message(corrected.topic, corrected.key, corrected.payload, letter.headers - ours);
  RETURN corrected;
EXCEPTION WHEN data_exception OR program_limit_exceeded THEN
  -- One statement may correct many.
  GET STACKED DIAGNOSTICS why = PG_EXCEPTION_DETAIL, advice = PG_EXCEPTION_HINT;
  RAISE USING ERRCODE = SQLSTATE, MESSAGE = SQLERRM, HINT = advice,
    DETAIL = ltrim(format('%s The dead letter is "%s" of topic "%s".', why, letter.message_id, letter.topic));
END
$$;
COMMENT ON FUNCTION outbox._corrected(outbox._dead_letter, jsonb) IS 'a dead letter with other topic, key or payload, checked as a new message is';

CREATE FUNCTION outbox._refuse_no_dead_letter(message_id uuid, verb text) RETURNS void
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  only_dead text := format('Only dead letters can be %s.', verb);
  letter record;
  other record;
BEGIN
  SELECT max(d.topic) AS topic, bool_or(d.discarded_at IS NOT NULL) AS discarded INTO letter
  FROM outbox._dead_letter d WHERE d.message_id = $1;
  SELECT x.topic, x.state, x.waits_for INTO other FROM outbox.explain($1) x WHERE letter.topic IS NULL;
  IF other.topic IS NOT NULL THEN
    RAISE no_data_found USING
      MESSAGE = format('message "%s" of topic "%s" is %s and no dead letter', $1, other.topic, other.state),
      DETAIL = concat(only_dead, CASE
        WHEN other.waits_for IS NOT NULL THEN ' It is sent when the dead letter of its key that it waits for is resent or discarded.'
        WHEN other.state = 'parked' THEN ' It is sent when its topic works.' END),
      HINT = format('See outbox.explain(%L).%s', $1, CASE
        WHEN other.state = 'parked' AND other.waits_for IS NULL THEN ' It is a dead letter sooner with fewer attempts of outbox.set_topic().' END);
  END IF;
  RAISE no_data_found USING
    MESSAGE = format('there is no dead letter with message_id "%s"', $1),
    DETAIL = concat(only_dead, ' This one, of topic "' || letter.topic || '", was ' || CASE WHEN letter.discarded THEN 'discarded.' ELSE 'resent.' END),
    HINT = CASE WHEN letter.discarded THEN 'What is in outbox.settled_dead_letters can be enqueued anew.'
                ELSE format('See outbox.explain(%L) and outbox.dead_letters.', $1) END;
END
$$;
COMMENT ON FUNCTION outbox._refuse_no_dead_letter(uuid, text) IS 'the error for an id that is no dead letter, with what it is instead';

CREATE FUNCTION outbox._lock_dead_letter(message_id uuid, replayed text, topic text, OUT letter outbox._dead_letter)
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  waits boolean := pg_current_xact_id_if_assigned() IS NULL;
BEGIN
  IF waits THEN
    BEGIN
      SELECT * INTO letter FROM outbox._dead_letter d WHERE d.message_id = $1 AND d.replayed = $2 FOR UPDATE;
    EXCEPTION WHEN lock_not_available THEN
      RAISE lock_not_available USING
        MESSAGE = format('the dead letter "%s" of topic "%s" is locked', $1, $3),
        DETAIL = format('Another session is about to resend or discard it, or has locked outbox._dead_letter; lock_timeout is %s.',
                        current_setting('lock_timeout')),
        HINT = 'Repeat it when that one has ended, or raise lock_timeout.';
    END;
    RETURN;
  END IF;
  -- To catch the error of NOWAIT would take a subtransaction for each dead letter.
  SELECT * INTO letter FROM outbox._dead_letter d WHERE d.message_id = $1 AND d.replayed = $2 FOR UPDATE SKIP LOCKED;
  IF NOT FOUND THEN
    RAISE lock_not_available USING
      MESSAGE = format('another session is about to resend or discard the dead letter "%s" of topic "%s"', $1, $3),
      DETAIL = 'This transaction has written something already, so it does not wait for a dead letter.',
      HINT = 'Take each in a transaction of its own, or use outbox.resend_all().';
  END IF;
END
$$;
COMMENT ON FUNCTION outbox._lock_dead_letter(uuid, text, text) IS 'locks the row of a dead letter and returns it as it is then';

CREATE FUNCTION outbox._take_dead_letter(message_id uuid, verb text, OUT letter outbox._dead_letter)
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  oldest record;
BEGIN
  IF $1 IS NULL THEN
    RAISE null_value_not_allowed USING
      MESSAGE = 'message_id must not be null', DETAIL = 'A dead letter is found by its message_id.', HINT = 'See outbox.dead_letters.';
  END IF;
  SELECT d.replayed, d.topic INTO oldest FROM outbox._dead_letter d
  WHERE d.message_id = $1 AND coalesce(d.resent_at, d.discarded_at) IS NULL ORDER BY d.replayed LIMIT 1;
  IF FOUND THEN
    letter := outbox._lock_dead_letter($1, oldest.replayed, oldest.topic);
    IF letter.message_id IS NOT NULL AND letter.resent_at IS NULL AND letter.discarded_at IS NULL THEN
      RETURN;
    ELSIF EXISTS (SELECT FROM outbox.dead_letters d WHERE d.message_id = $1) THEN
      RAISE no_data_found USING
        MESSAGE = format('another session has just resent or discarded the dead letter "%s" of topic "%s"', $1, oldest.topic),
        DETAIL = 'There are more with this message_id, replayed copies; the oldest comes first.',
        HINT = 'Call it again for the next one.';
    END IF;
  END IF;
  PERFORM outbox._refuse_no_dead_letter($1, verb);
END
$$;
COMMENT ON FUNCTION outbox._take_dead_letter(uuid, text) IS 'the oldest dead letter with this id, locked; an error if there is none';

CREATE FUNCTION outbox._send_again(letter outbox._dead_letter) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  header jsonb := jsonb_build_object('outbox-resent', (letter.resends + 1)::text);
  place record := outbox._append(letter.topic, letter.key, letter.payload, coalesce(letter.headers, '{}') || header,
                                 letter.message_id, letter.enqueued_at);
BEGIN
  UPDATE outbox._dead_letter d
  SET id = place.id, lane = place.lane, resent_at = clock_timestamp(), resent_by = session_user, resends = d.resends + 1, blocks = false
  WHERE d.message_id = letter.message_id AND d.replayed = letter.replayed;
END
$$;
COMMENT ON FUNCTION outbox._send_again(outbox._dead_letter) IS 'appends a locked dead letter to the log, and notes where';

CREATE OR REPLACE FUNCTION outbox.resend(message_id uuid, corrections jsonb DEFAULT NULL) RETURNS void
LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET jit = off
AS $$
DECLARE
  letter outbox._dead_letter;
BEGIN
  PERFORM outbox._require_read_write('outbox.resend()');
  letter := outbox._take_dead_letter($1, 'sent again');
  IF corrections <> '{}' THEN
    letter := outbox._corrected(letter, corrections);
    -- The first correction keeps what was enqueued.
    UPDATE outbox._dead_letter d
    SET topic = letter.topic, key = letter.key, payload = letter.payload, corrected = true,
        original_topic = CASE WHEN d.corrected THEN d.original_topic ELSE d.topic END,
        original_key = CASE WHEN d.corrected THEN d.original_key ELSE d.key END,
        original_payload = CASE WHEN d.corrected THEN d.original_payload ELSE d.payload END
    WHERE d.message_id = letter.message_id AND d.replayed = letter.replayed;
  END IF;
  PERFORM outbox._send_again(letter);
END
$$;
COMMENT ON FUNCTION outbox.resend(uuid, jsonb) IS 'sends a dead letter again, behind the present messages of its key, with the same message_id; of several with this id (replayed copies) the oldest; corrections change its topic, key or payload before';

CREATE FUNCTION outbox._lock_free_dead_letters(first_ids bigint[], OUT locked bigint[])
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  half integer := cardinality(first_ids) / 2;
  too_late boolean;
BEGIN
  SELECT array_agg(l.first_id), bool_or(l.too_late) INTO locked, too_late
  FROM (SELECT d.first_id, d.resent_at IS NOT NULL OR d.discarded_at IS NOT NULL AS too_late
        FROM outbox._dead_letter seen JOIN outbox._dead_letter d USING (message_id, replayed)
        WHERE seen.first_id = ANY (first_ids) AND seen.resent_at IS NULL AND seen.discarded_at IS NULL
        FOR UPDATE OF d SKIP LOCKED) l;
  IF too_late THEN
    RAISE serialization_failure;
  END IF;
EXCEPTION WHEN serialization_failure THEN
  locked := CASE WHEN half > 0 THEN outbox._lock_free_dead_letters(first_ids[:half]) || outbox._lock_free_dead_letters(first_ids[half + 1:]) END;
END
$$;
COMMENT ON FUNCTION outbox._lock_free_dead_letters(bigint[]) IS 'locks those of these dead letters that no other session has or has dealt with';

CREATE OR REPLACE FUNCTION outbox.resend_all(topic text DEFAULT NULL, failed_since timestamptz DEFAULT NULL, failed_until timestamptz DEFAULT NULL,
                                  error_code integer DEFAULT NULL, max_messages integer DEFAULT NULL) RETURNS bigint
LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off SET enable_bitmapscan = off SET enable_hashjoin = off SET enable_mergejoin = off SET jit = off
AS $$
DECLARE
  batch bigint[];
  last_id bigint := -1;
  sent bigint := 0;
BEGIN
  IF max_messages < 0 THEN
    RAISE invalid_parameter_value USING
      MESSAGE = format('max_messages cannot be %s', max_messages),
      DETAIL = 'It is the largest number of dead letters to be sent again.', HINT = 'NULL is without a limit.';
  ELSIF topic ~ '[*%]' THEN
    RAISE invalid_parameter_value USING
      MESSAGE = format('topic "%s" is not the name of a topic', topic), DETAIL = 'outbox.resend_all() takes one topic, no prefix.',
      HINT = 'SELECT outbox.resend_all(d.topic) FROM (SELECT DISTINCT topic FROM outbox.dead_letters WHERE topic LIKE ...) d';
  END IF;
  PERFORM outbox._require_read_write('outbox.resend_all()');
  LOOP
    batch := ARRAY(
      SELECT d.first_id FROM outbox._dead_letter d
      WHERE d.resent_at IS NULL AND d.discarded_at IS NULL AND d.first_id > last_id
        AND ($1 IS NULL OR d.topic = $1) AND ($4 IS NULL OR d.error_code = $4)
        AND ($2 IS NULL OR d.last_failed_at >= $2) AND ($3 IS NULL OR d.last_failed_at < $3)
      ORDER BY d.first_id LIMIT least(1000, max_messages - sent));
    EXIT WHEN batch = '{}';
    last_id := batch[cardinality(batch)];
    batch := outbox._lock_free_dead_letters(batch);
    PERFORM outbox._send_again(d) FROM outbox._dead_letter d
    WHERE d.first_id = ANY (batch) AND d.resent_at IS NULL AND d.discarded_at IS NULL ORDER BY d.first_id;
    sent := sent + coalesce(cardinality(batch), 0);
  END LOOP;
  RETURN sent;
END
$$;
COMMENT ON FUNCTION outbox.resend_all(text, timestamptz, timestamptz, integer, integer) IS 'sends dead letters again, in the order in which they were enqueued: of a topic, that failed last at or after failed_since and before failed_until, with an error code, at most max_messages; NULL: no restriction. Leaves out those that another session is about to resend or discard. Returns how many';

CREATE OR REPLACE FUNCTION outbox.discard(message_id uuid, reason text) RETURNS void
LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET jit = off
AS $$
DECLARE
  letter outbox._dead_letter;
BEGIN
  IF $1 IS NOT NULL AND btrim(coalesce(reason, ''), E' \t\r\n') = '' THEN
    RAISE USING
      ERRCODE = CASE WHEN reason IS NULL THEN 'null_value_not_allowed' ELSE 'invalid_parameter_value' END,
      MESSAGE = format('reason for discarding message "%s" must not be %s', $1, CASE WHEN reason IS NULL THEN 'null' ELSE 'empty' END),
      DETAIL = 'A message that is discarded is never sent.', HINT = 'Say why, for those who look for it later.';
  END IF;
  PERFORM outbox._require_read_write('outbox.discard()');
  letter := outbox._take_dead_letter($1, 'discarded');
  UPDATE outbox._dead_letter d SET discarded_at = clock_timestamp(), discarded_by = session_user, discard_reason = $2, blocks = false
  WHERE d.message_id = letter.message_id AND d.replayed = letter.replayed;
END
$$;
COMMENT ON FUNCTION outbox.discard(uuid, text) IS 'gives a dead letter up: it is never sent; who did it, when and why is kept in outbox.settled_dead_letters. Of several with this id (replayed copies) the oldest';

CREATE FUNCTION outbox._replay_time() RETURNS timestamptz
LANGUAGE c VOLATILE AS 'MODULE_PATHNAME', 'outbox_replay_time';
COMMENT ON FUNCTION outbox._replay_time() IS 'the present time, and another one for each call';

CREATE OR REPLACE FUNCTION outbox.replay(topic text, since timestamptz, until timestamptz, target_topic text DEFAULT NULL) RETURNS bigint
LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
SET plan_cache_mode = force_custom_plan SET jit = off SET row_security = off
AS $$
DECLARE
  header jsonb := jsonb_build_object('outbox-replayed', to_char(outbox._replay_time() AT TIME ZONE 'UTC', 'YYYY-MM-DD"T"HH24:MI:SS.US"Z"'));
  first_segment integer;
BEGIN
  IF topic IS NULL THEN
    RAISE null_value_not_allowed USING
      MESSAGE = 'topic must not be null', DETAIL = 'The messages of one topic are published again.', HINT = 'Pass the name of a topic.';
  END IF;
  PERFORM outbox._require_read_write('outbox.replay()'), outbox._check_topic(topic), outbox._check_topic(target_topic);
  since := coalesce(since, '-infinity');
  -- A segment whose last writer had ended before `since` has nothing younger. When a segment was opened says nothing: copies,
  -- resent and adopted messages have their old time.
  SELECT min(s.segment) INTO first_segment FROM outbox._log s WHERE s.quiet_at IS NULL OR s.quiet_at + interval '1 minute' >= since;
  RETURN (
    SELECT count(outbox._append(coalesce(target_topic, $1), m.key_bytes, m.payload_bytes, coalesce(m.headers, '{}') || header,
                                m.message_id, m.enqueued_at, may_be_refused => true))
    FROM (SELECT l.key_bytes, l.payload_bytes, l.headers, l.message_id, l.enqueued_at
          FROM outbox._located_message l
          WHERE l.segment >= first_segment AND l.topic = $1 AND l.enqueued_at >= since AND l.enqueued_at < coalesce(until, 'infinity')
            AND l.state = 'published' AND (l.headers ? 'outbox-replayed') IS NOT TRUE
          ORDER BY l.id) m);
END
$$;
COMMENT ON FUNCTION outbox.replay(text, timestamptz, timestamptz, text) IS
  'publishes again what was published of a topic, enqueued from since until before until (NULL: no bound), as far as the log still has it: in order, with its message_id and the header outbox-replayed, to target_topic if given. Returns how many messages';

-- ---- deduplication

CREATE TABLE outbox._seen (
  seen_at    timestamptz NOT NULL,
  kind       "char"      NOT NULL,
  scope      text        COLLATE "C" NOT NULL,
  key        text        COLLATE "C" NOT NULL,
  message_id uuid,
  PRIMARY KEY (kind, scope, key)
) WITH (vacuum_truncate = off, autovacuum_vacuum_scale_factor = 0.02);
CREATE INDEX _seen_oldest ON outbox._seen (kind, seen_at) WHERE seen_at < 'infinity';
COMMENT ON TABLE outbox._seen IS 'kind d: a topic (scope) and a dedup_key, with the message that has them; kind c: a consumer (scope) and the id of a message that it has consumed';

CREATE FUNCTION outbox._remember(kind "char", scope text, key text, message_id uuid, since timestamptz, OUT is_new boolean, OUT earlier uuid)
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp SET enable_seqscan = off
AS $$
DECLARE
  seen record;
BEGIN
  LOOP
    -- This waits for a transaction that has inserted the same key, and goes on if that one rolls back.
    INSERT INTO outbox._seen VALUES (clock_timestamp(), $1, $2, $3, $4) ON CONFLICT DO NOTHING;
    is_new := FOUND;
    EXIT WHEN is_new;
    SELECT s.message_id, s.seen_at, s.ctid AS place INTO seen FROM outbox._seen s WHERE s.kind = $1 AND s.scope = $2 AND s.key = $3;
    earlier := seen.message_id;
    EXIT WHEN seen.seen_at >= since;
    DELETE FROM outbox._seen s WHERE s.ctid = seen.place;
  END LOOP;
END
$$;
COMMENT ON FUNCTION outbox._remember("char", text, text, uuid, timestamptz) IS 'stores a key unless it was stored at or after `since`; else tells with which message';

CREATE FUNCTION outbox.consume_once(consumer text, message_id text) RETURNS boolean
LANGUAGE c VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'outbox_consume_once';
COMMENT ON FUNCTION outbox.consume_once(text, text) IS 'true once for each consumer and message, in the current transaction, for outbox.inbox_retention: act on the message if it is true';

-- ---- scheduled messages

CREATE TABLE outbox._scheduled (
  publish_at  timestamptz NOT NULL,
  id          bigint      NOT NULL,
  xid         xid8        NOT NULL,
  enqueued_at timestamptz NOT NULL,
  message_id  uuid        PRIMARY KEY,
  topic       text        COLLATE "C" NOT NULL,
  key         bytea,
  payload     bytea,
  headers     jsonb,
  dedup_key   text        COLLATE "C"
) WITH (vacuum_truncate = off);
CREATE INDEX _scheduled_order ON outbox._scheduled (publish_at, id);
COMMENT ON TABLE outbox._scheduled IS 'messages that wait for their publish_at; id is the order of the calls';

CREATE TABLE outbox._released (
  message_id uuid    PRIMARY KEY,
  id         bigint  NOT NULL,
  segment    integer NOT NULL
);
CREATE INDEX _released_segment ON outbox._released (segment);
COMMENT ON TABLE outbox._released IS 'the id in the log of messages that were scheduled, which is not the one in their message_id; kept as long as the message';

DO $$
DECLARE
  name text;
BEGIN
  FOREACH name IN ARRAY ARRAY['_scheduled', '_released'] LOOP
    EXECUTE format(
      'CREATE TRIGGER ignore_replicated BEFORE INSERT ON outbox.%1$s FOR EACH ROW EXECUTE FUNCTION outbox._ignore_replicated();
       CREATE TRIGGER guard_truncate BEFORE TRUNCATE ON outbox.%1$s FOR EACH STATEMENT EXECUTE FUNCTION outbox._guard_change();
       ALTER TABLE outbox.%1$s ENABLE ALWAYS TRIGGER ignore_replicated, ENABLE ALWAYS TRIGGER guard_truncate;
       COMMENT ON TRIGGER ignore_replicated ON outbox.%1$s IS ''leaves out what a subscription brings from another server'';
       COMMENT ON TRIGGER guard_truncate ON outbox.%1$s IS ''refuses TRUNCATE'';', name);
  END LOOP;
END
$$;

CREATE VIEW outbox.scheduled_messages AS
SELECT s.message_id, s.topic, outbox._text(s.key) AS key, outbox._text(s.payload) AS payload, s.key AS key_bytes,
       s.payload AS payload_bytes, s.headers, s.enqueued_at, s.publish_at, s.dedup_key
FROM (SELECT * FROM outbox._scheduled) s;
COMMENT ON VIEW outbox.scheduled_messages IS 'messages that wait for their publish_at; outbox.cancel() and outbox.reschedule() change them';
COMMENT ON COLUMN outbox.scheduled_messages.message_id IS 'id of the message, as outbox.enqueue() returned it';
COMMENT ON COLUMN outbox.scheduled_messages.topic IS 'Kafka topic';
COMMENT ON COLUMN outbox.scheduled_messages.key IS 'key as text, NULL where it is not text; the bytes are in key_bytes';
COMMENT ON COLUMN outbox.scheduled_messages.payload IS 'payload as text, NULL where it is not text; the bytes are in payload_bytes';
COMMENT ON COLUMN outbox.scheduled_messages.key_bytes IS 'key byte for byte';
COMMENT ON COLUMN outbox.scheduled_messages.payload_bytes IS 'payload byte for byte; NULL is a tombstone';
COMMENT ON COLUMN outbox.scheduled_messages.headers IS 'headers as enqueued';
COMMENT ON COLUMN outbox.scheduled_messages.enqueued_at IS 'when outbox.enqueue() was called';
COMMENT ON COLUMN outbox.scheduled_messages.publish_at IS 'it is not published before this time';
COMMENT ON COLUMN outbox.scheduled_messages.dedup_key IS 'its dedup_key, if it has one';

CREATE FUNCTION outbox._release_due(INOUT first_at timestamptz, INOUT first_id bigint, OUT more boolean)
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off SET enable_bitmapscan = off SET plan_cache_mode = force_generic_plan
AS $$
DECLARE
  moment timestamptz := clock_timestamp();
BEGIN
  WITH due AS (
    SELECT s.message_id, s.publish_at, s.id, coalesce(octet_length(s.payload), 0) AS bytes FROM outbox._scheduled s
    WHERE (s.publish_at, s.id) >= (first_at, first_id) AND s.publish_at <= moment
    ORDER BY s.publish_at, s.id LIMIT 1000 FOR UPDATE SKIP LOCKED),
  summed AS (SELECT d.message_id, sum(d.bytes) OVER (ORDER BY d.publish_at, d.id) - d.bytes AS bytes_before FROM due d),
  taken AS (
    DELETE FROM outbox._scheduled s WHERE s.message_id = ANY (ARRAY(SELECT u.message_id FROM summed u WHERE u.bytes_before < 8000000))
    RETURNING s.*),
  appended AS (
    SELECT t.message_id, outbox._append(t.topic, t.key, t.payload, t.headers, t.message_id, moment) AS place
    FROM taken t ORDER BY t.publish_at, t.id)
  INSERT INTO outbox._released SELECT a.message_id, (a.place).id, (a.place).segment FROM appended a;
  more := FOUND;
  SELECT s.publish_at, s.id INTO first_at, first_id FROM outbox._scheduled s
  WHERE (s.publish_at, s.id) >= (first_at, first_id) ORDER BY s.publish_at, s.id LIMIT 1;
  more := more AND first_at <= moment;
END
$$;
COMMENT ON FUNCTION outbox._release_due(timestamptz, bigint) IS 'moves some due messages into the log, from a place in their order on; returns the place of the first one that is left, and whether to go on at once';

CREATE FUNCTION outbox._announce_due(publish_at timestamptz) RETURNS void
LANGUAGE c VOLATILE STRICT AS 'MODULE_PATHNAME', 'outbox_announce_due';
COMMENT ON FUNCTION outbox._announce_due(timestamptz) IS 'tells the worker at commit that a message is due at this time';

CREATE FUNCTION outbox.cancel(message_id uuid) RETURNS boolean
LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off
AS $$
DECLARE
  cancelled record;
BEGIN
  IF $1 IS NULL THEN
    RAISE null_value_not_allowed USING
      MESSAGE = 'message_id must not be null', DETAIL = 'A scheduled message is found by its message_id.', HINT = 'See outbox.scheduled_messages.';
  END IF;
  PERFORM outbox._require_read_write('outbox.cancel()');
  DELETE FROM outbox._scheduled s WHERE s.message_id = $1 RETURNING s.topic, s.dedup_key INTO cancelled;
  IF cancelled.dedup_key IS NOT NULL THEN
    DELETE FROM outbox._seen s WHERE s.kind = 'd' AND s.scope = cancelled.topic AND s.key = cancelled.dedup_key AND s.message_id = $1;
  END IF;
  RETURN cancelled.topic IS NOT NULL;
END
$$;
COMMENT ON FUNCTION outbox.cancel(uuid) IS 'removes a scheduled message and frees its dedup_key; false if it is not scheduled, or not any more';

CREATE FUNCTION outbox.reschedule(message_id uuid, publish_at timestamptz) RETURNS boolean
LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off
AS $$
BEGIN
  IF $1 IS NULL OR $2 IS NULL THEN
    RAISE null_value_not_allowed USING
      MESSAGE = format('%s must not be null', CASE WHEN $1 IS NULL THEN 'message_id' ELSE 'publish_at' END),
      DETAIL = 'A scheduled message is found by its message_id, and gets another time.', HINT = 'With now() it is published at once.';
  END IF;
  PERFORM outbox._require_read_write('outbox.reschedule()'), outbox._announce_due($2);
  UPDATE outbox._scheduled s SET publish_at = $2 WHERE s.message_id = $1;
  RETURN FOUND;
END
$$;
COMMENT ON FUNCTION outbox.reschedule(uuid, timestamptz) IS 'gives a scheduled message another publish_at; false if it is not scheduled, or not any more';

-- ---- the states delivered and acked

CREATE TABLE outbox._watched_group (
  topic      text COLLATE "C" NOT NULL,
  name       text NOT NULL,
  version    uuid NOT NULL DEFAULT gen_random_uuid(),
  committed  bigint[],
  end_offset bigint[],
  error      text,
  PRIMARY KEY (topic, name)
) WITH (fillfactor = 50);
COMMENT ON TABLE outbox._watched_group IS 'what outbox.watch_group() has set, with the offsets that Kafka told last; element 1 is partition 0';

CREATE TABLE outbox._expected_ack (
  topic         text COLLATE "C" NOT NULL,
  consumer      text NOT NULL,
  timeout       interval,
  from_id       bigint NOT NULL,
  awaited       uuid,
  awaited_since timestamptz,
  settled_id    bigint NOT NULL,
  drawn_id      bigint NOT NULL,
  drawn_at      timestamptz NOT NULL,
  PRIMARY KEY (topic, consumer)
) WITH (fillfactor = 50);
COMMENT ON TABLE outbox._expected_ack IS 'what outbox.expect_ack() has set. Messages before from_id need no acknowledgement any more; awaited is the first that does. No message up to settled_id can still be committed; drawn_id was the newest id at drawn_at';

CREATE TABLE outbox._ack (
  acked_at   timestamptz NOT NULL,
  message_id uuid        NOT NULL,
  segment    integer     NOT NULL,
  consumer   text        NOT NULL,
  result     jsonb,
  PRIMARY KEY (message_id, consumer)
);
CREATE INDEX _ack_segment ON outbox._ack (segment);
COMMENT ON TABLE outbox._ack IS 'the first acknowledgement of each message and consumer; kept as long as the segment of the message';

CREATE VIEW outbox.consumer_groups AS
SELECT g.topic COLLATE "default" AS topic, g.name AS "group", (o.n - 1)::integer AS partition, o.committed AS committed_offset, o.end_offset,
       o.end_offset - o.committed AS lag, g.error AS last_error
FROM outbox._watched_group g LEFT JOIN LATERAL unnest(g.committed, g.end_offset) WITH ORDINALITY o (committed, end_offset, n) ON true;
COMMENT ON VIEW outbox.consumer_groups IS 'a row for each partition of the groups of outbox.watch_group(); Kafka is asked about once a second';
COMMENT ON COLUMN outbox.consumer_groups.topic IS 'Kafka topic';
COMMENT ON COLUMN outbox.consumer_groups."group" IS 'group.id of the consumers';
COMMENT ON COLUMN outbox.consumer_groups.partition IS 'NULL until Kafka has answered';
COMMENT ON COLUMN outbox.consumer_groups.committed_offset IS 'the next offset that the group reads; NULL: it has committed none';
COMMENT ON COLUMN outbox.consumer_groups.end_offset IS 'the next offset that is written';
COMMENT ON COLUMN outbox.consumer_groups.lag IS 'end_offset less committed_offset, as kafka-consumer-groups.sh shows it';
COMMENT ON COLUMN outbox.consumer_groups.last_error IS 'why the offsets are not current; NULL: Kafka has answered';

CREATE VIEW outbox._tracked_message AS
SELECT l.segment, l.id, l.xid, l.message_id, l.topic, l.key, l.payload, l.key_bytes, l.payload_bytes, l.headers, l.enqueued_at, l.lane,
       CASE WHEN e.topic IS NULL AND g.topic IS NULL OR l.state <> 'published' THEN l.state
            WHEN a.consumers @> e.consumers THEN 'acked'
            WHEN g.topic IS NOT NULL AND l.kafka_offset < g.committed[l.kafka_partition + 1] THEN 'delivered'
            ELSE 'published' END AS state,
       l.kafka_partition, l.kafka_offset
FROM outbox._located_message l
LEFT JOIN (SELECT x.topic, array_agg(x.consumer) AS consumers FROM outbox._expected_ack x GROUP BY x.topic) e ON e.topic = l.topic
LEFT JOIN (SELECT x.message_id, array_agg(x.consumer) AS consumers FROM outbox._ack x GROUP BY x.message_id) a ON a.message_id = l.message_id
LEFT JOIN (SELECT p.topic, array_agg(p.committed ORDER BY p.n) AS committed
           FROM (SELECT x.topic, o.n, min(coalesce(y.committed[o.n], 0)) AS committed
                 FROM outbox._watched_group x JOIN outbox._watched_group y USING (topic), unnest(x.committed) WITH ORDINALITY o (committed, n)
                 GROUP BY x.topic, o.n) p
           GROUP BY p.topic) g ON g.topic = l.topic;
COMMENT ON VIEW outbox._tracked_message IS 'messages with the states beyond published: delivered to all watched groups, acked by all who are expected to';

CREATE FUNCTION outbox._find_row(message_id uuid, replayed text, OUT found_segment integer, OUT found_id bigint, OUT found_lane integer,
                                 OUT found_xid xid8, OUT found_topic text)
LANGUAGE plpgsql STABLE
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off SET enable_indexscan = off SET enable_indexonlyscan = off
SET max_parallel_workers_per_gather = 0 SET jit = off
SET row_security = off
AS $$
DECLARE
  hex text := replace($1::text, '-', '');
  enqueued timestamptz := to_timestamp(('x0000' || substr(hex, 1, 12))::bit(64)::bigint / 1000.0);
  low_bits bigint := ('x00000000' || substr(hex, 25, 8))::bit(64)::bigint;
  newest_id bigint;
  ids bigint[];
  candidate record;
BEGIN
  SELECT s.last_value INTO newest_id FROM outbox._message_id s;
  SELECT ARRAY[d.id] INTO ids FROM outbox._dead_letter d WHERE d.message_id = $1 AND d.replayed = $2;
  IF ids IS NULL THEN
    SELECT ARRAY[r.id] INTO ids FROM outbox._released r WHERE r.message_id = $1;
  END IF;
  IF ids IS NULL THEN
    ids := ARRAY(SELECT low_bits + (n << 32) FROM generate_series(newest_id >> 32, 0, -1) n);
  END IF;
  -- A segment that was open at the time in the id is asked first; a clock that was set back does not hide a message.
  FOR candidate IN
    SELECT s.segment
    FROM outbox._log s
    ORDER BY (enqueued BETWEEN s.opened_at - interval '1 minute' AND coalesce(s.rolled_at, 'infinity') + interval '1 minute') DESC,
             s.segment DESC
  LOOP
    BEGIN
      EXECUTE format('SELECT m.id, m.lane, m.xid, m.topic FROM outbox._message_%s m WHERE m.id = ANY ($1) AND m.message_id = $2',
                     candidate.segment)
      INTO found_id, found_lane, found_xid, found_topic USING ids, $1;
    EXCEPTION WHEN undefined_table THEN
      CONTINUE;  -- it was dropped just now
    END;
    IF found_id IS NOT NULL THEN
      found_segment := candidate.segment;
      RETURN;
    END IF;
  END LOOP;
  -- Parked, and its segment is gone.
  SELECT m.segment, m.id, m.lane, m.xid, m.topic INTO found_segment, found_id, found_lane, found_xid, found_topic
  FROM outbox._parked_message m WHERE m.id = ANY (ids) AND m.message_id = $1;
END
$$;
COMMENT ON FUNCTION outbox._find_row(uuid, text) IS 'where the row of a message is, or that of a replayed copy which has become a dead letter; the time and the low bits of the id are in the UUID';

CREATE OR REPLACE FUNCTION outbox._find_id(message_id uuid, replayed text DEFAULT '', OUT found_segment integer, OUT found_id bigint,
                                OUT found_lane integer, OUT found_xid xid8)
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$ SELECT f.found_segment, f.found_id, f.found_lane, f.found_xid FROM outbox._find_row($1, $2) f $$;
COMMENT ON FUNCTION outbox._find_id(uuid, text) IS 'outbox._find_row() for operators';

CREATE FUNCTION outbox._state_of(message_id uuid, OUT state text, OUT segment integer, OUT id bigint, OUT lane integer, OUT xid xid8)
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET enable_seqscan = off
AS $$
DECLARE
  dead boolean;  -- false: it was resent
BEGIN
  SELECT 'scheduled', s.xid INTO state, xid FROM outbox._scheduled s WHERE s.message_id = $1;
  IF FOUND THEN
    RETURN;
  END IF;
  SELECT f.found_segment, f.found_id, f.found_lane, f.found_xid INTO segment, id, lane, xid FROM outbox._find_row($1, '') f;
  SELECT d.resent_at IS NULL INTO dead FROM outbox._dead_letter d WHERE d.message_id = $1 AND d.replayed = '';
  state := CASE
    WHEN dead THEN 'dead'
    WHEN id IS NULL THEN CASE WHEN NOT dead THEN 'published' ELSE 'unknown' END
    WHEN EXISTS (SELECT FROM outbox._parked p WHERE p.id = _state_of.id) THEN 'parked'
    ELSE outbox._message_state(segment, lane, xid, id) END;
  IF state IS NULL THEN  -- outbox.adopt() has copied the row
    SELECT m.segment, m.lane, m.xid, outbox._message_state(m.segment, m.lane, m.xid, m.id) INTO segment, lane, xid, state
    FROM outbox._message m WHERE m.id = _state_of.id ORDER BY m.segment DESC LIMIT 1;
    state := coalesce(state, 'unknown');
  END IF;
END
$$;
COMMENT ON FUNCTION outbox._state_of(uuid) IS 'how far a message is on its way to Kafka (unknown, scheduled, pending, parked, dead or published), and where its row is if the log has one';

CREATE OR REPLACE FUNCTION outbox.get_message(message_id uuid) RETURNS SETOF outbox.messages
LANGUAGE plpgsql STABLE STRICT SECURITY DEFINER ROWS 1
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off SET enable_indexscan = on SET enable_indexonlyscan = off SET enable_hashjoin = off SET enable_mergejoin = off
SET max_parallel_workers_per_gather = 0 SET jit = off
AS $$
DECLARE
  place record := outbox._state_of($1);
BEGIN
  IF place.state = 'scheduled' THEN
    RETURN QUERY
    SELECT s.message_id, s.topic, s.key, s.payload, s.key_bytes, s.payload_bytes, s.headers, s.enqueued_at, NULL::integer, place.state,
           NULL::integer, NULL::bigint
    FROM outbox.scheduled_messages s WHERE s.message_id = $1;
  ELSIF place.id IS NOT NULL THEN
    -- Whole keys of the index that publishing uses: by the id alone the planner might walk all of it.
    RETURN QUERY EXECUTE
      'SELECT l.message_id, l.topic, l.key, l.payload, l.key_bytes, l.payload_bytes, l.headers, l.enqueued_at, l.lane, l.state,
              l.kafka_partition, l.kafka_offset
       FROM outbox._tracked_message l WHERE l.message_id = $1 AND l.segment = $2 AND l.lane = $3 AND l.xid = $4 AND l.id = $5'
    USING $1, place.segment, place.lane, place.xid, place.id;
  END IF;
END
$$;
COMMENT ON FUNCTION outbox.get_message(uuid) IS 'one message by its id, in milliseconds however long the log is; no row if there is none';

CREATE FUNCTION outbox.deliveries(message_id uuid)
RETURNS TABLE (consumer text, state text, watched boolean, expected boolean, due_at timestamptz, acked_at timestamptz, result jsonb)
LANGUAGE sql STABLE STRICT SECURITY DEFINER ROWS 3 SET search_path = pg_catalog, pg_temp
AS $$
  SELECT c.consumer, CASE WHEN c.acked_at IS NOT NULL THEN 'acked' WHEN c.passed THEN 'delivered' ELSE 'waiting' END,
         coalesce(c.watched, false), coalesce(c.expected, false), c.due_at, c.acked_at, c.result
  FROM outbox.get_message($1) m, LATERAL (
    SELECT *
    FROM (SELECT g.name AS consumer, true AS watched, m.kafka_offset < g.committed[m.kafka_partition + 1] AS passed
          FROM outbox._watched_group g WHERE g.topic = m.topic) g
    FULL JOIN (SELECT e.consumer, true AS expected, CASE WHEN m.state <> 'scheduled' THEN m.enqueued_at + e.timeout END AS due_at
               FROM outbox._expected_ack e WHERE e.topic = m.topic) e USING (consumer)
    FULL JOIN (SELECT a.consumer, a.acked_at, a.result FROM outbox._ack a WHERE a.message_id = $1) a USING (consumer)
    OFFSET 0) c
  ORDER BY c.consumer
$$;
COMMENT ON FUNCTION outbox.deliveries(uuid) IS 'a row for each watched group and each consumer that has acknowledged the message or is expected to: waiting, delivered or acked';

CREATE FUNCTION outbox._explain_scheduled(message_id uuid, publish_at timestamptz) RETURNS text
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp
AS $$
  SELECT format('scheduled for %s', outbox._time($2)) || CASE
    WHEN $2 > statement_timestamp() THEN format('; outbox.reschedule(%1$L, time) moves it, outbox.cancel(%1$L) removes it', $1)
    ELSE ' and due: worker 1 puts it into the log, unless an open transaction has enqueued, cancelled or rescheduled it'
         || coalesce((SELECT '; that worker is ' || w.state || coalesce(': ' || w.reason, '') FROM outbox._workers() w WHERE w.worker = 1), '')
    END
$$;
COMMENT ON FUNCTION outbox._explain_scheduled(uuid, timestamptz) IS 'what a scheduled message waits for, in words';

CREATE OR REPLACE FUNCTION outbox._explain_missing(message_id uuid) RETURNS text
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp
AS $$
  SELECT CASE
    WHEN h.hex IS NULL THEN 'no message has the id NULL'
    WHEN h.hex !~ '^.{12}7' THEN 'no message has such an id: it is not one that outbox.enqueue() returns'
    ELSE format('unknown or not committed: its transaction is still open or was rolled back, it was cancelled, or retention has removed it. The id is of %s',
                outbox._time(to_timestamp(('x0000' || substr(h.hex, 1, 12))::bit(64)::bigint / 1000.0)))
    END
  FROM (SELECT replace($1::text, '-', '') AS hex) h
$$;
COMMENT ON FUNCTION outbox._explain_missing(uuid) IS 'why no message is found, in words';

CREATE OR REPLACE FUNCTION outbox.explain(
  message_id uuid, OUT state text, OUT explanation text, OUT topic text, OUT key text, OUT lane integer, OUT enqueued_at timestamptz,
  OUT messages_before bigint, OUT attempts integer, OUT next_attempt_at timestamptz, OUT error_code integer, OUT reason text,
  OUT waits_for uuid, OUT kafka_partition integer, OUT kafka_offset bigint, OUT published_at timestamptz)
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  place record := outbox._state_of($1);
  letter outbox._dead_letter;
BEGIN
  SELECT * INTO letter FROM outbox._dead_letter d WHERE d.message_id = $1 AND d.replayed = '';
  SELECT m.state, m.topic, m.key, m.lane, m.enqueued_at, m.kafka_partition, m.kafka_offset
  INTO state, topic, key, lane, enqueued_at, kafka_partition, kafka_offset FROM outbox.get_message($1) m;
  state := coalesce(state, place.state);
  IF state = 'dead' THEN
    SELECT outbox._explain_dead(letter), letter.topic, outbox._text(letter.key), letter.lane, letter.enqueued_at
    INTO explanation, topic, key, lane, enqueued_at;
    attempts := letter.attempts;
    error_code := letter.error_code;
    reason := letter.reason;
  ELSIF state = 'scheduled' THEN
    SELECT s.publish_at, outbox._explain_scheduled($1, s.publish_at) INTO next_attempt_at, explanation
    FROM outbox._scheduled s WHERE s.message_id = $1;
  ELSIF state = 'parked' THEN
    SELECT p.lane, p.attempts, p.next_attempt_at, p.error_code, p.reason, p.waits_for, outbox._explain_parked(place.id)
    INTO lane, attempts, next_attempt_at, error_code, reason, waits_for, explanation
    FROM outbox._parked_row p WHERE p.id = place.id;
  ELSIF state = 'pending' THEN
    SELECT e.messages_before, e.explanation INTO messages_before, explanation
    FROM outbox._explain_pending(place.segment, place.lane, place.xid, place.id) e;
  ELSIF state = 'unknown' THEN
    explanation := outbox._explain_missing($1);
  ELSIF place.id IS NULL THEN
    explanation := 'published, and removed since by retention';
  ELSE
    published_at := outbox._published_at(place.segment, place.lane, place.xid, place.id);
    explanation := concat(outbox._explain_published(topic, kafka_partition, kafka_offset, published_at),
                          (SELECT string_agg(format('; consumer "%s": %s', d.consumer, d.state), '') FROM outbox.deliveries($1) d));
  END IF;
  IF letter.resent_at IS NOT NULL THEN
    explanation := explanation || format('; it was a dead letter, resent by %s at %s', letter.resent_by, outbox._time(letter.resent_at))
                               || CASE WHEN letter.corrected THEN ' with corrections, see outbox.settled_dead_letters' ELSE '' END;
  END IF;
END
$$;
COMMENT ON FUNCTION outbox.explain(uuid) IS 'why a message is not in Kafka, or where it is: always one row; explanation says it in words';

CREATE OR REPLACE FUNCTION outbox._unpublished() RETURNS bigint
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
  SELECT (SELECT count(*) FROM outbox._message m WHERE outbox._message_state(m.segment, m.lane, m.xid, m.id) = 'pending')
       + (SELECT count(*) FROM outbox._scheduled s) + (SELECT count(*) FROM outbox._parked p)
       + (SELECT count(*) FROM outbox._dead_letter d WHERE d.resent_at IS NULL AND d.discarded_at IS NULL)
$$;
COMMENT ON FUNCTION outbox._unpublished() IS 'messages that are scheduled, pending, parked, or dead and not discarded';

COMMENT ON FUNCTION outbox.drain(interval) IS 'waits until everything committed before the call is published or a dead letter, but not for scheduled messages that are not due; false when the time is over';

SELECT outbox._revoke_all(t), pg_extension_config_dump(t, '')
FROM unnest(ARRAY['outbox._seen', 'outbox._scheduled', 'outbox._released']::regclass[]) t;
SELECT outbox._revoke_all('outbox.scheduled_messages');

-- ---- a code beside each reason; a function gets more columns only by being made anew

ALTER FUNCTION outbox._workers() RENAME TO _workers_0_1;
ALTER FUNCTION outbox._lane_counters() RENAME TO _lane_counters_0_1;
ALTER FUNCTION outbox._segment_waits() RENAME TO _segment_waits_0_1;

CREATE FUNCTION outbox._workers(
  OUT process text, OUT worker integer, OUT pid integer, OUT state text, OUT reason text, OUT since timestamptz, OUT lanes integer[],
  OUT code text, OUT segment integer)
RETURNS SETOF record
LANGUAGE c VOLATILE STRICT AS 'MODULE_PATHNAME', 'outbox_workers';
COMMENT ON FUNCTION outbox._workers() IS 'what this database''s processes do, from shared memory';

CREATE FUNCTION outbox._lane_counters(
  OUT lane integer, OUT pending bigint, OUT oldest_pending_at timestamptz, OUT published bigint, OUT bytes bigint,
  OUT failures bigint, OUT counted_since timestamptz, OUT last_published_at timestamptz, OUT last_error text,
  OUT last_error_since timestamptz, OUT worker_pid integer, OUT trouble text, OUT code text, OUT repeated bigint, OUT parked bigint,
  OUT oldest_committed_at timestamptz)
RETURNS SETOF record
LANGUAGE c VOLATILE STRICT AS 'MODULE_PATHNAME', 'outbox_lane_counters';
COMMENT ON FUNCTION outbox._lane_counters() IS 'shared counters of this database''s lanes';

CREATE FUNCTION outbox._segment_waits(OUT segment integer, OUT waits_for text, OUT code text) RETURNS SETOF record
LANGUAGE sql VOLATILE SECURITY DEFINER
SET search_path = pg_catalog, pg_temp
SET row_security = off SET jit = off
AS $$
  WITH setting AS MATERIALIZED (
    SELECT current_setting('outbox.archive_mode', true) AS mode,
           current_setting('outbox.retention', true)::interval AS retention,
           (SELECT oid FROM pg_database WHERE datname = current_database()) AS database,
           (SELECT max(i.generation) FROM outbox._identity i) AS generation,
           EXISTS (SELECT FROM outbox._archive_function f) AS has_function
  ), step AS MATERIALIZED (
    SELECT l.segment, l.generation, l.layout, l.archive_failures, l.archive_error,
           to_regclass('outbox._message_' || l.segment) AS messages,
           to_regclass('outbox._progress_' || l.segment) AS progress,
           CASE WHEN l.state = 'rolled' AND l.quiet_at IS NULL THEN 'writers'
                WHEN l.state = 'rolled' THEN 'lanes'
                WHEN s.mode = 'function' AND l.taken_at IS NULL THEN 'function'
                WHEN s.mode = 'detach' AND l.kept_at IS NULL THEN 'snapshots'
                WHEN s.retention >= interval '0' AND clock_timestamp() >= l.drained_at + s.retention THEN 'locks'
                WHEN l.kept_at IS NULL THEN 'snapshots' END AS needs
    FROM outbox._log l, setting s
    WHERE l.state <> 'open' AND (l.state = 'drained' OR l.generation = s.generation)
  ), any_lock AS MATERIALIZED (
    SELECT l.locktype, l.database, l.relation, l.transactionid, l.virtualtransaction, l.mode, l.pid
    FROM pg_locks l
    WHERE EXISTS (SELECT FROM step WHERE needs IN ('writers', 'locks', 'snapshots')) AND l.granted AND l.locktype IN ('relation', 'transactionid')
  ), lock AS MATERIALIZED (
    -- a prepared transaction has no pid, but a lock on its own xid
    SELECT l.relation, l.mode, coalesce('pid ' || l.pid, format('prepared transaction "%s"', p.gid)) AS holder,
           coalesce(a.backend_type, '') = 'outbox archive' AS is_archive
    FROM setting s, any_lock l
    LEFT JOIN any_lock x ON l.pid IS NULL AND x.pid IS NULL AND x.locktype = 'transactionid' AND x.virtualtransaction = l.virtualtransaction
    LEFT JOIN pg_prepared_xacts p ON p.transaction = x.transactionid
    LEFT JOIN pg_stat_activity a ON a.pid = l.pid
    WHERE l.locktype = 'relation' AND l.database = s.database AND coalesce(a.backend_type, '') <> 'outbox maintenance'
  ), own_table AS MATERIALIZED (
    SELECT s.segment, s.needs, c.oid AS relation, c.reltoastrelid AS toast
    FROM step s JOIN pg_class c ON c.oid = ANY (ARRAY[s.messages::oid, s.progress::oid])
    WHERE s.needs = 'locks' OR s.needs = 'snapshots' AND c.oid = s.messages
  ), part AS MATERIALIZED (
    -- what the step locks: for a drop all there is, to be archived the messages and the index that goes
    SELECT t.segment, t.relation FROM own_table t
    UNION ALL
    SELECT t.segment, t.toast FROM own_table t WHERE t.needs = 'locks'
    UNION ALL
    SELECT t.segment, i.indexrelid
    FROM own_table t
    JOIN pg_index i ON i.indrelid = ANY (ARRAY[t.relation, t.toast])
    JOIN pg_attribute a ON a.attrelid = i.indexrelid AND a.attnum = 1
    WHERE t.needs = 'locks' OR i.indrelid = t.relation AND a.attname = 'lane'
    UNION ALL
    SELECT s.segment, p.relation
    FROM step s CROSS JOIN (VALUES ('outbox._message'::regclass), ('outbox._progress')) p (relation)
    WHERE s.needs = 'locks'
  ), said AS MATERIALIZED (
    -- what only maintenance knows
    SELECT w.code, w.segment, w.reason FROM outbox._workers() w
    WHERE w.process = 'outbox maintenance' AND w.pid <> pg_backend_pid() AND EXISTS (SELECT FROM step)
  ), held AS MATERIALIZED (
    SELECT greatest(age(a.backend_xid), age(a.backend_xmin)) AS age, 'pid ' || a.pid AS holder
    FROM pg_stat_activity a, setting s
    WHERE EXISTS (SELECT FROM step WHERE needs = 'snapshots') AND a.datid = s.database AND a.pid <> pg_backend_pid()
      AND coalesce(a.backend_xid, a.backend_xmin) IS NOT NULL
    UNION ALL
    SELECT age(p.transaction), format('prepared transaction "%s"', p.gid)
    FROM pg_prepared_xacts p
    WHERE EXISTS (SELECT FROM step WHERE needs = 'snapshots') AND p.database = current_database()
    UNION ALL
    SELECT age(r.xmin), format('replication slot "%s"', r.slot_name)
    FROM pg_replication_slots r
    WHERE EXISTS (SELECT FROM step WHERE needs = 'snapshots') AND r.xmin IS NOT NULL
  ), cursor AS MATERIALIZED (
    SELECT c.generation, c.layout, c.lane, c.completed FROM outbox._cursors() c WHERE EXISTS (SELECT FROM step WHERE needs = 'lanes')
  )
  -- of several things that are in the way the first one is named
  SELECT s.segment, w.waits_for, w.code
  FROM step s, LATERAL (
    SELECT * FROM (
      SELECT 1, 'writers', 'writers: ' || string_agg(DISTINCT k.holder, ', ') FROM lock k
      WHERE s.needs = 'writers' AND k.relation = s.messages AND k.mode NOT IN ('AccessShareLock', 'RowShareLock', 'ShareLock')
      UNION ALL
      SELECT 2, 'not_published', 'not published: lane ' || string_agg(n::text, ', ' ORDER BY n) || ', see outbox.lanes and outbox.workers'
      FROM outbox._layout y
      CROSS JOIN unnest(y.lanes) n
      CROSS JOIN outbox._segment_event q
      LEFT JOIN cursor c ON c.generation = s.generation AND c.layout = s.layout AND c.lane = n
      WHERE s.needs = 'lanes' AND y.layout = s.layout AND q.segment = s.segment AND q.event = 'quiet'
        AND (c.lane IS NULL OR NOT outbox._is_past(c.completed, q.moment))
      UNION ALL
      SELECT 3, 'no_archive_function', 'an archive function: SELECT outbox.set_archive_function(...)' FROM setting
      WHERE s.needs = 'function' AND NOT has_function
      UNION ALL
      SELECT 4, 'archive_failed', 'the archive function, which has failed ' || nullif(s.archive_failures, 0)
                                  || CASE s.archive_failures WHEN 1 THEN ' time: ' ELSE ' times: ' END || s.archive_error
      WHERE s.needs = 'function'
      UNION ALL
      SELECT 5, d.code, regexp_replace(d.reason, '^segment [0-9]+ ', '') FROM said d
      WHERE s.needs = 'locks' AND d.code = 'cannot_drop' AND d.segment = s.segment
      UNION ALL
      SELECT 6, 'snapshots', 'snapshots: ' || string_agg(DISTINCT h.holder, ', ')
      FROM held h JOIN outbox._segment_event d ON d.segment = s.segment AND d.event = 'drained'
      WHERE s.needs = 'snapshots' AND h.age > age(d.xmin)
      UNION ALL
      SELECT 7, d.code, d.reason FROM said d WHERE s.needs IN ('function', 'snapshots') AND d.code = 'no_process_slot'
      UNION ALL
      SELECT 8, 'locks', 'locks: ' || string_agg(DISTINCT k.holder, ', ') FROM lock k JOIN part p ON p.relation = k.relation
      WHERE s.needs IN ('locks', 'snapshots') AND p.segment = s.segment AND (s.needs = 'locks' OR NOT k.is_archive)
    ) found (rank, code, waits_for)
    WHERE found.waits_for IS NOT NULL ORDER BY found.rank LIMIT 1) w
$$;
COMMENT ON FUNCTION outbox._segment_waits() IS 'what the next step of each segment waits for just now';

CREATE OR REPLACE FUNCTION outbox.set_lanes(n integer, server name DEFAULT NULL) RETURNS void
LANGUAGE plpgsql VOLATILE SECURITY DEFINER
SET search_path = pg_catalog, pg_temp
SET lock_timeout = '1s'
AS $$
DECLARE
  name_of_server text := CASE WHEN $2 = outbox._default_server() THEN '' ELSE coalesce($2, '') END;
  most integer := current_setting('outbox.max_lanes', true)::integer;
  current_layout integer;
  present integer[];
  chosen integer[];
  waits text;
BEGIN
  IF n IS NULL OR n < 0 OR n = 0 AND name_of_server = '' OR n > most THEN
    RAISE EXCEPTION USING
      ERRCODE = 'invalid_parameter_value',
      MESSAGE = format('Kafka server "%s" cannot have %s lanes', coalesce($2, outbox._default_server()), coalesce(n::text, 'NULL')),
      DETAIL = format('The default server has at least 1 lane; the lanes of a database are at most outbox.max_lanes, which is %s.', most),
      HINT = 'Choose another number, or raise outbox.max_lanes and restart the server.';
  END IF;
  IF n > 0 AND name_of_server <> '' THEN
    PERFORM outbox._check_server($2);
  END IF;
  PERFORM outbox._require_read_committed('outbox.set_lanes()', 'not show what the lanes are now');
  IF n = 0 THEN
    -- No rule may come to name the server while it loses its lanes.
    PERFORM outbox._lock('_topic', 'the rules of topics are', 'has called outbox.set_topic() or outbox.reset_topic()');
  END IF;
  PERFORM outbox._lock_log();
  IF n = 0 THEN
    PERFORM outbox._refuse_used_server(name_of_server);
  END IF;

  SELECT max(l.layout) INTO current_layout FROM outbox._layout l;
  SELECT l.lanes INTO present FROM outbox._layout l WHERE l.layout = current_layout AND l.server = name_of_server;
  IF current_layout IS NULL THEN
    current_layout := 0;
    present := CASE WHEN name_of_server = '' THEN '{0}'::integer[] END;
    INSERT INTO outbox._layout (layout, server, lanes) VALUES (0, '', '{0}');
  END IF;
  IF coalesce(cardinality(present), 0) = n THEN
    RETURN;
  END IF;
  -- A lane number that another server uses in a segment that is not drained is not free.
  chosen := present[:n] || ARRAY(
    SELECT free.lane FROM generate_series(0, most - 1) AS free (lane)
    WHERE free.lane <> ALL (coalesce(present, '{}'))
      AND NOT EXISTS (
        SELECT FROM outbox._layout l
        WHERE free.lane = ANY (l.lanes) AND l.server <> name_of_server
          AND (l.layout = current_layout OR l.layout IN (SELECT g.layout FROM outbox._log g WHERE g.state <> 'drained')))
    ORDER BY free.lane
    LIMIT greatest(n - coalesce(cardinality(present), 0), 0));
  IF coalesce(cardinality(chosen), 0) < n THEN
    RAISE EXCEPTION USING
      ERRCODE = 'configuration_limit_exceeded',
      MESSAGE = format('there are not enough lanes for %s more of Kafka server "%s"', n - coalesce(cardinality(present), 0),
                       coalesce($2, outbox._default_server())),
      DETAIL = format('The lanes of all servers are at most outbox.max_lanes, which is %s.', most),
      HINT = 'Raise outbox.max_lanes and restart the server.';
  END IF;

  INSERT INTO outbox._layout (layout, server, lanes)
  SELECT current_layout + 1, name_of_server, chosen WHERE n > 0
  UNION ALL
  SELECT current_layout + 1, l.server, l.lanes FROM outbox._layout l WHERE l.layout = current_layout AND l.server <> name_of_server;
  IF EXISTS (SELECT FROM outbox._segment s) THEN
    PERFORM outbox._open_segment();
    SELECT string_agg(DISTINCT w.waits_for, '; ') INTO waits FROM outbox._segment_waits() w WHERE w.code = 'writers';
    IF waits IS NOT NULL THEN
      RAISE NOTICE USING
        MESSAGE = 'messages that are enqueued from now on wait until earlier transactions have ended',
        DETAIL = format('The segments before wait for %s.', waits),
        HINT = 'See waits_for in outbox.segments.';
    END IF;
  END IF;
END
$$;
COMMENT ON FUNCTION outbox.set_lanes(integer, name) IS 'spreads new messages of a Kafka server over n lanes; by key, so that order per key is kept. 0: the server, which is not the default one, is not used any more. Rolls; what is enqueued from then on is published when all earlier segments are drained, outbox.segments tells what they wait for';

CREATE OR REPLACE VIEW outbox.workers AS
SELECT w.process, w.worker, w.pid, w.state, w.reason, w.since, w.lanes, w.code FROM outbox._workers() w;
COMMENT ON COLUMN outbox.workers.code IS 'reason in a word, for programs';

CREATE OR REPLACE VIEW outbox.lanes AS
SELECT l.lane, coalesce(nullif(l.server, ''), outbox._default_server()) AS server,
       c.pending, clock_timestamp() - c.oldest_pending_at AS oldest_pending_age,
       c.published, c.bytes, c.failures, c.counted_since, c.last_published_at, c.last_error, c.last_error_since, c.worker_pid, c.code
FROM (SELECT DISTINCT u.server, unnest(u.lanes) AS lane
      FROM outbox._layout u
      WHERE u.layout = (SELECT max(newest.layout) FROM outbox._layout newest)
         OR u.layout IN (SELECT g.layout FROM outbox._log g WHERE g.state <> 'drained')) l
LEFT JOIN outbox._lane_counters() c ON c.lane = l.lane;
COMMENT ON COLUMN outbox.lanes.code IS 'last_error in a word, for programs';

CREATE OR REPLACE VIEW outbox.segments AS
SELECT s.segment,
       CASE WHEN s.generation < (SELECT max(i.generation) FROM outbox._identity i) THEN 'foreign'
            WHEN a.archived_at IS NOT NULL THEN 'archived' ELSE s.state END AS state,
       (SELECT sum(cardinality(l.lanes))::integer FROM outbox._layout l WHERE l.layout = s.layout) AS lanes,
       s.opened_at, s.rolled_at, s.drained_at, a.archived_at,
       to_regclass('outbox._message_' || s.segment) AS message_table,
       to_regclass('outbox._progress_' || s.segment) AS progress_table,
       outbox._bytes(to_regclass('outbox._message_' || s.segment)) AS message_bytes,
       outbox._bytes(to_regclass('outbox._progress_' || s.segment)) AS progress_bytes,
       w.waits_for, w.code
FROM outbox._log s
CROSS JOIN LATERAL (
  SELECT CASE current_setting('outbox.archive_mode', true) WHEN 'function' THEN s.taken_at ELSE s.kept_at END AS archived_at) a
LEFT JOIN outbox._segment_waits() w ON w.segment = s.segment;
COMMENT ON COLUMN outbox.segments.code IS 'waits_for in a word, for programs';

DROP FUNCTION outbox._workers_0_1(), outbox._lane_counters_0_1(), outbox._segment_waits_0_1();

-- ---- subscriptions, watched groups and acknowledgements

CREATE FUNCTION outbox._check_name(what text, name text) RETURNS void
LANGUAGE plpgsql IMMUTABLE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  IF coalesce(octet_length(name), 0) NOT BETWEEN 1 AND 255 THEN
    RAISE USING
      ERRCODE = CASE WHEN name IS NULL THEN 'null_value_not_allowed' ELSE 'invalid_parameter_value' END,
      MESSAGE = format('%s must not be %s', what, CASE WHEN name IS NULL THEN 'null' WHEN name = '' THEN 'empty' ELSE 'so long' END),
      DETAIL = 'A name has 1 to 255 bytes.', HINT = 'The name of the service is a good one.';
  END IF;
END
$$;
COMMENT ON FUNCTION outbox._check_name(text, text) IS 'an error unless this can be the name of a subscription, a group or a consumer';

CREATE FUNCTION outbox._check_topic_name(topic text) RETURNS void
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp AS $$ SELECT outbox._check_message($1, NULL, NULL, NULL) $$;
COMMENT ON FUNCTION outbox._check_topic_name(text) IS 'an error unless Kafka takes this as the name of a topic';

CREATE TYPE outbox._handler AS (function text, role text, owner text, search_path text);
COMMENT ON TYPE outbox._handler IS 'a function, the role that it runs as, who owned it when it was registered, and the search_path at that time';

CREATE FUNCTION outbox._check_handler(function oid) RETURNS void
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  IF EXISTS (SELECT FROM pg_proc p WHERE p.oid = $1 AND (p.prokind <> 'f' OR p.proretset OR p.proisstrict)) THEN
    RAISE invalid_function_definition USING
      MESSAGE = format('function %s cannot be called by outbox', $1::regproc),
      DETAIL = 'It is a procedure or an aggregate, returns a set, or is STRICT and would be left out where an argument is null.',
      HINT = 'CREATE FUNCTION ... RETURNS void, without STRICT';
  END IF;
END
$$;
COMMENT ON FUNCTION outbox._check_handler(oid) IS 'an error unless this is a plain function that is called with nulls, too';

CREATE FUNCTION outbox._make_handler(function regproc, arguments text, role text, search_path text, OUT made outbox._handler)
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  SELECT p.oid::regprocedure, role, pg_get_userbyid(p.proowner), concat_ws(', ', nullif(btrim(search_path), ''), 'pg_temp') INTO made
  FROM pg_proc p
  WHERE p.oid = $1
    AND ARRAY(SELECT unnest(p.proargtypes)) = ARRAY(SELECT split_part(a, ' ', 2)::regtype::oid FROM string_to_table(arguments, ', ') a);
  IF NOT FOUND THEN
    RAISE invalid_function_definition USING
      MESSAGE = format('function %s has the wrong arguments', coalesce($1::regprocedure::text, 'NULL')),
      DETAIL = format('It is called with (%s).', arguments), HINT = 'The types must be these; the names are yours.';
  ELSIF NOT has_function_privilege(role, $1, 'EXECUTE') THEN
    RAISE insufficient_privilege USING
      MESSAGE = format('permission denied for function %s', $1), DETAIL = format('It would run as "%s".', role),
      HINT = format('GRANT EXECUTE ON FUNCTION %s TO %I', $1, role);
  END IF;
  PERFORM outbox._check_handler($1);
END
$$;
COMMENT ON FUNCTION outbox._make_handler(regproc, text, text, text) IS 'checks a function against the arguments that it is to be called with';

CREATE FUNCTION outbox._call_handler(handler outbox._handler, VARIADIC arguments "any") RETURNS void
LANGUAGE c VOLATILE AS 'MODULE_PATHNAME', 'outbox_call_handler';
COMMENT ON FUNCTION outbox._call_handler(outbox._handler, "any") IS 'calls a handler as its role, in the current transaction';

CREATE TABLE outbox._subscription (
  name          text        COLLATE "C" PRIMARY KEY,
  topic         text        NOT NULL,
  handler       outbox._handler NOT NULL,
  start_at      timestamptz NOT NULL,
  attempts      integer     NOT NULL,
  backoff       interval    NOT NULL,
  backoff_cap   interval    NOT NULL,
  batch_size    integer     NOT NULL,
  timeout       interval    NOT NULL,
  deduplicate   boolean     NOT NULL,
  version       uuid        NOT NULL DEFAULT gen_random_uuid(),
  paused        boolean     NOT NULL DEFAULT false,
  stopped       boolean     NOT NULL DEFAULT false,
  code          text,
  reason        text,
  since         timestamptz,
  last_error    text,
  last_error_at timestamptz,
  consumed      bigint      NOT NULL DEFAULT 0,
  rate          real        NOT NULL DEFAULT 0,
  rated         bigint      NOT NULL DEFAULT 0,
  rated_at      timestamptz
) WITH (fillfactor = 20);
COMMENT ON TABLE outbox._subscription IS 'what outbox.subscribe() has set, and how it goes. start_at: -infinity is earliest, infinity latest; code, reason, since: its trouble with Kafka or its function; rated: consumed at rated_at';

CREATE TABLE outbox._position (
  subscription    text    COLLATE "C" NOT NULL,
  partition       integer NOT NULL,
  next            bigint,
  start_at        timestamptz,
  end_offset      bigint,
  began_before_ms bigint,
  attempts        integer NOT NULL DEFAULT 0,
  first_failed_at timestamptz,
  next_attempt_at timestamptz,
  PRIMARY KEY (subscription, partition)
) WITH (fillfactor = 20);
COMMENT ON TABLE outbox._position IS 'the next offset of each partition, NULL until Kafka has told where start_at is, and the failed attempts of its record; began_before_ms: see position.sql';

CREATE FUNCTION outbox._start_at(start text) RETURNS timestamptz
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  RETURN CASE start WHEN 'earliest' THEN '-infinity' WHEN 'latest' THEN 'infinity' ELSE coalesce(start, '') END::timestamptz;
EXCEPTION WHEN data_exception THEN
  RAISE invalid_parameter_value USING
    MESSAGE = format('a subscription cannot start at %L', start), DETAIL = 'It starts at ''earliest'', ''latest'' or a time.',
    HINT = 'An offset needs a partition: outbox.seek(name, offset, partition).';
END
$$;
COMMENT ON FUNCTION outbox._start_at(text) IS 'earliest, latest or a time, as a time';

CREATE FUNCTION outbox._subscribe(role text, search_path text, name text, topic text, function regproc, start anycompatible, attempts integer,
                                  backoff interval, backoff_cap interval, batch_size integer, timeout interval, deduplicate boolean) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  arguments constant text := 'topic text, partition integer, "offset" bigint, key bytea, payload bytea, headers jsonb, "timestamp" timestamptz';
  wrong text := CASE
    WHEN num_nulls(function, attempts, backoff, backoff_cap, batch_size, timeout, deduplicate) > 0 THEN 'No argument may be null.'
    WHEN attempts < 1 THEN '"attempts" is 1 or more.'
    WHEN backoff NOT BETWEEN '1 ms' AND backoff_cap OR backoff_cap > '1 day' THEN '"backoff" is from 1 ms to "backoff_cap", which is 1 day at most.'
    WHEN batch_size NOT BETWEEN 1 AND 1000 THEN '"batch_size" is from 1 to 1000.'
    WHEN timeout NOT BETWEEN '1 ms' AND '1 day' THEN '"timeout" is from 1 ms to 1 day.' END;
BEGIN
  PERFORM outbox._check_name('name', name), outbox._check_topic_name(topic);
  IF wrong IS NOT NULL THEN
    RAISE invalid_parameter_value USING MESSAGE = format('cannot subscribe "%s"', name), DETAIL = wrong, HINT = 'Leave it out for the default.';
  END IF;
  INSERT INTO outbox._subscription AS s
  VALUES (name, topic, outbox._make_handler(function, arguments, role, search_path), outbox._start_at(to_json(start) #>> '{}'),
          attempts, backoff, backoff_cap, batch_size, timeout, deduplicate)
  ON CONFLICT ON CONSTRAINT _subscription_pkey DO UPDATE
  SET handler = excluded.handler, attempts = excluded.attempts, backoff = excluded.backoff, backoff_cap = excluded.backoff_cap,
      batch_size = excluded.batch_size, timeout = excluded.timeout, deduplicate = excluded.deduplicate, version = DEFAULT
  WHERE s.topic = excluded.topic;
  IF NOT FOUND THEN
    RAISE duplicate_object USING
      MESSAGE = format('subscription "%s" exists for another topic', name), DETAIL = 'Its positions mean nothing in this one.',
      HINT = format('Take another name, or call outbox.unsubscribe(%L) first.', name);
  END IF;
  -- The identity, by which a copy knows that it is one, is stored with the first segment.
  PERFORM outbox._open_segment() WHERE NOT EXISTS (SELECT FROM outbox._identity) AND outbox._is_adopted();
END
$$;
COMMENT ON FUNCTION outbox._subscribe IS 'outbox.subscribe() for a role and its search_path';

CREATE FUNCTION outbox.subscribe(name text, topic text, function regproc, start anycompatible DEFAULT 'earliest'::text,
                                 attempts integer DEFAULT 10, backoff interval DEFAULT '1 s', backoff_cap interval DEFAULT '1 min',
                                 batch_size integer DEFAULT 1000, timeout interval DEFAULT '1 min', deduplicate boolean DEFAULT true) RETURNS void
LANGUAGE c VOLATILE AS 'MODULE_PATHNAME', 'outbox_subscribe';
COMMENT ON FUNCTION outbox.subscribe IS 'has the function called once for each record of the topic, as the current role, in the transaction that moves the position. Called again, it replaces function and options and keeps the positions';

CREATE FUNCTION outbox._change_subscription(name text) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  UPDATE outbox._subscription s SET version = DEFAULT WHERE s.name = $1;
  IF NOT FOUND THEN
    RAISE undefined_object USING
      MESSAGE = format('there is no subscription "%s"', $1), DETAIL = 'A subscription is found by its name.', HINT = 'See outbox.subscriptions.';
  END IF;
END
$$;
COMMENT ON FUNCTION outbox._change_subscription(text) IS 'waits for the batch that is under way and gives the subscription a new version';

CREATE FUNCTION outbox.unsubscribe(name text) RETURNS void
LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  PERFORM outbox._change_subscription($1);
  IF EXISTS (SELECT FROM outbox.dead_records d WHERE d.subscription = $1) THEN
    RAISE object_not_in_prerequisite_state USING
      MESSAGE = format('subscription "%s" has dead records', $1), DETAIL = 'Its function has not acted on them.',
      HINT = 'See outbox.dead_records; outbox.resend_record() tries one again, outbox.discard_record() gives it up.';
  END IF;
  DELETE FROM outbox._consumed_id i WHERE i.subscription = $1;
  DELETE FROM outbox._position p WHERE p.subscription = $1;
  DELETE FROM outbox._subscription s WHERE s.name = $1;
END
$$;
COMMENT ON FUNCTION outbox.unsubscribe(text) IS 'removes a subscription with its positions; an error while it has dead records';

CREATE FUNCTION outbox.pause_subscription(name text) RETURNS void
LANGUAGE sql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
  SELECT outbox._change_subscription($1);
  UPDATE outbox._subscription s SET paused = true WHERE s.name = $1;
$$;
COMMENT ON FUNCTION outbox.pause_subscription(text) IS 'its function is not called from now on; waits for the batch that is under way';

CREATE FUNCTION outbox.resume_subscription(name text) RETURNS void
LANGUAGE sql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
  SELECT outbox._change_subscription($1);
  UPDATE outbox._subscription s SET paused = false, stopped = false, code = NULL, reason = NULL, since = NULL WHERE s.name = $1;
  UPDATE outbox._position p SET next_attempt_at = NULL WHERE p.subscription = $1;
$$;
COMMENT ON FUNCTION outbox.resume_subscription(text) IS 'ends a pause, tries failed records at once, and has a stopped subscription checked again';

CREATE FUNCTION outbox.seek(name text, start anycompatible, partition integer DEFAULT NULL) RETURNS void
LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  place text := to_json(start) #>> '{}';
  to_offset bigint := substring(place FROM '^[0-9]{1,18}$');
  to_time timestamptz := CASE WHEN to_offset IS NULL THEN outbox._start_at(place) END;
BEGIN
  PERFORM outbox._change_subscription($1);
  UPDATE outbox._position p
  SET next = to_offset, start_at = to_time, began_before_ms = NULL, attempts = 0, first_failed_at = NULL, next_attempt_at = NULL
  WHERE p.subscription = $1 AND (p.partition = $3 OR $3 IS NULL AND to_offset IS NULL);
  IF $3 IS NULL AND to_offset IS NULL THEN
    UPDATE outbox._subscription s SET start_at = to_time WHERE s.name = $1;
  ELSIF NOT FOUND THEN
    RAISE invalid_parameter_value USING
      MESSAGE = CASE WHEN $3 IS NULL THEN 'an offset needs a partition' ELSE format('subscription "%s" has no partition %s', $1, $3) END,
      DETAIL = 'Partitions are known once Kafka has answered.', HINT = 'See position in outbox.subscriptions.';
  END IF;
  UPDATE outbox._subscription s SET stopped = false, code = NULL, reason = NULL, since = NULL WHERE s.name = $1;
END
$$;
COMMENT ON FUNCTION outbox.seek IS 'moves all partitions, or one, to earliest, latest, a time or an offset; the function is called again for records that it has had';

CREATE TABLE outbox._consumed_id (
  consumed_at  timestamptz NOT NULL,
  "offset"     bigint      NOT NULL,
  partition    integer     NOT NULL,
  subscription text        COLLATE "C" NOT NULL,
  id           bytea       NOT NULL,
  PRIMARY KEY (subscription, id)
) WITH (vacuum_truncate = off, autovacuum_vacuum_scale_factor = 0.02);
CREATE INDEX _consumed_id_oldest ON outbox._consumed_id (consumed_at);
COMMENT ON TABLE outbox._consumed_id IS 'the headers id that each subscription has consumed, and where; for outbox.inbox_retention';

CREATE VIEW outbox._question AS
SELECT p.subscription, p.partition, p.next, p.began_before_ms IS NOT NULL AS had_begun,
       CASE WHEN p.next IS NULL AND isfinite(p.start_at) THEN greatest(floor(extract(epoch FROM p.start_at) * 1000), 0)
            ELSE coalesce(p.began_before_ms, floor(extract(epoch FROM now()) * 1000)) END::bigint AS time_ms
FROM outbox._position p;
COMMENT ON VIEW outbox._question IS 'the time for which Kafka is asked an offset, with the position before the question';

CREATE TYPE outbox._answer AS (partition integer, first_offset bigint, end_offset bigint, at_time bigint, committed bigint);
COMMENT ON TYPE outbox._answer IS 'what Kafka has told of a partition';

CREATE FUNCTION outbox._lost_position(name text, asked jsonb, answer jsonb, OUT code text, OUT reason text)
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  SELECT CASE WHEN x.anew THEN 'topic_recreated' ELSE 'offsets_expired' END,
         CASE WHEN x.anew THEN format('partition %s is not the one that was read up to offset %s: the topic was made anew or has lost its end; '
                                      'outbox.seek(%L, ''earliest'') reads all of the topic', p.partition, q.next, $1)
              ELSE format('Kafka has deleted offsets %s to %s of partition %s before they were consumed; '
                          'outbox.seek(%L, ''earliest'', %3$s) goes on without them', p.next, a.first_offset - 1, p.partition, $1) END
  INTO code, reason
  FROM outbox._position p JOIN jsonb_populate_recordset(NULL::outbox._question, asked) q USING (subscription, partition)
  LEFT JOIN jsonb_populate_recordset(NULL::outbox._answer, answer) a USING (partition),
  LATERAL (SELECT q.next > a.end_offset OR q.had_begun AND (a.at_time = 0 OR a.partition IS NULL)) x (anew)
  WHERE p.subscription = $1 AND answer <> '[]' AND (x.anew OR p.next < a.first_offset)
  ORDER BY p.partition LIMIT 1;
END
$$;
COMMENT ON FUNCTION outbox._lost_position IS 'why a subscription cannot go on without leaving records out; NULL: it can';

CREATE FUNCTION outbox._place_partitions(name text, start_at timestamptz, asked jsonb, answer jsonb, OUT any_new boolean)
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  INSERT INTO outbox._position (subscription, partition, start_at)
  SELECT $1, n, CASE WHEN asked = '[]' THEN $2 ELSE '-infinity' END
  FROM generate_series(jsonb_array_length(asked), jsonb_array_length(answer) - 1) n;
  any_new := FOUND;
  -- A topic that was made anew may have fewer.
  DELETE FROM outbox._position p
  WHERE p.subscription = $1 AND p.partition >= nullif(jsonb_array_length(answer), 0) AND EXISTS (
    SELECT FROM outbox._position o WHERE o.subscription = $1 HAVING every(o.next IS NULL));
  UPDATE outbox._position p
  SET end_offset = a.end_offset,
      next = coalesce(p.next, CASE p.start_at WHEN '-infinity' THEN a.first_offset WHEN 'infinity' THEN a.end_offset ELSE a.at_time END),
      began_before_ms = coalesce(p.began_before_ms, CASE WHEN a.at_time > 0 AND q.next IS NOT NULL THEN q.time_ms END)
  FROM jsonb_populate_recordset(NULL::outbox._answer, answer) a
  LEFT JOIN jsonb_populate_recordset(NULL::outbox._question, asked) q USING (partition)
  WHERE p.subscription = $1 AND p.partition = a.partition AND a.end_offset IS NOT NULL
    AND (p.next IS NULL OR p.end_offset IS DISTINCT FROM a.end_offset OR p.began_before_ms IS NULL AND a.at_time > 0);
END
$$;
COMMENT ON FUNCTION outbox._place_partitions IS 'gives new partitions a position, and notes the ends';

CREATE FUNCTION outbox._note_offsets(version uuid, asked jsonb, answer jsonb, code text, reason text, OUT checked boolean, OUT ask_again boolean)
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
DECLARE
  its outbox._subscription := (SELECT s FROM outbox._subscription s WHERE s.version = $1 AND NOT s.stopped);
  lost record := outbox._lost_position(its.name, asked, answer);
BEGIN
  -- Not at once: a broker that has just started may not know the topic yet.
  IF code = 'topic_missing' AND its.code = code AND its.since < now() - interval '30 s' AND asked @? '$[*] ? (@.next > 0)' THEN
    lost.code := 'topic_deleted';
    lost.reason := format('the topic was deleted; outbox.seek(%L, ''earliest'') reads all of a new one', its.name);
  END IF;
  checked := its.name IS NOT NULL AND answer <> '[]' AND lost.code IS NULL;
  code := coalesce(lost.code, nullif(code, ''));
  reason := coalesce(lost.reason, nullif(reason, ''));
  IF its.reason IS NOT DISTINCT FROM reason AND its.rated = its.consumed AND its.rate = 0 AND NOT EXISTS (
    SELECT FROM jsonb_populate_recordset(NULL::outbox._answer, answer) a
    LEFT JOIN outbox._position p ON p.subscription = its.name AND p.partition = a.partition
    WHERE p.next IS NULL OR p.end_offset IS DISTINCT FROM a.end_offset OR p.began_before_ms IS NULL AND a.at_time > 0) THEN
    RETURN;
  END IF;
  PERFORM FROM outbox._subscription s WHERE s.version = $1 AND NOT s.stopped FOR NO KEY UPDATE SKIP LOCKED;
  IF NOT FOUND THEN
    RETURN;
  ELSIF lost.code IS NULL THEN
    ask_again := outbox._place_partitions(its.name, its.start_at, asked, answer);
  ELSE
    RAISE WARNING 'outbox: subscription "%" is stopped: %', its.name, reason;
    PERFORM outbox._change_subscription(its.name);
  END IF;
  UPDATE outbox._subscription s
  SET stopped = lost.code IS NOT NULL, code = $4, reason = $5,
      since = CASE WHEN $4 = 'topic_missing' AND s.code <> $4 THEN now() WHEN $4 IS NOT NULL THEN coalesce(s.since, now()) END,
      start_at = CASE WHEN $4 = 'topic_missing' AND s.start_at = 'infinity' THEN '-infinity' ELSE s.start_at END,
      rate = (s.consumed - s.rated) / greatest(extract(epoch FROM now() - s.rated_at), 1),
      rated = s.consumed, rated_at = CASE WHEN s.consumed > s.rated THEN now() END
  WHERE s.name = its.name;
END
$$;
COMMENT ON FUNCTION outbox._note_offsets IS 'takes Kafka''s answer and the trouble of the client; checked: the positions exist; ask_again: there are new partitions';

CREATE VIEW outbox._to_fetch AS
SELECT s.version, p.partition, p.next,
       CASE WHEN p.next_attempt_at <= now() + s.backoff_cap THEN ceil(extract(epoch FROM p.next_attempt_at - now()) * 1000)::bigint END AS wait_ms
FROM outbox._subscription s JOIN outbox._position p ON p.subscription = s.name
WHERE p.next IS NOT NULL AND NOT s.paused;
COMMENT ON VIEW outbox._to_fetch IS 'from where partitions are fetched, and after how long where a record has failed';

CREATE FUNCTION outbox._begin_batch(version uuid)
RETURNS TABLE (handler outbox._handler, timeout_ms integer, deduplicate boolean, batch_size integer, partition integer, next bigint)
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  RETURN QUERY
  SELECT s.handler, (extract(epoch FROM s.timeout) * 1000)::integer, s.deduplicate, s.batch_size, p.partition, p.next
  FROM outbox._subscription s JOIN outbox._position p ON p.subscription = s.name
  WHERE s.version = $1 AND p.next IS NOT NULL FOR NO KEY UPDATE OF s SKIP LOCKED;
END
$$;
COMMENT ON FUNCTION outbox._begin_batch IS 'locks a subscription and returns its positions; none where it is being changed, or was';

CREATE FUNCTION outbox._find_consumed_ids(name text, ids bytea[]) RETURNS TABLE (n bigint, partition integer, "offset" bigint)
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET plan_cache_mode = force_generic_plan
AS $$
BEGIN
  RETURN QUERY
  SELECT u.n, c.partition, c."offset"
  FROM unnest(ids) WITH ORDINALITY u (id, n), LATERAL (SELECT * FROM outbox._consumed_id i WHERE i.subscription = $1 AND i.id = u.id OFFSET 0) c;
END
$$;
COMMENT ON FUNCTION outbox._find_consumed_ids IS 'which of these ids, by their place in the array, a subscription has consumed, and where';

CREATE FUNCTION outbox._note_first_record(name text, partition integer, timestamp_ms bigint) RETURNS void
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$ UPDATE outbox._position p SET began_before_ms = $3 + 1 WHERE p.subscription = $1 AND p.partition = $2 AND $3 BETWEEN 0 AND 1e18 $$;
COMMENT ON FUNCTION outbox._note_first_record IS 'notes the time of offset 0';

CREATE FUNCTION outbox._end_batch(name text, partitions integer[], nexts bigint[], calls bigint) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan
AS $$
BEGIN
  UPDATE outbox._position p SET next = u.next, attempts = 0, first_failed_at = NULL, next_attempt_at = NULL
  FROM unnest(partitions, nexts) u (partition, next) WHERE p.subscription = $1 AND p.partition = u.partition AND p.next < u.next;
  UPDATE outbox._subscription s SET consumed = s.consumed + calls WHERE s.name = $1 AND calls > 0;
END
$$;
COMMENT ON FUNCTION outbox._end_batch IS 'moves the positions, in the transaction of the calls';

CREATE FUNCTION outbox._forget_consumed(OUT more boolean)
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp SET enable_seqscan = off
AS $$
DECLARE
  most constant integer := 10000;
  oldest tid[] := ARRAY(SELECT i.ctid FROM outbox._consumed_id i WHERE i.consumed_at < now() - current_setting('outbox.inbox_retention')::interval
                        ORDER BY i.consumed_at LIMIT most FOR UPDATE SKIP LOCKED);
BEGIN
  DELETE FROM outbox._consumed_id i WHERE i.ctid = ANY (oldest);
  more := cardinality(oldest) = most;
END
$$;
COMMENT ON FUNCTION outbox._forget_consumed() IS 'deletes some ids that are older than outbox.inbox_retention';

CREATE TABLE outbox._dead_record (
  subscription    text        COLLATE "C" NOT NULL,
  topic           text        NOT NULL,
  partition       integer     NOT NULL,
  "offset"        bigint      NOT NULL,
  key             bytea,
  payload         bytea,
  headers         jsonb       NOT NULL,
  "timestamp"     timestamptz,
  error_code      text        NOT NULL,
  reason          text        NOT NULL,
  attempts        integer     NOT NULL,
  first_failed_at timestamptz NOT NULL,
  last_failed_at  timestamptz NOT NULL DEFAULT now(),
  record_id       uuid        PRIMARY KEY DEFAULT gen_random_uuid(),
  settled_at      timestamptz,
  settled_by      text,
  discard_reason  text
);
COMMENT ON TABLE outbox._dead_record IS 'records that have used up their attempts; settled_at: when an operator has resent or discarded it';

CREATE FUNCTION outbox._note_failed_record(version uuid, partition integer, "offset" bigint, key bytea, payload bytea, headers jsonb,
                                           "timestamp" timestamptz, error_code text, reason text, OUT dead boolean)
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  its outbox._subscription := (SELECT s FROM outbox._subscription s WHERE s.version = $1 FOR NO KEY UPDATE SKIP LOCKED);
  place outbox._position;
BEGIN
  UPDATE outbox._subscription s SET last_error = format('partition %s, offset %s: %s', $2, $3, $9), last_error_at = now() WHERE s.name = its.name;
  UPDATE outbox._position p
  SET next = $3, attempts = p.attempts + 1, first_failed_at = coalesce(p.first_failed_at, now()),
      next_attempt_at = now() + least(its.backoff * 2 ^ least(p.attempts, 26), its.backoff_cap)
  WHERE p.subscription = its.name AND p.partition = $2 AND p.next <= $3 RETURNING * INTO place;
  dead := FOUND AND place.attempts >= its.attempts;
  IF dead THEN
    INSERT INTO outbox._dead_record VALUES (its.name, its.topic, $2, $3, $4, $5, $6, $7, $8, $9, place.attempts, place.first_failed_at);
  END IF;
END
$$;
COMMENT ON FUNCTION outbox._note_failed_record IS 'counts an attempt, and makes a dead record after the last one; nothing where the subscription was changed meanwhile';

CREATE VIEW outbox.dead_records AS
SELECT d.record_id, d.subscription, d.topic, d.partition, d."offset", outbox._text(d.key) AS key, outbox._text(d.payload) AS payload,
       d.key AS key_bytes, d.payload AS payload_bytes, d.headers, d."timestamp", d.attempts, d.first_failed_at, d.last_failed_at, d.error_code,
       d.reason
FROM (SELECT * FROM outbox._dead_record) d WHERE d.settled_at IS NULL;
COMMENT ON VIEW outbox.dead_records IS 'records for which the function of a subscription has failed in all attempts, until they are resent or discarded';
COMMENT ON COLUMN outbox.dead_records.record_id IS 'what outbox.resend_record() and outbox.discard_record() take';
COMMENT ON COLUMN outbox.dead_records.subscription IS 'name of the subscription';
COMMENT ON COLUMN outbox.dead_records.topic IS 'Kafka topic';
COMMENT ON COLUMN outbox.dead_records.partition IS 'partition of the record';
COMMENT ON COLUMN outbox.dead_records."offset" IS 'offset of the record';
COMMENT ON COLUMN outbox.dead_records.key IS 'key as text, NULL where it is not text; the bytes are in key_bytes';
COMMENT ON COLUMN outbox.dead_records.payload IS 'payload as text, NULL where it is not text; the bytes are in payload_bytes';
COMMENT ON COLUMN outbox.dead_records.key_bytes IS 'key byte for byte';
COMMENT ON COLUMN outbox.dead_records.payload_bytes IS 'payload byte for byte; NULL is a tombstone';
COMMENT ON COLUMN outbox.dead_records.headers IS 'headers as the function gets them';
COMMENT ON COLUMN outbox.dead_records."timestamp" IS 'timestamp of the record';
COMMENT ON COLUMN outbox.dead_records.attempts IS 'how often it was tried';
COMMENT ON COLUMN outbox.dead_records.first_failed_at IS 'when it failed first';
COMMENT ON COLUMN outbox.dead_records.last_failed_at IS 'when it failed last';
COMMENT ON COLUMN outbox.dead_records.error_code IS 'SQLSTATE of the last error';
COMMENT ON COLUMN outbox.dead_records.reason IS 'the last error, in words';

CREATE VIEW outbox.settled_dead_records AS
SELECT d.record_id, d.subscription, d.partition, d."offset", d.key AS key_bytes, d.payload AS payload_bytes, d.headers, d.reason,
       CASE WHEN d.discard_reason IS NULL THEN 'resent' ELSE 'discarded' END AS outcome, d.settled_at, d.settled_by, d.discard_reason
FROM outbox._dead_record d WHERE d.settled_at IS NOT NULL;
COMMENT ON VIEW outbox.settled_dead_records IS 'dead records that an operator has resent or discarded, until they are deleted here';
COMMENT ON COLUMN outbox.settled_dead_records.record_id IS 'its id in outbox.dead_records';
COMMENT ON COLUMN outbox.settled_dead_records.subscription IS 'name of the subscription';
COMMENT ON COLUMN outbox.settled_dead_records.partition IS 'partition of the record';
COMMENT ON COLUMN outbox.settled_dead_records."offset" IS 'offset of the record';
COMMENT ON COLUMN outbox.settled_dead_records.key_bytes IS 'key byte for byte';
COMMENT ON COLUMN outbox.settled_dead_records.payload_bytes IS 'payload byte for byte; NULL is a tombstone';
COMMENT ON COLUMN outbox.settled_dead_records.headers IS 'headers as the function gets them';
COMMENT ON COLUMN outbox.settled_dead_records.reason IS 'the last error, in words';
COMMENT ON COLUMN outbox.settled_dead_records.outcome IS 'resent or discarded';
COMMENT ON COLUMN outbox.settled_dead_records.settled_at IS 'when it was resent or discarded';
COMMENT ON COLUMN outbox.settled_dead_records.settled_by IS 'who did it';
COMMENT ON COLUMN outbox.settled_dead_records.discard_reason IS 'why it was discarded, in the words of who did it';

CREATE FUNCTION outbox._take_dead_record(record_id uuid, discard_reason text, OUT taken outbox._dead_record)
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  UPDATE outbox._dead_record d SET settled_at = clock_timestamp(), settled_by = session_user, discard_reason = $2
  WHERE d.record_id = $1 AND d.settled_at IS NULL RETURNING * INTO taken;
  IF NOT FOUND THEN
    RAISE no_data_found USING
      MESSAGE = format('there is no dead record "%s"', $1), DETAIL = 'It may have been resent or discarded already.',
      HINT = 'See record_id in outbox.dead_records and outbox.settled_dead_records.';
  END IF;
END
$$;
COMMENT ON FUNCTION outbox._take_dead_record IS 'marks a dead record as settled and returns it; of two sessions one gets it';

CREATE FUNCTION outbox.resend_record(record_id uuid) RETURNS void
LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  d outbox._dead_record := outbox._take_dead_record($1, NULL);
  handler outbox._handler := (SELECT s.handler FROM outbox._subscription s WHERE s.name = d.subscription);
BEGIN
  PERFORM outbox._call_handler(handler, d.topic, d.partition, d."offset", d.key, d.payload, d.headers, d."timestamp");
END
$$;
COMMENT ON FUNCTION outbox.resend_record(uuid) IS 'calls the function of its subscription for a dead record, in the current transaction; after an error it is still dead';

CREATE FUNCTION outbox.discard_record(record_id uuid, reason text) RETURNS void
LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  IF btrim(coalesce(reason, ''), E' \t\r\n') = '' THEN
    RAISE invalid_parameter_value USING
      MESSAGE = format('reason for discarding record "%s" must not be null or empty', $1),
      DETAIL = 'The function never acts on a record that is discarded.', HINT = 'Say why, for those who look for it later.';
  END IF;
  PERFORM outbox._take_dead_record($1, $2);
END
$$;
COMMENT ON FUNCTION outbox.discard_record(uuid, text) IS 'gives a dead record up; who did it, when and why is kept in outbox.settled_dead_records';

CREATE FUNCTION outbox.watch_group(topic text, "group" text) RETURNS void
LANGUAGE sql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
  SELECT outbox._check_topic_name($1), outbox._check_name('group', $2);
  INSERT INTO outbox._watched_group (topic, name) VALUES ($1, $2) ON CONFLICT DO NOTHING;
$$;
COMMENT ON FUNCTION outbox.watch_group(text, text) IS 'messages below the committed offsets of this consumer group are delivered to it; outbox.consumer_groups shows its lag';

CREATE FUNCTION outbox.unwatch_group(topic text, "group" text) RETURNS boolean
LANGUAGE sql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$ WITH gone AS (DELETE FROM outbox._watched_group g WHERE g.topic = $1 AND g.name = $2 RETURNING 1) SELECT EXISTS (TABLE gone) $$;
COMMENT ON FUNCTION outbox.unwatch_group(text, text) IS 'takes outbox.watch_group() back; false if the group was not watched';

CREATE FUNCTION outbox._note_group(version uuid, answer jsonb, error text) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  its outbox._watched_group := (SELECT g FROM outbox._watched_group g WHERE g.version = $1);
BEGIN
  its.error := nullif($3, '');
  IF answer <> '[]' THEN
    SELECT array_agg(CASE WHEN a.end_offset IS NULL THEN its.committed[a.partition + 1] ELSE a.committed END ORDER BY a.partition),
           array_agg(coalesce(a.end_offset, its.end_offset[a.partition + 1]) ORDER BY a.partition)
    INTO its.committed, its.end_offset FROM jsonb_populate_recordset(NULL::outbox._answer, answer) a;
  END IF;
  PERFORM FROM outbox._watched_group g WHERE g.version = $1 AND g IS DISTINCT FROM its FOR NO KEY UPDATE SKIP LOCKED;
  IF FOUND THEN
    UPDATE outbox._watched_group g SET committed = its.committed, end_offset = its.end_offset, error = its.error WHERE g.version = $1;
  END IF;
END
$$;
COMMENT ON FUNCTION outbox._note_group IS 'stores what Kafka has told of a group, if that is new';

CREATE TABLE outbox._ack_handler (
  topic   text COLLATE "C" PRIMARY KEY,
  handler outbox._handler NOT NULL
);
COMMENT ON TABLE outbox._ack_handler IS 'what outbox.on_ack() has set';

CREATE FUNCTION outbox._on_ack(role text, search_path text, topic text, function regproc) RETURNS void
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
  SELECT outbox._check_topic_name($3);
  DELETE FROM outbox._ack_handler h WHERE h.topic = $3 AND $4 IS NULL;
  INSERT INTO outbox._ack_handler SELECT $3, outbox._make_handler($4, 'message_id uuid, consumer text, result jsonb', $1, $2) WHERE $4 IS NOT NULL
  ON CONFLICT ON CONSTRAINT _ack_handler_pkey DO UPDATE SET handler = excluded.handler;
$$;
COMMENT ON FUNCTION outbox._on_ack IS 'outbox.on_ack() for a role and its search_path';

CREATE FUNCTION outbox.on_ack(topic text, function regproc) RETURNS void
LANGUAGE c VOLATILE AS 'MODULE_PATHNAME', 'outbox_on_ack';
COMMENT ON FUNCTION outbox.on_ack(text, regproc) IS 'has the function called with (message_id, consumer, result) in the transaction that records an acknowledgement for this topic, as the current role; NULL: none';

CREATE FUNCTION outbox._count_ignored_ack() RETURNS void
LANGUAGE c VOLATILE AS 'MODULE_PATHNAME', 'outbox_count_ignored_ack';
COMMENT ON FUNCTION outbox._count_ignored_ack() IS 'counts an acknowledgement of a message that is not in the log';

CREATE FUNCTION outbox._store_ack(message_id uuid, consumer text, result jsonb, segment integer, topic text) RETURNS boolean
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  INSERT INTO outbox._ack VALUES (clock_timestamp(), $1, $4, $2, $3) ON CONFLICT DO NOTHING;
  IF NOT FOUND THEN
    RETURN false;
  END IF;
  PERFORM outbox._call_handler(h.handler, $1, $2, $3) FROM outbox._ack_handler h WHERE h.topic = $5;
  RETURN true;
END
$$;
COMMENT ON FUNCTION outbox._store_ack IS 'records an acknowledgement of a message that was found, and calls the function of its topic; false for a repeat';

CREATE FUNCTION outbox.ack(message_id uuid, consumer text, result jsonb DEFAULT NULL) RETURNS boolean
LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  message record;
BEGIN
  IF $1 IS NULL THEN
    RAISE null_value_not_allowed USING
      MESSAGE = 'message_id must not be null', DETAIL = 'It says which message is acknowledged.', HINT = 'Pass the header "id" of the record.';
  END IF;
  PERFORM outbox._check_name('consumer', $2);
  message := outbox._find_row($1, '');
  IF message.found_id IS NULL THEN
    PERFORM outbox._count_ignored_ack();
    RETURN false;
  END IF;
  RETURN outbox._store_ack($1, $2, $3, message.found_segment, message.found_topic);
END
$$;
COMMENT ON FUNCTION outbox.ack(uuid, text, jsonb) IS 'records that a consumer has done its part; false if it has said so before, or if the message is not in the log';

CREATE FUNCTION outbox._ack_record(topic text, partition integer, "offset" bigint, key bytea, payload bytea, headers jsonb, "timestamp" timestamptz)
RETURNS void
LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  id uuid := substring(encode(key, 'escape') FROM '(?i)^[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}$');
  message record := outbox._find_row(id, '');
BEGIN
  -- Before the record is checked: that of another database must not hold up this one.
  IF message.found_id IS NULL THEN
    PERFORM outbox._count_ignored_ack();
    RETURN;
  END IF;
  PERFORM outbox._check_name('header "consumer"', headers ->> 'consumer');
  PERFORM outbox._store_ack(id, headers ->> 'consumer', convert_from(nullif(payload, ''), 'UTF8')::jsonb, message.found_segment, message.found_topic);
END
$$;
COMMENT ON FUNCTION outbox._ack_record IS 'the function of the subscription outbox.acks';

CREATE FUNCTION outbox.set_ack_topic(topic text, attempts integer DEFAULT 10) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  PERFORM outbox.unsubscribe(s.name) FROM outbox.subscriptions s WHERE s.name = 'outbox.acks' AND s.topic IS DISTINCT FROM $1;
  PERFORM outbox.subscribe('outbox.acks', $1, 'outbox._ack_record', attempts => $2, deduplicate => false) WHERE $1 IS NOT NULL;
END
$$;
COMMENT ON FUNCTION outbox.set_ack_topic(text, integer) IS 'subscribes to a topic of acknowledgements: the key is the message id, the header consumer says whose it is, the payload is the result; NULL: none';

CREATE FUNCTION outbox.expect_ack(topic text, consumer text, timeout interval DEFAULT NULL) RETURNS void
LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  PERFORM outbox._check_topic_name($1), outbox._check_name('consumer', $2);
  IF $3 NOT BETWEEN '1 ms' AND '10 years' THEN
    RAISE invalid_parameter_value USING
      MESSAGE = format('timeout cannot be %s', $3), DETAIL = 'It is from 1 ms to 10 years.', HINT = 'With NULL nothing is ever late.';
  END IF;
  INSERT INTO outbox._expected_ack (topic, consumer, timeout, from_id, settled_id, drawn_id, drawn_at)
  SELECT $1, $2, $3, n + 1, n, n, clock_timestamp() FROM outbox._newest_id() n
  ON CONFLICT ON CONSTRAINT _expected_ack_pkey DO UPDATE SET timeout = $3;
END
$$;
COMMENT ON FUNCTION outbox.expect_ack(text, text, interval) IS 'a message of the topic is acked when this consumer, too, has acknowledged it; an alert if one that is enqueued from now on is not within the timeout';

CREATE FUNCTION outbox.unexpect_ack(topic text, consumer text) RETURNS boolean
LANGUAGE sql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$ WITH gone AS (DELETE FROM outbox._expected_ack e WHERE e.topic = $1 AND e.consumer = $2 RETURNING 1) SELECT EXISTS (TABLE gone) $$;
COMMENT ON FUNCTION outbox.unexpect_ack(text, text) IS 'takes outbox.expect_ack() back; false if the consumer was not expected';

CREATE VIEW outbox.expected_acks AS
SELECT e.topic COLLATE "default" AS topic, e.consumer, e.timeout, CASE WHEN e.timeout IS NOT NULL THEN e.awaited END AS oldest_unacked,
       e.awaited_since + e.timeout AS due_at, (h.handler).function AS on_ack
FROM outbox._expected_ack e LEFT JOIN outbox._ack_handler h USING (topic);
COMMENT ON VIEW outbox.expected_acks IS 'what outbox.expect_ack() has set';
COMMENT ON COLUMN outbox.expected_acks.topic IS 'Kafka topic';
COMMENT ON COLUMN outbox.expected_acks.consumer IS 'who is to acknowledge its messages';
COMMENT ON COLUMN outbox.expected_acks.timeout IS 'within which time of their enqueued_at; NULL: any';
COMMENT ON COLUMN outbox.expected_acks.oldest_unacked IS 'the first message that waits for it, as of a second ago; only with a timeout';
COMMENT ON COLUMN outbox.expected_acks.due_at IS 'when that message is late';
COMMENT ON COLUMN outbox.expected_acks.on_ack IS 'the function of outbox.on_ack() for the topic';

CREATE FUNCTION outbox._newest_id() RETURNS bigint
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$ SELECT CASE WHEN s.is_called THEN s.last_value ELSE 0 END FROM outbox._message_id s $$;
COMMENT ON FUNCTION outbox._newest_id() IS 'the id that was drawn last';

CREATE FUNCTION outbox._first_unacked(topic text, consumer text, from_id bigint, to_id bigint,
                                      OUT id bigint, OUT message_id uuid, OUT enqueued_at timestamptz)
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET max_parallel_workers_per_gather = 0
AS $$
BEGIN
  SELECT m.* INTO id, message_id, enqueued_at
  FROM (SELECT l.id, l.message_id, l.enqueued_at FROM outbox._message l
        WHERE l.id BETWEEN $3 AND $4 AND l.topic = $1 AND (l.headers ? 'outbox-replayed') IS NOT TRUE ORDER BY l.id OFFSET 0) m
  WHERE NOT EXISTS (SELECT FROM outbox._ack a WHERE a.message_id = m.message_id AND a.consumer = $2 OFFSET 0)
    AND NOT EXISTS (SELECT FROM outbox._dead_letter d
                    WHERE d.message_id = m.message_id AND d.replayed = '' AND (d.resent_at IS NULL OR d.id <> m.id) OFFSET 0)
  ORDER BY m.id LIMIT 1;
END
$$;
COMMENT ON FUNCTION outbox._first_unacked IS 'the first message in a range of ids that a consumer has still to acknowledge';

CREATE FUNCTION outbox._walk_to_unacked(INOUT its outbox._expected_ack, writers_since timestamptz)
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  newest bigint := outbox._newest_id();
  until timestamptz := clock_timestamp() + interval '200 ms';
  to_id bigint := its.from_id - 1;
  first record;
BEGIN
  IF its.drawn_at < writers_since AND its.settled_id < newest THEN
    SELECT its.drawn_id, newest, clock_timestamp() INTO its.settled_id, its.drawn_id, its.drawn_at;
  END IF;
  WHILE to_id < newest AND clock_timestamp() < until LOOP
    -- Longer and longer steps: mostly the walk rests where it was.
    first := outbox._first_unacked(its.topic, its.consumer, to_id + 1, 2 * to_id - its.from_id + 1000);
    to_id := coalesce(first.id - 1, 2 * to_id - its.from_id + 1000);
    its.awaited := first.message_id;
    its.awaited_since := first.enqueued_at;
    EXIT WHEN first.id IS NOT NULL;
  END LOOP;
  its.from_id := least(to_id, its.settled_id) + 1;
END
$$;
COMMENT ON FUNCTION outbox._walk_to_unacked IS 'moves on, for a limited time, to the first message that is not acknowledged';

CREATE FUNCTION outbox._look_for_late_acks() RETURNS boolean
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  its outbox._expected_ack;
  writers_since timestamptz;
BEGIN
  FOR its IN SELECT * FROM outbox._expected_ack e WHERE e.timeout IS NOT NULL LOOP
    -- A prepared transaction does not tell when it began.
    writers_since := coalesce(writers_since, least(
      now(), (SELECT min(a.xact_start) FROM pg_stat_activity a WHERE a.datname = current_database() AND a.backend_xid IS NOT NULL),
      (SELECT '-infinity'::timestamptz FROM pg_prepared_xacts p WHERE p.database = current_database() LIMIT 1)));
    its := outbox._walk_to_unacked(its, writers_since);
    UPDATE outbox._expected_ack e
    SET from_id = its.from_id, awaited = its.awaited, awaited_since = its.awaited_since, settled_id = its.settled_id,
        drawn_id = its.drawn_id, drawn_at = its.drawn_at
    WHERE (e.topic, e.consumer) = (
      SELECT o.topic, o.consumer FROM outbox._expected_ack o
      WHERE (o.topic, o.consumer) = (its.topic, its.consumer) AND o.from_id <= its.from_id AND o IS DISTINCT FROM its FOR NO KEY UPDATE SKIP LOCKED);
  END LOOP;
  RETURN FOUND;
END
$$;
COMMENT ON FUNCTION outbox._look_for_late_acks() IS 'finds the oldest message that each consumer has not acknowledged; false: nobody has a timeout';

CREATE VIEW outbox._sources AS
SELECT s.*, coalesce(nullif(outbox._server_of(s.topic), ''), outbox._default_server()) AS server
FROM (SELECT version, name, topic, false AS is_group FROM outbox._subscription WHERE NOT stopped
      UNION ALL
      SELECT version, name, topic, true FROM outbox._watched_group) s;
COMMENT ON VIEW outbox._sources IS 'subscriptions and watched groups, with the foreign server of their topic';

CREATE VIEW outbox.subscriptions AS
SELECT s.name, s.topic, (s.handler).function, (s.handler).role,
       CASE WHEN s.stopped THEN 'stopped' WHEN s.paused THEN 'paused' WHEN w.state IS NOT NULL THEN w.state
            WHEN s.code IS NOT NULL OR p.failing THEN 'backing_off' WHEN p.lag IS NULL THEN 'starting' ELSE 'running' END AS state,
       coalesce(w.code, s.code, CASE WHEN p.failing THEN 'record_failed' END) AS code,
       coalesce(w.reason, s.reason, CASE WHEN p.failing THEN s.last_error END) AS reason,
       p.position, p.lag, CASE WHEN w.state IS NULL AND NOT s.stopped THEN round(s.rate::numeric, 1) ELSE 0 END AS rate, s.consumed,
       (SELECT count(*) FROM outbox.dead_records d WHERE d.subscription = s.name) AS dead,
       s.last_error, s.last_error_at, p.next_attempt_at, s.attempts, s.backoff, s.backoff_cap, s.batch_size, s.timeout, s.deduplicate
FROM outbox._subscription s
LEFT JOIN (SELECT q.subscription, jsonb_object_agg(q.partition, q.next) AS position, bool_or(q.attempts > 0) AS failing,
                  CASE WHEN every(q.end_offset - q.next IS NOT NULL) THEN sum(greatest(q.end_offset - q.next, 0))::bigint END AS lag,
                  min(q.next_attempt_at) AS next_attempt_at
           FROM outbox._position q GROUP BY q.subscription) p ON p.subscription = s.name
LEFT JOIN (SELECT * FROM outbox._workers() v WHERE v.process IN ('outbox consumer', 'outbox maintenance') ORDER BY v.process LIMIT 1) w
  ON w.state NOT IN ('running', 'idle') AND NOT s.stopped;
COMMENT ON VIEW outbox.subscriptions IS 'a row for each subscription: how far it is, and what is in its way';
COMMENT ON COLUMN outbox.subscriptions.name IS 'name of the subscription';
COMMENT ON COLUMN outbox.subscriptions.topic IS 'Kafka topic';
COMMENT ON COLUMN outbox.subscriptions.function IS 'what is called for each record';
COMMENT ON COLUMN outbox.subscriptions.role IS 'as whom it is called';
COMMENT ON COLUMN outbox.subscriptions.state IS 'starting, running, backing_off, paused or stopped; or why its process does not work, as in outbox.workers';
COMMENT ON COLUMN outbox.subscriptions.code IS 'the reason in a word, for programs';
COMMENT ON COLUMN outbox.subscriptions.reason IS 'what is in its way now';
COMMENT ON COLUMN outbox.subscriptions.position IS 'the next offset of each partition';
COMMENT ON COLUMN outbox.subscriptions.lag IS 'offsets between the positions and the ends that Kafka told last';
COMMENT ON COLUMN outbox.subscriptions.rate IS 'records a second, in the last second or two';
COMMENT ON COLUMN outbox.subscriptions.consumed IS 'records for which the function has succeeded';
COMMENT ON COLUMN outbox.subscriptions.dead IS 'its rows in outbox.dead_records';
COMMENT ON COLUMN outbox.subscriptions.last_error IS 'the newest error of its function';
COMMENT ON COLUMN outbox.subscriptions.last_error_at IS 'when that was';
COMMENT ON COLUMN outbox.subscriptions.next_attempt_at IS 'when a record that has failed is tried again';
COMMENT ON COLUMN outbox.subscriptions.attempts IS 'how often a record is tried';
COMMENT ON COLUMN outbox.subscriptions.backoff IS 'the pause after the first attempt; it doubles with each';
COMMENT ON COLUMN outbox.subscriptions.backoff_cap IS 'the longest pause';
COMMENT ON COLUMN outbox.subscriptions.batch_size IS 'the most records in one transaction';
COMMENT ON COLUMN outbox.subscriptions.timeout IS 'how long one call may take';
COMMENT ON COLUMN outbox.subscriptions.deduplicate IS 'whether a record with a repeated header id is left out';

CREATE VIEW outbox._consumer_problems (code, subject, since, text, worse_at) AS
SELECT 'dead_records', d.subscription COLLATE "default", min(d.last_failed_at),
       outbox._plural(count(*), 'dead record') || ', see outbox.dead_records', max(d.last_failed_at)
FROM outbox.dead_records d GROUP BY d.subscription
UNION ALL
SELECT CASE WHEN s.stopped THEN 'subscription_stopped' ELSE 'subscription_failing' END, s.name COLLATE "default", least(s.since, p.since),
       coalesce(s.reason, 'its function fails for a record, see last_error in outbox.subscriptions'), NULL
FROM outbox._subscription s, LATERAL (SELECT min(q.first_failed_at) FROM outbox._position q WHERE q.subscription = s.name) p (since)
WHERE least(s.since, p.since) IS NOT NULL AND (s.stopped OR NOT s.paused)
UNION ALL
SELECT 'ack_late', e.topic || ' ' || e.consumer, e.due_at,
       format('"%s" has not acknowledged message %s within %s, see outbox.expected_acks', e.consumer, e.oldest_unacked, e.timeout), NULL
FROM outbox.expected_acks e WHERE e.due_at < now();
COMMENT ON VIEW outbox._consumer_problems IS 'the rows of outbox._problems about subscriptions and acknowledgements';

CREATE FUNCTION outbox._consumer_metrics() RETURNS TABLE (name text, labels jsonb, type text, value numeric, help text)
LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
BEGIN
  RETURN QUERY
  SELECT m.name, jsonb_build_object('subscription', s.name), m.type, m.value::numeric, m.help
  FROM outbox.subscriptions s, LATERAL (VALUES
    ('outbox_records_consumed_total', 'counter', s.consumed, 'Records for which the function of a subscription has succeeded.'),
    ('outbox_subscription_lag_records', 'gauge', s.lag, 'Offsets that a subscription is behind its topic.'),
    ('outbox_dead_records', 'gauge', s.dead, 'Dead records that nobody has resent or discarded.')) m (name, type, value, help)
  WHERE m.value IS NOT NULL ORDER BY m.name, s.name;
  RETURN QUERY
  SELECT 'outbox_group_lag_records', jsonb_build_object('topic', g.topic, 'group', g."group"), 'gauge', sum(g.lag),
         'Offsets that a watched consumer group is behind its topic.'
  FROM outbox.consumer_groups g WHERE g.lag IS NOT NULL GROUP BY g.topic, g."group";
  RETURN QUERY
  SELECT 'outbox_acks_ignored_total', '{}'::jsonb, 'counter', c.acks_ignored::numeric, 'Acknowledgements of messages that are not in the log.'
  FROM outbox._database_counters() c;
END
$$;
COMMENT ON FUNCTION outbox._consumer_metrics() IS 'the rows of outbox.metrics about subscriptions, groups and acknowledgements';

DO $$
DECLARE
  its record;
BEGIN
  FOR its IN SELECT * FROM (VALUES ('_subscription', 'version'), ('_watched_group', 'version'), ('_expected_ack', 'timeout'), ('_position', NULL),
                                   ('_consumed_id', NULL), ('_dead_record', NULL), ('_ack', NULL), ('_ack_handler', NULL)) t (name, announced) LOOP
    PERFORM pg_extension_config_dump(format('outbox.%s', its.name)::regclass, '');
    EXECUTE format(
      'CREATE TRIGGER ignore_replicated BEFORE INSERT OR UPDATE OR DELETE ON outbox.%1$s FOR EACH ROW EXECUTE FUNCTION outbox._ignore_replicated();
       CREATE TRIGGER guard_truncate BEFORE TRUNCATE ON outbox.%1$s FOR EACH STATEMENT EXECUTE FUNCTION outbox._guard_change();
       ALTER TABLE outbox.%1$s ENABLE ALWAYS TRIGGER ignore_replicated, ENABLE ALWAYS TRIGGER guard_truncate;
       COMMENT ON TRIGGER ignore_replicated ON outbox.%1$s IS ''leaves out what logical replication brings from another server'';
       COMMENT ON TRIGGER guard_truncate ON outbox.%1$s IS ''refuses TRUNCATE'';', its.name);
    CONTINUE WHEN its.announced IS NULL;
    EXECUTE format(
      'CREATE TRIGGER announce AFTER INSERT OR UPDATE OF %2$s OR DELETE ON outbox.%1$s FOR EACH STATEMENT EXECUTE FUNCTION outbox._announce();
       ALTER TABLE outbox.%1$s ENABLE ALWAYS TRIGGER announce;
       COMMENT ON TRIGGER announce ON outbox.%1$s IS ''tells maintenance and the consumer process about changes'';', its.name, its.announced);
  END LOOP;
END
$$;

SELECT outbox._revoke_all(r) FROM unnest(ARRAY[
  'outbox._watched_group', 'outbox._expected_ack', 'outbox._ack', 'outbox.consumer_groups', 'outbox._tracked_message',
  'outbox._subscription', 'outbox._position', 'outbox._consumed_id', 'outbox._question', 'outbox._to_fetch', 'outbox._dead_record',
  'outbox.dead_records', 'outbox.settled_dead_records', 'outbox._ack_handler', 'outbox.expected_acks', 'outbox._sources',
  'outbox.subscriptions', 'outbox._consumer_problems']::regclass[]) r;

-- ---- alerts and metrics

CREATE TABLE outbox._alert_rule (
  code         text PRIMARY KEY,
  enabled      boolean,
  after        interval,
  threshold    numeric,
  repeat_after interval
);
COMMENT ON TABLE outbox._alert_rule IS 'what outbox.set_alert() has set; NULL: the default';
CREATE TRIGGER announce AFTER INSERT OR UPDATE OR DELETE ON outbox._alert_rule FOR EACH STATEMENT EXECUTE FUNCTION outbox._announce();
ALTER TABLE outbox._alert_rule ENABLE ALWAYS TRIGGER announce;
COMMENT ON TRIGGER announce ON outbox._alert_rule IS 'tells maintenance about changes';
CREATE TRIGGER ignore_replicated BEFORE INSERT OR UPDATE OR DELETE ON outbox._alert_rule FOR EACH ROW EXECUTE FUNCTION outbox._ignore_replicated();
ALTER TABLE outbox._alert_rule ENABLE ALWAYS TRIGGER ignore_replicated;
COMMENT ON TRIGGER ignore_replicated ON outbox._alert_rule IS 'leaves out what a subscription brings from another server';

CREATE VIEW outbox.alert_rules AS
SELECT d.code, coalesce(r.enabled, true) AS enabled, coalesce(r.after, d.after) AS after, coalesce(r.threshold, d.threshold) AS threshold,
       coalesce(r.repeat_after, '1 hour') AS repeat_after
FROM (VALUES ('dead_letters', interval '0', 1), ('topic_refusing', '10 s', NULL), ('pending_age', '1 min', NULL),
             ('worker_missing', '1 min', NULL), ('worker_unconfigured', '1 min', NULL), ('awaiting_adoption', '1 min', NULL),
             ('worker_backing_off', '1 min', NULL), ('log_not_cleaned', '1 hour', NULL), ('backlog_limit', NULL, 0.8),
             ('webhook_failing', '30 s', NULL), ('dead_records', '0', NULL), ('subscription_stopped', '0', NULL),
             ('subscription_failing', '1 min', NULL), ('ack_late', '0', NULL)) d (code, after, threshold)
LEFT JOIN outbox._alert_rule r ON r.code = d.code;
COMMENT ON VIEW outbox.alert_rules IS 'when a problem is an alert; outbox.set_alert() changes it';
COMMENT ON COLUMN outbox.alert_rules.code IS 'the kind of problem';
COMMENT ON COLUMN outbox.alert_rules.enabled IS 'false: it is never an alert';
COMMENT ON COLUMN outbox.alert_rules.after IS 'how long it must have lasted; NULL: the rule has no such time';
COMMENT ON COLUMN outbox.alert_rules.threshold IS 'dead_letters: how many of a topic; backlog_limit: which part of outbox.backlog_limit';
COMMENT ON COLUMN outbox.alert_rules.repeat_after IS 'when it is told again';

CREATE FUNCTION outbox.set_alert(code text, enabled boolean DEFAULT NULL, after interval DEFAULT NULL, threshold numeric DEFAULT NULL,
                                 repeat_after interval DEFAULT NULL) RETURNS void
LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  rule outbox.alert_rules := (SELECT r FROM outbox.alert_rules r WHERE r.code = $1);
  wrong text := CASE
    WHEN rule.code IS NULL THEN format('The codes are %s.', (SELECT string_agg(r.code, ', ' ORDER BY r.code COLLATE "C") FROM outbox.alert_rules r))
    WHEN after IS NOT NULL AND rule.after IS NULL THEN 'This rule has a threshold, and no "after".'
    WHEN threshold IS NOT NULL AND rule.threshold IS NULL THEN 'This rule has no threshold: "after" says how long its problem must last.'
    WHEN after NOT BETWEEN '0' AND '10 years' THEN '"after" is between 0 and 10 years.'
    WHEN repeat_after NOT BETWEEN '1 s' AND '10 years' THEN '"repeat_after" is between 1 second and 10 years.'
    WHEN code = 'backlog_limit' AND threshold NOT BETWEEN 0.01 AND 1 THEN 'The threshold is a part of outbox.backlog_limit, from 0.01 to 1.'
    WHEN code = 'dead_letters' AND threshold NOT BETWEEN 1 AND 1e9 THEN 'The threshold is a number of dead letters, from 1 to 1000000000.' END;
BEGIN
  IF wrong IS NOT NULL THEN
    RAISE invalid_parameter_value USING MESSAGE = format('cannot set alert "%s"', code), DETAIL = wrong, HINT = 'See outbox.alert_rules.';
  END IF;
  INSERT INTO outbox._alert_rule AS r VALUES ($1, $2, $3, $4, $5) ON CONFLICT ON CONSTRAINT _alert_rule_pkey DO UPDATE
  SET enabled = coalesce($2, r.enabled), after = coalesce($3, r.after), threshold = coalesce($4, r.threshold), repeat_after = coalesce($5, r.repeat_after);
END
$$;
COMMENT ON FUNCTION outbox.set_alert(text, boolean, interval, numeric, interval) IS 'changes a rule of outbox.alert_rules, or turns it off; NULL leaves what is set';

CREATE FUNCTION outbox._event(id uuid, status text, code text, subject text, since timestamptz, words text) RETURNS jsonb
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp
AS $$
  SELECT jsonb_build_object(
    'id', id, 'status', status, 'code', code, 'subject', subject, 'since', t.iso, 'text', words, 'database', current_database(),
    'message', format('outbox alert %s (%s) in database "%s"%s %s: %s', code, subject, current_database(),
                      ' of ' || nullif(current_setting('cluster_name'), ''),
                      CASE status WHEN 'over' THEN 'is over; it was' WHEN 'repeated' THEN 'still, since ' || t.iso ELSE 'since ' || t.iso END, words))
  FROM to_char(since AT TIME ZONE 'UTC', 'YYYY-MM-DD"T"HH24:MI:SS"Z"') t (iso)
$$;
COMMENT ON FUNCTION outbox._event(uuid, text, text, text, timestamptz, text) IS 'what is told of an alert; status is new, repeated or over, and message has it all in a line';

CREATE FUNCTION outbox._hmac_sha256(key bytea, data bytea) RETURNS bytea
LANGUAGE c IMMUTABLE STRICT AS 'MODULE_PATHNAME', 'outbox_hmac_sha256';
COMMENT ON FUNCTION outbox._hmac_sha256(bytea, bytea) IS 'HMAC with SHA-256';

CREATE FUNCTION outbox._fill_template(template text, event jsonb) RETURNS text
LANGUAGE sql IMMUTABLE SET search_path = pg_catalog, pg_temp
AS $$
  SELECT string_agg(coalesce(left(substr((event -> m.part[2])::text, 2), -1), m.part[1]), '' ORDER BY m.n)
  FROM regexp_matches(template, '([{][{]([a-z]+)[}][}]|[^{]+|[{])', 'g') WITH ORDINALITY m (part, n)
$$;
COMMENT ON FUNCTION outbox._fill_template(text, jsonb) IS 'replaces each {{name}} in the strings of a JSON text by that member of the event';

CREATE FUNCTION outbox._webhook_request(format text, INOUT url text, secret text, event jsonb, at timestamptz,
                                        OUT body bytea, OUT header text, OUT pause_ms integer)
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  message text := event ->> 'message';
  stamp text := floor(extract(epoch FROM at) * CASE format WHEN 'dingtalk' THEN 1000 ELSE 1 END);
  stamped bytea := convert_to(stamp || E'\n' || secret, 'UTF8');
  key bytea := convert_to(secret, 'UTF8');
BEGIN
  body := convert_to(CASE format
    WHEN 'dingtalk' THEN jsonb_build_object('msgtype', 'text', 'text', jsonb_build_object('content', message))::text
    WHEN 'feishu' THEN jsonb_strip_nulls(jsonb_build_object(
      'msg_type', 'text', 'content', jsonb_build_object('text', replace(message, '<', '< ')),
      'timestamp', CASE WHEN secret IS NOT NULL THEN stamp END, 'sign', encode(outbox._hmac_sha256(stamped, ''), 'base64')))::text
    WHEN 'slack' THEN jsonb_build_object('mrkdwn', false, 'text', replace(replace(replace(message, '&', '&amp;'), '<', '&lt;'), '>', '&gt;'))::text
    WHEN 'json' THEN event::text
    ELSE outbox._fill_template(format, event || jsonb_build_object('secret', coalesce(secret, ''))) END, 'UTF8');
  IF format = 'dingtalk' AND secret IS NOT NULL THEN
    url := url || CASE WHEN url LIKE '%?%' THEN '&' ELSE '?' END || 'timestamp=' || stamp || '&sign='
           || replace(replace(replace(encode(outbox._hmac_sha256(key, stamped), 'base64'), '+', '%2B'), '/', '%2F'), '=', '%3D');
  ELSIF format <> 'feishu' THEN
    header := 'X-Outbox-Signature: sha256=' || encode(outbox._hmac_sha256(key, body), 'hex');
  END IF;
  pause_ms := CASE format WHEN 'dingtalk' THEN 3200 WHEN 'json' THEN 0 ELSE 1000 END;
END
$$;
COMMENT ON FUNCTION outbox._webhook_request(text, text, text, jsonb, timestamptz) IS 'what is posted for an event, and how long the next one must wait';

CREATE FUNCTION outbox._webhook_refusal(format text, status integer, answer text) RETURNS text
LANGUAGE plpgsql IMMUTABLE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  said jsonb;
  code text;
BEGIN
  IF status NOT BETWEEN 200 AND 299 THEN
    RETURN 'HTTP status ' || status;
  ELSIF format NOT IN ('dingtalk', 'feishu') THEN
    RETURN NULL;
  END IF;
  said := answer::jsonb;
  code := coalesce(said ->> 'errcode', said ->> 'code', said ->> 'StatusCode', 'no code');
  RETURN CASE WHEN code <> '0' THEN left(concat('the robot answers ', code, ': ' || coalesce(said ->> 'errmsg', said ->> 'msg')), 300) END;
EXCEPTION WHEN data_exception OR feature_not_supported THEN
  RETURN 'the answer is not that of a robot of ' || format;
END
$$;
COMMENT ON FUNCTION outbox._webhook_refusal(text, integer, text) IS 'why an answer says that the event has not arrived; NULL: it has';

CREATE FOREIGN DATA WRAPPER outbox_webhook;
COMMENT ON FOREIGN DATA WRAPPER outbox_webhook IS 'receivers of alerts; outbox.set_webhook() makes its servers';

CREATE FUNCTION outbox._this_database() RETURNS text
LANGUAGE c STABLE AS 'MODULE_PATHNAME', 'outbox_this_database';
COMMENT ON FUNCTION outbox._this_database() IS 'the option outbox.database of foreign servers that are this database''s own';

CREATE VIEW outbox._webhook AS
SELECT substr(s.srvname, length('outbox_webhook_') + 1) COLLATE "default" AS name, s.oid AS server, o.format, o.database
FROM pg_foreign_server s JOIN pg_foreign_data_wrapper w ON w.oid = s.srvfdw, LATERAL (
  SELECT max(t.option_value) FILTER (WHERE t.option_name = 'format') AS format,
         max(t.option_value) FILTER (WHERE t.option_name = 'outbox.database') AS database
  FROM pg_options_to_table(s.srvoptions) t) o
WHERE w.fdwname = 'outbox_webhook';
COMMENT ON VIEW outbox._webhook IS 'webhooks, without their secrets';

CREATE VIEW outbox._adopted_webhook AS
SELECT w.name, w.server, w.format FROM outbox._webhook w WHERE w.database = outbox._this_database() AND outbox._is_adopted();
COMMENT ON VIEW outbox._adopted_webhook IS 'webhooks to which this database may send: in a copy none before outbox.adopt()';

CREATE TABLE outbox._webhook_event (
  id              uuid        PRIMARY KEY DEFAULT gen_random_uuid(),
  webhook         text        NOT NULL,
  event           jsonb       NOT NULL,
  told_at         timestamptz NOT NULL DEFAULT clock_timestamp(),
  attempts        integer     NOT NULL DEFAULT 0,
  next_attempt_at timestamptz NOT NULL DEFAULT '-infinity',
  first_failed_at timestamptz,
  error           text
);
CREATE INDEX _webhook_event_order ON outbox._webhook_event (webhook, told_at);
COMMENT ON TABLE outbox._webhook_event IS 'events that a webhook has not taken yet; they are sent in the order of told_at';
CREATE TRIGGER announce AFTER INSERT ON outbox._webhook_event FOR EACH ROW WHEN (NEW.event ->> 'code' = 'test') EXECUTE FUNCTION outbox._announce();
COMMENT ON TRIGGER announce ON outbox._webhook_event IS 'tells maintenance of an event that it has not written itself';
CREATE TRIGGER ignore_replicated BEFORE INSERT OR UPDATE OR DELETE ON outbox._webhook_event FOR EACH ROW EXECUTE FUNCTION outbox._ignore_replicated();
ALTER TABLE outbox._webhook_event ENABLE ALWAYS TRIGGER ignore_replicated;
COMMENT ON TRIGGER ignore_replicated ON outbox._webhook_event IS 'leaves out what a subscription brings from another server';

CREATE VIEW outbox._next_webhook_event AS
SELECT w.server, w.format, e.*
FROM outbox._adopted_webhook w, LATERAL (SELECT * FROM outbox._webhook_event e WHERE e.webhook = w.name ORDER BY e.told_at LIMIT 1) e;
COMMENT ON VIEW outbox._next_webhook_event IS 'the oldest event of each webhook';

CREATE VIEW outbox.webhooks AS
SELECT w.name, w.format, count(e.id) AS waiting, max(e.error) AS last_error, nullif(max(e.next_attempt_at), '-infinity') AS next_attempt_at
FROM outbox._webhook w LEFT JOIN outbox._webhook_event e ON e.webhook = w.name GROUP BY w.name, w.format;
COMMENT ON VIEW outbox.webhooks IS 'the receivers of alerts, without URL and secret';
COMMENT ON COLUMN outbox.webhooks.name IS 'as given to outbox.set_webhook()';
COMMENT ON COLUMN outbox.webhooks.format IS 'json, slack, dingtalk, feishu or a template';
COMMENT ON COLUMN outbox.webhooks.waiting IS 'events that it has not taken yet';
COMMENT ON COLUMN outbox.webhooks.last_error IS 'why it has not taken the oldest of them';
COMMENT ON COLUMN outbox.webhooks.next_attempt_at IS 'when that one is tried again';

CREATE FUNCTION outbox._note_webhook_answer(id uuid, error text) RETURNS void
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
  DELETE FROM outbox._webhook_event e WHERE e.id = $1 AND $2 IS NULL;
  UPDATE outbox._webhook_event e
  SET error = $2, attempts = e.attempts + 1, first_failed_at = coalesce(e.first_failed_at, now()),
      next_attempt_at = clock_timestamp() + interval '2 s' * 2 ^ least(e.attempts, 7) WHERE e.id = $1;
$$;
COMMENT ON FUNCTION outbox._note_webhook_answer(uuid, text) IS 'removes an event that has arrived, or sets its next attempt';

CREATE FUNCTION outbox._check_webhook(name text, url text, format text, secret text) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  members jsonb := outbox._event(NULL, '', '', '', NULL, '') || '{"secret": ""}';
  wrong text := CASE
    WHEN coalesce(name, '') COLLATE "C" !~ '^[a-zA-Z0-9._-]{1,40}$' THEN 'A name has 1 to 40 of the characters a-z, A-Z, 0-9, ".", "_" and "-".'
    WHEN coalesce(url, '') COLLATE "C" !~* '^https?://[!"$-~]+$' THEN 'The URL begins with https:// or http:// and is ASCII, without spaces and "#".'
    WHEN greatest(octet_length(url), octet_length(format), octet_length(secret)) > 10000 THEN 'URL, format and secret may have 10000 bytes each.'
    WHEN secret = '' THEN 'The secret is empty; without one, pass NULL.'
    WHEN format = 'slack' AND secret IS NOT NULL THEN 'A webhook of Slack has no secret beside its URL.'
    WHEN format IN ('json', 'slack', 'dingtalk', 'feishu') THEN NULL
    WHEN coalesce(format, '') !~ '^[[:space:]]*[[{]' THEN 'The format is json, slack, dingtalk, feishu, or a template: a JSON object or array.'
    ELSE (SELECT 'The template has the unknown placeholder {{' || min(m[1]) || '}}.'
          FROM regexp_matches(format, '[{][{]([^{}]*)[}][}]', 'g') m WHERE NOT members ? m[1]) END;
BEGIN
  IF wrong IS NULL AND format ~ '[[{]' THEN
    BEGIN
      PERFORM format::json;
    EXCEPTION WHEN invalid_text_representation THEN
      wrong := 'The template is no JSON. Placeholders stand inside of its strings.';
    END;
  END IF;
  IF wrong IS NOT NULL THEN
    RAISE invalid_parameter_value USING MESSAGE = 'cannot set this webhook', DETAIL = wrong,
      HINT = 'For example: outbox.set_webhook(''ops'', ''https://...'', ''{"text": "{{message}}"}'').';
  END IF;
END
$$;
COMMENT ON FUNCTION outbox._check_webhook(text, text, text, text) IS 'an error for wrong arguments of outbox.set_webhook(); it repeats none of them, as they may be secret';

CREATE FUNCTION outbox.set_webhook(name text, url text, format text DEFAULT 'json', secret text DEFAULT NULL) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp SET client_min_messages = warning
AS $$
BEGIN
  IF NOT (SELECT r.rolsuper FROM pg_roles r WHERE r.rolname = current_user) THEN
    RAISE insufficient_privilege USING
      MESSAGE = 'only a superuser can set a webhook', DETAIL = 'The database server sends requests to its URL.', HINT = 'Ask one to call it.';
  END IF;
  PERFORM outbox._require_read_write('outbox.set_webhook()'), outbox._check_webhook(name, url, format, secret);
  EXECUTE format('DROP SERVER IF EXISTS %1$I CASCADE; CREATE SERVER %1$I FOREIGN DATA WRAPPER outbox_webhook OPTIONS (format %2$L, "outbox.database" %3$L)',
                 'outbox_webhook_' || name, format, outbox._this_database());
  EXECUTE format('CREATE USER MAPPING FOR PUBLIC SERVER %I OPTIONS (url %L%s)', 'outbox_webhook_' || name, url, ', secret ' || quote_literal(secret));
  UPDATE outbox._webhook_event e SET next_attempt_at = now(), attempts = 0 WHERE e.webhook = name AND e.attempts > 0;
END
$$;
COMMENT ON FUNCTION outbox.set_webhook(text, text, text, text) IS 'adds or replaces a receiver of alerts; format is json, slack, dingtalk, feishu or a JSON template. For superusers';

CREATE FUNCTION outbox._require_webhook(name text) RETURNS void
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  IF NOT EXISTS (SELECT FROM outbox._webhook w WHERE w.name = $1) THEN
    RAISE undefined_object USING
      MESSAGE = format('there is no webhook "%s"', $1), DETAIL = 'A webhook has the name that outbox.set_webhook() got.', HINT = 'See outbox.webhooks.';
  END IF;
END
$$;
COMMENT ON FUNCTION outbox._require_webhook(text) IS 'an error unless there is a webhook of this name';

CREATE FUNCTION outbox.drop_webhook(name text) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp SET client_min_messages = warning
AS $$
BEGIN
  PERFORM outbox._require_webhook(name);
  EXECUTE format('DROP SERVER %I CASCADE', 'outbox_webhook_' || name);
  DELETE FROM outbox._webhook_event e WHERE e.webhook = name;
END
$$;
COMMENT ON FUNCTION outbox.drop_webhook(text) IS 'removes a receiver of alerts, with the events that wait for it. For superusers';

CREATE FUNCTION outbox.test_webhook(name text) RETURNS void
LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  PERFORM outbox._require_webhook(name);
  INSERT INTO outbox._webhook_event (webhook, event)
  VALUES (name, outbox._event(gen_random_uuid(), 'new', 'test', name, now(), format('a test, sent by role %s', session_user)));
END
$$;
COMMENT ON FUNCTION outbox.test_webhook(text) IS 'sends a webhook an event with the code test, after the commit; outbox.webhooks shows whether it has arrived';

CREATE TABLE outbox._alert (
  id         uuid        PRIMARY KEY DEFAULT gen_random_uuid(),
  code       text        NOT NULL,
  subject    text        NOT NULL,
  since      timestamptz NOT NULL,
  ended_at   timestamptz,
  text       text        NOT NULL,
  told_at    timestamptz NOT NULL DEFAULT now(),
  times_told integer     NOT NULL DEFAULT 1,
  gone_at    timestamptz
);
CREATE INDEX _alert_ended ON outbox._alert (ended_at);
COMMENT ON TABLE outbox._alert IS 'alerts that were told, until 30 days after their end; gone_at: since when its problem is not seen';
CREATE TRIGGER ignore_replicated BEFORE INSERT OR UPDATE OR DELETE ON outbox._alert FOR EACH ROW EXECUTE FUNCTION outbox._ignore_replicated();
ALTER TABLE outbox._alert ENABLE ALWAYS TRIGGER ignore_replicated;
COMMENT ON TRIGGER ignore_replicated ON outbox._alert IS 'leaves out what a subscription brings from another server';

CREATE VIEW outbox._problems (code, subject, since, text, worse_at) AS
SELECT 'dead_letters', d.topic COLLATE "default", min(d.last_failed_at),
       format('%s, see outbox.dead_letters: %s', outbox._plural(count(*), 'dead letter'), max(d.reason COLLATE "C")) COLLATE "default",
       max(d.last_failed_at)
FROM outbox._dead_letter d WHERE d.resent_at IS NULL AND d.discarded_at IS NULL
GROUP BY d.topic HAVING count(*) >= (SELECT r.threshold FROM outbox.alert_rules r WHERE r.code = 'dead_letters')
UNION ALL
SELECT 'topic_refusing', h.topic COLLATE "default", min(h.first_failed_at), 'its messages are parked: ' || max(h.reason), NULL
FROM outbox._held_topic h GROUP BY h.topic
UNION ALL
SELECT 'pending_age', l.server COLLATE "default", min(c.oldest_committed_at),
       'messages wait for this Kafka server; ' || (outbox._explain_lane((array_agg(l.lane ORDER BY c.oldest_committed_at))[1])).explanation, NULL
FROM outbox.lanes l JOIN outbox._lane_counters() c USING (lane) WHERE c.oldest_committed_at IS NOT NULL GROUP BY l.server
UNION ALL
SELECT CASE WHEN w.code = 'copy' THEN 'awaiting_adoption' WHEN w.state IN ('unconfigured', 'backing_off') THEN 'worker_' || w.state
            ELSE 'worker_missing' END,
       concat_ws(' ', w.process, w.worker), coalesce(w.since, pg_postmaster_start_time()), coalesce(w.reason, w.state), NULL
FROM outbox._workers() w
WHERE w.state NOT IN ('running', 'idle', 'paused') AND w.code NOT IN ('standby', 'template_database')
  AND (w.worker IS NOT NULL OR w.process IN ('outbox maintenance', 'outbox consumer') AND w.state <> 'awaiting_adoption')
UNION ALL
SELECT 'log_not_cleaned', 'log', s.since,
       format('segment %s is %s and held up by this: %s', s.segment, s.state, coalesce(
         (SELECT w.waits_for FROM outbox._segment_waits() w WHERE w.segment = s.segment), 'maintenance, see outbox.workers')), NULL
FROM (SELECT l.segment, l.state, o.since
      FROM outbox._log l, LATERAL (
        SELECT CASE l.state WHEN 'rolled' THEN l.rolled_at
                            ELSE l.drained_at + nullif(current_setting('outbox.retention', true), '-1')::interval END) o (since)
      -- To ask what it waits for takes a look at all locks.
      WHERE o.since <= now() - (SELECT r.after FROM outbox.alert_rules r WHERE r.code = 'log_not_cleaned')
      ORDER BY o.since LIMIT 1) s
UNION ALL
SELECT r.code, 'backlog', now(), format('%s messages wait for Kafka, and outbox.backlog_limit is %s', b.pending, b.most), NULL
FROM outbox.alert_rules r,
     (SELECT sum(c.pending), nullif(current_setting('outbox.backlog_limit', true), '0')::bigint FROM outbox._lane_counters() c) b (pending, most)
WHERE r.code = 'backlog_limit' AND b.pending >= b.most * r.threshold
UNION ALL
SELECT 'webhook_failing', e.webhook, CASE WHEN e.told_at < now() - interval '5 min' THEN e.told_at ELSE e.first_failed_at END,
       'alerts do not arrive: ' || coalesce(e.error, 'they wait to be sent; is there a free slot of max_worker_processes?'), NULL
FROM outbox._next_webhook_event e WHERE e.error IS NOT NULL OR e.told_at < now() - interval '5 min'
UNION ALL
TABLE outbox._consumer_problems;
COMMENT ON VIEW outbox._problems IS 'what is wrong now, since when, and when there was more of it last';

CREATE VIEW outbox._ruled_problems AS
SELECT p.code, CASE WHEN p.n <= 10 THEN p.subject ELSE '*' END AS subject, min(p.since) AS since,
       CASE WHEN min(p.n) <= 10 THEN min(p.text) ELSE format('%s more, such as %s', count(*), min(p.subject)) END AS text,
       coalesce(min(p.since) <= clock_timestamp() - r.after, true) AS is_alert, r.repeat_after, max(p.worse_at) AS worse_at
FROM (SELECT q.*, row_number() OVER (PARTITION BY q.code ORDER BY q.since, q.subject) AS n FROM outbox._problems q) p
JOIN outbox.alert_rules r ON r.code = p.code AND r.enabled
GROUP BY 1, 2, r.after, r.repeat_after;
COMMENT ON VIEW outbox._ruled_problems IS 'problems whose rule is on, of each code the oldest ten and one for the rest; is_alert: it has lasted long enough';

CREATE FUNCTION outbox._tell(alert outbox._alert, OUT event jsonb)
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  event := outbox._event(alert.id, CASE WHEN alert.ended_at IS NOT NULL THEN 'over' WHEN alert.times_told > 1 THEN 'repeated' ELSE 'new' END,
                         alert.code, alert.subject, alert.since, alert.text);
  PERFORM pg_notify('outbox_alert', (event - 'text' - 'message')::text);
  -- A webhook that is behind needs no reminder of what it has not heard yet, and no news of itself.
  INSERT INTO outbox._webhook_event (webhook, event)
  SELECT w.name, _tell.event FROM outbox._adopted_webhook w
  WHERE (alert.code, alert.subject) <> ('webhook_failing', w.name)
    AND (alert.ended_at IS NOT NULL
         OR NOT EXISTS (SELECT FROM outbox._webhook_event e WHERE e.webhook = w.name AND e.event ->> 'id' = alert.id::text));
END
$$;
COMMENT ON FUNCTION outbox._tell(outbox._alert) IS 'notifies, and hands the event to the webhooks';

CREATE FUNCTION outbox._compare_alerts(OUT told jsonb[], OUT again boolean, OUT send boolean)
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan
AS $$
DECLARE
  awaits_acks boolean := outbox._look_for_late_acks();
  problems outbox._ruled_problems[] := ARRAY(SELECT p FROM outbox._ruled_problems p);
BEGIN
  -- A worker that starts anew seems well for a moment, and then its trouble has a new time: the alert lasts through both. Messages are
  -- pending all the time, so there only their age counts.
  UPDATE outbox._alert a SET gone_at = CASE WHEN a.gone_at IS NULL THEN now() END
  WHERE a.ended_at IS NULL AND (a.gone_at IS NOT NULL) = EXISTS (
    SELECT FROM unnest(problems) p WHERE (p.code, p.subject) = (a.code, a.subject) AND (p.is_alert OR p.code <> 'pending_age'));
  WITH ended AS (
    UPDATE outbox._alert a SET ended_at = a.gone_at FROM outbox.alert_rules r
    WHERE a.ended_at IS NULL AND r.code = a.code AND a.gone_at <= now() - least(r.after, '10 s')
    RETURNING a),
  repeated AS (
    UPDATE outbox._alert a SET text = p.text, told_at = now(), times_told = a.times_told + 1 FROM unnest(problems) p
    WHERE a.ended_at IS NULL AND (p.code, p.subject) = (a.code, a.subject) AND a.gone_at IS NULL
      AND a.told_at <= now() - least(p.repeat_after, CASE WHEN p.worse_at > a.told_at THEN a.times_told * interval '1 min' END)
    RETURNING a),
  begun AS (
    INSERT INTO outbox._alert AS a (code, subject, since, text)
    SELECT p.code, p.subject, p.since, p.text FROM unnest(problems) p
    WHERE p.is_alert AND NOT EXISTS (SELECT FROM outbox._alert o WHERE o.ended_at IS NULL AND (o.code, o.subject) = (p.code, p.subject))
    RETURNING a)
  SELECT array_agg(outbox._tell(c.a)) INTO told FROM (TABLE ended UNION ALL TABLE repeated UNION ALL TABLE begun) c;
  DELETE FROM outbox._alert a WHERE a.ended_at < now() - interval '30 days';
  DELETE FROM outbox._webhook_event e WHERE e.told_at < now() - interval '1 day';
  SELECT count(*) > 0, coalesce(min(e.next_attempt_at) <= now(), false) INTO again, send FROM outbox._next_webhook_event e;
  again := again OR awaits_acks OR cardinality(problems) > 0 OR EXISTS (SELECT FROM outbox._alert a WHERE a.ended_at IS NULL);
END
$$;
COMMENT ON FUNCTION outbox._compare_alerts() IS 'tells the alerts that are new, due again or over; again: something has to be watched; send: an event is due for a webhook';

CREATE FUNCTION outbox._open_alerts() RETURNS SETOF outbox._alert
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
BEGIN
  RETURN QUERY
  SELECT a.id, code, subject, coalesce(a.since, p.since), a.ended_at, coalesce(p.text, a.text), a.told_at, coalesce(a.times_told, 0), a.gone_at
  FROM (SELECT * FROM outbox._alert o WHERE o.ended_at IS NULL) a
  FULL JOIN (SELECT * FROM outbox._ruled_problems r WHERE r.is_alert) p USING (code, subject);
END
$$;
COMMENT ON FUNCTION outbox._open_alerts() IS 'alerts that are not over, told or not';

CREATE VIEW outbox.alerts AS
SELECT a.id, a.code, a.subject, a.since, a.ended_at, a.text, a.told_at, a.times_told
FROM (SELECT * FROM outbox._open_alerts() UNION ALL SELECT * FROM outbox._alert e WHERE e.ended_at IS NOT NULL) a;
COMMENT ON VIEW outbox.alerts IS 'what is wrong now and since when, and what was in the last 30 days';
COMMENT ON COLUMN outbox.alerts.id IS 'the same in all that is told of this alert; NULL: not told yet';
COMMENT ON COLUMN outbox.alerts.code IS 'its rule in outbox.alert_rules';
COMMENT ON COLUMN outbox.alerts.subject IS 'the topic, Kafka server, process, webhook or subscription, or a topic and its consumer; *: all beyond the first ten';
COMMENT ON COLUMN outbox.alerts.since IS 'when the problem began';
COMMENT ON COLUMN outbox.alerts.ended_at IS 'when it was seen to be over; NULL: it is not';
COMMENT ON COLUMN outbox.alerts.text IS 'what is wrong, in words';
COMMENT ON COLUMN outbox.alerts.told_at IS 'when it was told last, not counting its end';
COMMENT ON COLUMN outbox.alerts.times_told IS 'how often, not counting its end';

CREATE FUNCTION outbox._database_counters(OUT enqueued bigint, OUT bounds bigint[], OUT buckets bigint[], OUT microseconds bigint,
                                          OUT acks_ignored bigint)
RETURNS SETOF record
LANGUAGE c VOLATILE STRICT ROWS 1 AS 'MODULE_PATHNAME', 'outbox_database_counters';
COMMENT ON FUNCTION outbox._database_counters() IS 'shared counters of this database: messages enqueued, and the histogram of times from commit to acknowledgement';

CREATE FUNCTION outbox._counter_metrics() RETURNS TABLE (name text, labels jsonb, type text, value numeric, help text)
LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
BEGIN
  RETURN QUERY
  SELECT 'outbox_messages_enqueued_total', '{}'::jsonb, 'counter', c.enqueued::numeric,
         'Messages that have entered the log, resent and replayed ones included.'
  FROM outbox._database_counters() c;
  RETURN QUERY
  SELECT m.name, jsonb_build_object('lane', l.lane::text, 'server', l.server), m.type, m.value, m.help
  FROM outbox.lanes l JOIN outbox._lane_counters() c USING (lane), LATERAL (VALUES
    ('outbox_messages_published_total', 'counter', c.published, 'Messages that Kafka has acknowledged.'),
    ('outbox_published_bytes_total', 'counter', c.bytes, 'Bytes of keys and payloads that Kafka has acknowledged.'),
    ('outbox_messages_repeated_total', 'counter', c.repeated, 'Times that a message was sent again after a failure.'),
    ('outbox_messages_parked_total', 'counter', c.parked, 'Messages that were parked.'),
    ('outbox_messages_dead_total', 'counter', c.failures, 'Messages that became dead letters.'),
    ('outbox_pending_messages', 'gauge', c.pending, 'Committed messages that Kafka has not acknowledged and that are not parked.'),
    ('outbox_oldest_pending_age_seconds', 'gauge',
     CASE WHEN c.pending IS NOT NULL THEN greatest(extract(epoch FROM clock_timestamp() - c.oldest_committed_at), 0) END,
     'Time since the commit of the oldest pending message.')) m (name, type, value, help)
  WHERE m.value IS NOT NULL ORDER BY m.name, l.lane;
  RETURN QUERY
  SELECT 'outbox_publish_latency_seconds_' || m.part, m.labels, 'histogram', m.value, 'Time from the commit of a message to its acknowledgement.'
  FROM outbox._database_counters() c, LATERAL (
    SELECT 'bucket', b.n, jsonb_build_object('le', coalesce(trim_scale(b.bound / 1e6)::text, '+Inf')), sum(b.messages) OVER (ORDER BY b.n)
    FROM unnest(c.bounds, c.buckets) WITH ORDINALITY b (bound, messages, n)
    UNION ALL SELECT 'count', 0, '{}', sum(b) FROM unnest(c.buckets) b
    UNION ALL SELECT 'sum', 0, '{}', c.microseconds / 1e6) m (part, n, labels, value)
  ORDER BY m.part, m.n;
END
$$;
COMMENT ON FUNCTION outbox._counter_metrics() IS 'the rows of outbox.metrics about messages on their way';

CREATE FUNCTION outbox._state_metrics() RETURNS TABLE (name text, labels jsonb, value bigint, help text)
LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
BEGIN
  RETURN QUERY
  SELECT m.name, jsonb_build_object('topic', f.topic), m.value, m.help
  FROM outbox.failures f, LATERAL (VALUES
    ('outbox_parked_messages', f.parked, 'Messages that are parked now.'),
    ('outbox_dead_letters', f.dead, 'Dead letters that nobody has resent or discarded.')) m (name, value, help)
  ORDER BY m.name, f.topic;
  RETURN QUERY
  SELECT 'outbox_process_state', jsonb_build_object('process', w.process, 'worker', coalesce(w.worker::text, ''), 'state', s),
         (w.state = s)::integer::bigint, '1 for the state that a process is in, 0 for the others.'
  FROM outbox.workers w, unnest('{running,idle,backing_off,paused,unconfigured,awaiting_adoption,incompatible,not_running}'::text[]) s;
  RETURN QUERY
  SELECT 'outbox_backlog_limit_messages', '{}'::jsonb, current_setting('outbox.backlog_limit')::bigint, 'outbox.backlog_limit; 0: there is none.';
  RETURN QUERY
  WITH segment AS MATERIALIZED (SELECT g.state, g.message_bytes + g.progress_bytes AS bytes FROM outbox.segments g)
  SELECT 'outbox_segments', jsonb_build_object('state', s), (SELECT count(*) FROM segment g WHERE g.state = s), 'Segments of the log.'
  FROM unnest('{open,rolled,drained,archived,foreign}'::text[]) s
  UNION ALL
  SELECT 'outbox_log_size_bytes', '{}', coalesce(sum(g.bytes), 0)::bigint, 'Disk that the segments take.' FROM segment g;
  RETURN QUERY
  SELECT 'outbox_alerts', jsonb_build_object('code', r.code), count(a.code), 'Alerts that are not over.'
  FROM outbox.alert_rules r LEFT JOIN outbox.alerts a ON a.code = r.code AND a.ended_at IS NULL GROUP BY r.code ORDER BY r.code;
END
$$;
COMMENT ON FUNCTION outbox._state_metrics() IS 'the rows of outbox.metrics about failures, processes, segments and alerts';

CREATE VIEW outbox.metrics AS
SELECT m.name, m.labels, m.type, m.value::double precision AS value, m.help FROM outbox._counter_metrics() m
UNION ALL
SELECT m.name, m.labels, 'gauge', m.value, m.help FROM outbox._state_metrics() m
UNION ALL
SELECT m.name, m.labels, m.type, m.value, m.help FROM outbox._consumer_metrics() m;
COMMENT ON VIEW outbox.metrics IS 'a row for each sample, as OpenMetrics names it; counters of messages begin at 0 with the server';
COMMENT ON COLUMN outbox.metrics.name IS 'name of the sample, with its unit';
COMMENT ON COLUMN outbox.metrics.labels IS 'an object of strings';
COMMENT ON COLUMN outbox.metrics.type IS 'counter, gauge or histogram';
COMMENT ON COLUMN outbox.metrics.value IS 'its value now';
COMMENT ON COLUMN outbox.metrics.help IS 'what it measures';

COMMENT ON FUNCTION outbox.reset_counters() IS 'sets the counters published, bytes and failures of outbox.lanes, and those of outbox.metrics, to zero';
COMMENT ON COLUMN outbox.workers.process IS '"outbox worker" publishes; "outbox maintenance" looks after the segments of the log; "outbox consumer" runs subscriptions and watches groups; "outbox archive" is there while segments are archived, "outbox webhook" while alerts are sent';

SELECT outbox._revoke_all(t), pg_extension_config_dump(t, '')
FROM unnest(ARRAY['outbox._alert_rule', 'outbox._alert', 'outbox._webhook_event']::regclass[]) t;
SELECT outbox._revoke_all(v)
FROM unnest(ARRAY['outbox.alert_rules', 'outbox._webhook', 'outbox._adopted_webhook', 'outbox._next_webhook_event', 'outbox.webhooks',
                  'outbox._problems', 'outbox._ruled_problems', 'outbox.alerts', 'outbox.metrics']::regclass[]) v;
GRANT SELECT ON outbox.alert_rules, outbox.webhooks, outbox.alerts, outbox.metrics TO pg_monitor;

CREATE OR REPLACE FUNCTION outbox._monitor_rights() RETURNS text[]
LANGUAGE sql IMMUTABLE SET search_path = pg_catalog, pg_temp AS $$
  SELECT ARRAY[
    'USAGE ON SCHEMA outbox',
    'SELECT ON TABLE outbox.lanes', 'SELECT ON TABLE outbox.workers', 'SELECT ON TABLE outbox.segments',
    'SELECT ON TABLE outbox.failures', 'SELECT ON TABLE outbox.metrics', 'SELECT ON TABLE outbox.alerts',
    'SELECT ON TABLE outbox.alert_rules', 'SELECT ON TABLE outbox.webhooks',
    'EXECUTE ON FUNCTION outbox._counter_metrics()', 'EXECUTE ON FUNCTION outbox._state_metrics()', 'EXECUTE ON FUNCTION outbox._open_alerts()',
    'EXECUTE ON FUNCTION outbox._consumer_metrics()', 'EXECUTE ON FUNCTION outbox._default_server()', 'EXECUTE ON FUNCTION outbox._lane_counters()',
    'EXECUTE ON FUNCTION outbox._workers()', 'EXECUTE ON FUNCTION outbox._segment_waits()', 'EXECUTE ON FUNCTION outbox._bytes(regclass)', 'EXECUTE ON FUNCTION outbox.version()']
$$;
COMMENT ON FUNCTION outbox._monitor_rights() IS 'what pg_monitor may read';

-- ---- what producers and operators may do

CREATE FUNCTION outbox._view_rights() RETURNS text[]
LANGUAGE sql IMMUTABLE SET search_path = pg_catalog, pg_temp AS $$
  SELECT ARRAY[
    'EXECUTE ON FUNCTION outbox._text(bytea)',
    'EXECUTE ON FUNCTION outbox._message_state(integer, integer, xid8, bigint)',
    'EXECUTE ON FUNCTION outbox._kafka_partition(integer, integer, xid8, bigint)',
    'EXECUTE ON FUNCTION outbox._kafka_offset(integer, integer, xid8, bigint)']
$$;
COMMENT ON FUNCTION outbox._view_rights() IS 'the functions that outbox.messages calls';

CREATE OR REPLACE FUNCTION outbox._producer_rights() RETURNS text[]
LANGUAGE sql IMMUTABLE SET search_path = pg_catalog, pg_temp AS $$
  SELECT outbox._view_rights() || ARRAY[
    'USAGE ON SCHEMA outbox',
    'EXECUTE ON FUNCTION outbox.enqueue(text, text, text, jsonb, timestamptz, text)',
    'EXECUTE ON FUNCTION outbox.enqueue(text, json, text, jsonb, timestamptz, text)',
    'EXECUTE ON FUNCTION outbox.enqueue(text, jsonb, text, jsonb, timestamptz, text)',
    'EXECUTE ON FUNCTION outbox.enqueue(text, bytea, text, jsonb, timestamptz, text)',
    'EXECUTE ON FUNCTION outbox.enqueue(text, bytea, bytea, jsonb, timestamptz, text)',
    'EXECUTE ON FUNCTION outbox.enqueue(outbox._topic_name, anycompatible, text, outbox._headers, timestamptz, text)',
    'EXECUTE ON FUNCTION outbox.enqueue(outbox._topic_name, anycompatible, "any", outbox._headers, timestamptz, text)',
    'EXECUTE ON FUNCTION outbox.enqueue(text, outbox._bytes, outbox._cast_key, jsonb, timestamptz, text)',
    'EXECUTE ON FUNCTION outbox._topic_name_in(cstring)', 'EXECUTE ON FUNCTION outbox._headers_in(cstring)',
    'EXECUTE ON FUNCTION outbox.reset_for_tests()',
    'EXECUTE ON FUNCTION outbox.cancel(uuid)', 'EXECUTE ON FUNCTION outbox.reschedule(uuid, timestamptz)',
    'EXECUTE ON FUNCTION outbox.consume_once(text, text)', 'EXECUTE ON FUNCTION outbox.ack',
    'INSERT ON TABLE outbox.messages', 'EXECUTE ON FUNCTION outbox._refuse_as_replica()',
    'SELECT (message_id) ON TABLE outbox.messages',
    'SELECT (topic, key, payload, key_bytes, payload_bytes, headers, enqueued_at, lane, state, kafka_partition, kafka_offset) ON TABLE outbox.messages']
$$;
COMMENT ON FUNCTION outbox._producer_rights() IS 'what outbox.grant_producer() grants';

CREATE OR REPLACE FUNCTION outbox._operator_rights() RETURNS text[]
LANGUAGE sql IMMUTABLE SET search_path = pg_catalog, pg_temp AS $$
  SELECT outbox._monitor_rights() || outbox._view_rights() || ARRAY[
    'SELECT ON TABLE outbox.messages', 'SELECT ON TABLE outbox.dead_letters', 'SELECT ON TABLE outbox.topics',
    'SELECT ON TABLE outbox.settled_dead_letters', 'DELETE ON TABLE outbox.settled_dead_letters', 'SELECT ON TABLE outbox.parked_messages',
    'UPDATE (next_attempt_at) ON TABLE outbox.parked_messages', 'SELECT ON TABLE outbox._located_message',
    'SELECT ON TABLE outbox.scheduled_messages',
    'EXECUTE ON FUNCTION outbox.cancel(uuid)', 'EXECUTE ON FUNCTION outbox.reschedule(uuid, timestamptz)',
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
    'EXECUTE ON FUNCTION outbox.set_alert(text, boolean, interval, numeric, interval)', 'EXECUTE ON FUNCTION outbox.test_webhook(text)',
    'EXECUTE ON FUNCTION outbox.resend(uuid, jsonb)',
    'EXECUTE ON FUNCTION outbox.resend_all(text, timestamptz, timestamptz, integer, integer)',
    'EXECUTE ON FUNCTION outbox.discard(uuid, text)',
    'EXECUTE ON FUNCTION outbox.replay(text, timestamptz, timestamptz, text)',
    'EXECUTE ON FUNCTION outbox.reset_counters()',
    'SELECT ON TABLE outbox.subscriptions, outbox.dead_records, outbox.consumer_groups, outbox.expected_acks',
    'SELECT, DELETE ON TABLE outbox.settled_dead_records',
    'EXECUTE ON FUNCTION outbox.subscribe, outbox.unsubscribe, outbox.pause_subscription, outbox.resume_subscription, outbox.seek',
    'EXECUTE ON FUNCTION outbox.resend_record, outbox.discard_record, outbox.watch_group, outbox.unwatch_group, outbox.deliveries',
    'EXECUTE ON FUNCTION outbox.ack, outbox.on_ack, outbox.expect_ack, outbox.unexpect_ack, outbox.set_ack_topic',
    'EXECUTE ON FUNCTION outbox._ack_record']
$$;
COMMENT ON FUNCTION outbox._operator_rights() IS 'what outbox.grant_operator() grants';

COMMENT ON FUNCTION outbox.grant_producer(regrole) IS 'lets the role of an application enqueue, cancel, reschedule and consume messages; of outbox.messages it sees only what its INSERT ... RETURNING returns';

-- The functions that are new.
SELECT outbox._revoke_function(p.oid) FROM pg_proc p
WHERE p.pronamespace = 'outbox'::regnamespace AND (p.prosrc = 'outbox_enqueue_any' OR p.proargtypes[1] = 'outbox._bytes'::regtype
  OR p.proname IN (
  '_grant_new_rights', '_revoke_function', '_adopt_servers', '_topic_name_in', '_topic_name_out', '_topic_name_recv', '_headers_in',
  '_headers_out', '_headers_recv', '_bytes_in', '_bytes_out', '_bytes_recv', 'reset_for_tests', '_append', '_check_message',
  '_require_read_write', '_refuse_corrections', '_check_corrections', '_corrected_bytes', '_corrected', '_refuse_no_dead_letter',
  '_lock_dead_letter', '_take_dead_letter', '_send_again', '_lock_free_dead_letters', '_replay_time', '_remember', 'consume_once',
  '_release_due', '_announce_due', 'cancel', 'reschedule', '_find_row', '_state_of', 'deliveries', '_explain_scheduled', '_workers',
  '_lane_counters', '_segment_waits', '_check_name', '_check_topic_name', '_check_handler', '_make_handler', '_call_handler',
  '_start_at', '_subscribe', 'subscribe', '_change_subscription', 'unsubscribe', 'pause_subscription', 'resume_subscription', 'seek',
  '_lost_position', '_place_partitions', '_note_offsets', '_begin_batch', '_find_consumed_ids', '_note_first_record', '_end_batch',
  '_forget_consumed', '_note_failed_record', '_take_dead_record', 'resend_record', 'discard_record', 'watch_group', 'unwatch_group',
  '_note_group', '_on_ack', 'on_ack', '_count_ignored_ack', '_store_ack', 'ack', '_ack_record', 'set_ack_topic', 'expect_ack',
  'unexpect_ack', '_newest_id', '_first_unacked', '_walk_to_unacked', '_look_for_late_acks', '_consumer_metrics', 'set_alert',
  '_event', '_hmac_sha256', '_fill_template', '_webhook_request', '_webhook_refusal', '_this_database', '_note_webhook_answer',
  '_check_webhook', 'set_webhook', '_require_webhook', 'drop_webhook', 'test_webhook', '_tell', '_compare_alerts', '_open_alerts',
  '_database_counters', '_counter_metrics', '_state_metrics', '_view_rights'));
GRANT EXECUTE ON FUNCTION outbox._workers(), outbox._lane_counters(), outbox._segment_waits(), outbox._consumer_metrics(),
  outbox._counter_metrics(), outbox._state_metrics(), outbox._open_alerts() TO pg_monitor;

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

CREATE OR REPLACE VIEW outbox.messages AS
SELECT m.message_id, m.topic, m.key, m.payload, CASE WHEN r.may_read THEN m.key_bytes END AS key_bytes,
       CASE WHEN r.may_read THEN m.payload_bytes END AS payload_bytes, CASE WHEN r.may_read THEN m.headers END AS headers,
       m.enqueued_at, m.lane, m.state, m.kafka_partition, m.kafka_offset
FROM (SELECT l.message_id, l.topic, l.key, l.payload, l.key_bytes, l.payload_bytes, l.headers, l.enqueued_at, l.lane, l.state,
             l.kafka_partition, l.kafka_offset
      FROM outbox._tracked_message l
      UNION ALL
      SELECT s.message_id, s.topic, s.key, s.payload, s.key_bytes, s.payload_bytes, s.headers, s.enqueued_at, NULL, 'scheduled', NULL, NULL
      FROM outbox.scheduled_messages s) m,
     -- Only producers have this private function. Any other role has come here by a right that somebody gave it on purpose.
     (SELECT CASE WHEN has_function_privilege('outbox._headers_in'::regproc, 'EXECUTE')
                  THEN has_table_privilege('outbox.messages'::text, 'SELECT') ELSE true END) r (may_read)
WHERE r.may_read;
COMMENT ON VIEW outbox.messages IS 'all messages that retention still has, and those that are scheduled or parked; producers see none. INSERT INTO it enqueues (topic, key, payload, headers, or key_bytes, payload_bytes)';
COMMENT ON COLUMN outbox.messages.headers IS 'headers: string, number, boolean, null, or an array of these for a repeated header';
COMMENT ON COLUMN outbox.messages.enqueued_at IS 'when outbox.enqueue() was called, or when a scheduled message entered the log; the timestamp of the record';
COMMENT ON COLUMN outbox.messages.lane IS 'lane that publishes the message; -1: enqueued before outbox.adopt(); NULL: scheduled';
COMMENT ON COLUMN outbox.messages.state IS 'scheduled, pending, parked, dead or published; then delivered and acked, where outbox.watch_group() and outbox.expect_ack() ask for them';
