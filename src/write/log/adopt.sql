CREATE FUNCTION outbox._lane_of(topic text, key bytea, id bigint, lanes integer) RETURNS integer
LANGUAGE c IMMUTABLE AS 'MODULE_PATHNAME', 'outbox_lane_of';
COMMENT ON FUNCTION outbox._lane_of(text, bytea, bigint, integer) IS 'the place of a message among so many lanes: by a hash of topic and key; by id without a key';

CREATE FUNCTION outbox._cursors(
  OUT generation integer, OUT layout integer, OUT lane integer, OUT seq bigint, OUT completed pg_snapshot, OUT window_end pg_snapshot, OUT sent_id bigint)
RETURNS SETOF record
LANGUAGE c STABLE STRICT AS 'MODULE_PATHNAME', 'outbox_cursors';
COMMENT ON FUNCTION outbox._cursors() IS 'the newest progress of each lane in each generation and layout of segments';

CREATE FUNCTION outbox._adopt_servers() RETURNS void
LANGUAGE c VOLATILE AS 'MODULE_PATHNAME', 'outbox_adopt_servers';
COMMENT ON FUNCTION outbox._adopt_servers() IS 'this database publishes to its Kafka servers from now on: their option outbox.database names it';

CREATE FUNCTION outbox._has_copied_servers() RETURNS boolean
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  RETURN EXISTS (SELECT FROM pg_foreign_server s, pg_options_to_table(s.srvoptions) o
                 WHERE o.option_name = 'outbox.database' AND o.option_value <> outbox._this_database());
END
$$;
COMMENT ON FUNCTION outbox._has_copied_servers() IS 'whether a server names another database; only that tells the copy from a dump without data';

CREATE FUNCTION outbox.adopt() RETURNS bigint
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
  has_waited boolean := outbox._has_copied_servers();
  is_same_database boolean;
BEGIN
  PERFORM outbox._require_read_committed('outbox.adopt()', 'be older than messages that must be kept');
  -- An open withdrawal would name a row that is about to be copied.
  LOCK TABLE outbox._withdrawn IN SHARE UPDATE EXCLUSIVE MODE;
  PERFORM outbox._lock_log();
  PERFORM outbox._adopt_servers(), outbox._bind_registrations();
  -- Producers from a dump of 0.3 lack this column, which INSERT ... RETURNING * needs.
  PERFORM outbox._change_rights('{SELECT (payload_removed) ON TABLE outbox.messages}', role, true)
  FROM outbox._granted_roles() WHERE kind = 'producer';

  SELECT max(i.generation) INTO old_generation FROM outbox._identity i;
  IF outbox._is_adopted() AND NOT outbox._has_other_server() THEN
    RETURN (SELECT count(*) FROM outbox._message m WHERE has_waited AND outbox._message_state(m.segment, m.lane, m.xid, m.id) = 'pending');
  END IF;
  -- With the original's heartbeat, this database would stop the original at its next restart.
  DELETE FROM outbox._heartbeat WHERE one_row;
  old_generation := coalesce(old_generation, 0);
  SELECT array_agg(s.segment ORDER BY s.segment) INTO old_segments
  FROM outbox._log s
  WHERE s.generation = old_generation AND to_regclass('outbox._message_' || s.segment) IS NOT NULL;

  -- Waits for the transactions that still write to the old segments: what they commit must be copied.
  FOREACH segment_number IN ARRAY coalesce(old_segments, '{}') LOOP
    EXECUTE format('LOCK TABLE outbox._message_%s IN SHARE MODE', segment_number);
  END LOOP;

  SELECT (i.system_identifier, i.database) = (t.system_identifier, t.database) INTO is_same_database
  FROM outbox._identity i, outbox._this_identity() t WHERE i.generation = old_generation;
  PERFORM outbox._after_restore(is_same_database);
  IF EXISTS (SELECT FROM outbox.subscriptions AS its WHERE its.deduplicate AND its.consumed > 0) THEN
    RAISE NOTICE USING
      MESSAGE = 'subscriptions go on from the positions that this database has stored',
      DETAIL = 'Records that the original has consumed since then act here too. Messages that they enqueue are '
               'published again, with new ids.';
  END IF;
  INSERT INTO outbox._identity
  SELECT old_generation + 1, t.system_identifier, t.database, t.extension, t.timeline, t.place, clock_timestamp()
  FROM outbox._this_identity() t;
  new_segment := outbox._open_segment();
  SELECT s.layout INTO new_layout FROM outbox._segment s WHERE s.segment = new_segment;

  EXECUTE format(
    'INSERT INTO outbox._message_%s (id, xid, enqueued_at, message_id, segment, lane, topic, key, payload, headers)
     SELECT m.id, pg_current_xact_id(), m.enqueued_at, m.message_id, $1,
            coalesce((SELECT own.lane FROM outbox._own_lanes own
                      WHERE own.layout = $2 AND own.server = l.server AND m.topic LIKE own.topics
                      ORDER BY own.rank DESC LIMIT 1),
                     l.lanes[outbox._lane_of(m.topic, m.key, m.id, cardinality(l.lanes)) + 1]),
            m.topic, m.key, m.payload, m.headers
     FROM outbox._message m
     LEFT JOIN outbox._shared_lanes l ON l.layout = $2 AND l.server = outbox._server_of(m.topic)
     JOIN outbox._segment s ON s.segment = m.segment
     LEFT JOIN outbox._cursors() c ON c.generation = $3 AND c.layout = s.layout AND c.lane = m.lane
     WHERE m.segment = ANY ($4) AND (m.headers ? ''outbox-removed'') IS NOT TRUE
       AND NOT EXISTS (SELECT FROM outbox._withdrawn w WHERE w.id = m.id)
       AND NOT (m.lane >= 0 AND c.lane IS NOT NULL
                AND (pg_visible_in_snapshot(m.xid, c.completed)
                     OR c.window_end IS NOT NULL AND m.id <= c.sent_id AND pg_visible_in_snapshot(m.xid, c.window_end)))
     ORDER BY m.id', new_segment)
  USING new_segment, new_layout, old_generation, old_segments;
  GET DIAGNOSTICS copied = ROW_COUNT;
  UPDATE outbox._released r SET segment = new_segment, lane = m.lane, xid = m.xid
  FROM outbox._message m WHERE m.segment = new_segment AND m.message_id = r.message_id AND m.id = r.id;

  INSERT INTO outbox._segment_event (segment, event, at)
  SELECT s.segment, 'drained', clock_timestamp() FROM outbox._log s
  WHERE s.generation = old_generation AND s.state <> 'drained';
  RETURN copied;
END
$$;
COMMENT ON FUNCTION outbox.adopt() IS 'after a restore, a copy or a clone: from now on this database publishes; copies what is unpublished into a new segment and returns how many messages. Waits (10 s at most) for writers that are still open; enqueue waits while it copies';

CREATE FUNCTION outbox._is_adopted() RETURNS boolean
LANGUAGE c STABLE STRICT AS 'MODULE_PATHNAME', 'outbox_is_adopted';
COMMENT ON FUNCTION outbox._is_adopted() IS 'whether this database publishes under its own identity';
