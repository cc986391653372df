-- outbox.verify_table() and outbox.repair(). differences.hpp tells how a table is compared with its topic.

CREATE FUNCTION outbox.verify_table(source regclass, OUT rows bigint, OUT missing bigint, OUT stale bigint, OUT extra bigint,
                                    OUT missing_keys text[], OUT stale_keys text[], OUT extra_keys text[])
LANGUAGE c VOLATILE SET search_path = pg_catalog, pg_temp SET jit = off AS 'MODULE_PATHNAME', 'outbox_verify_table';
COMMENT ON FUNCTION outbox.verify_table(regclass) IS
  'reads the topic of a captured table and compares the last record of each key with its row: how many rows have no live record, how many a stale one, how many live records have no row, and up to ten keys of each';

CREATE PROCEDURE outbox.repair(source regclass, deletes boolean DEFAULT false)
LANGUAGE c AS 'MODULE_PATHNAME', 'outbox_repair';
COMMENT ON PROCEDURE outbox.repair(regclass, boolean) IS
  'sends the rows of a captured table that differ from its topic, as they are now; with deletes, also a tombstone for each key without a row';

-- A message that the snapshot does not see is in a segment that still had writers then, or in a later one.
CREATE FUNCTION outbox._hold_log(OUT snapshot pg_snapshot, OUT first_segment integer)
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_custom_plan
AS $$
BEGIN
  SELECT pg_current_snapshot(), coalesce(min(s.segment), 0) INTO snapshot, first_segment FROM outbox._log s WHERE s.quiet_at IS NULL;
  PERFORM FROM outbox._message m WHERE m.segment >= first_segment LIMIT 0;
END
$$;
COMMENT ON FUNCTION outbox._hold_log IS 'the present snapshot, and the first segment that can have later messages; locks those segments, so that they stay';

CREATE FUNCTION outbox._later_keys(topic text, snapshot pg_snapshot, first_segment integer) RETURNS SETOF bytea
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_custom_plan SET enable_seqscan = off SET row_security = off
AS $$
DECLARE
  lanes integer[] := ARRAY(SELECT l.lane FROM outbox._lane l);
  own xid8 := pg_current_xact_id_if_assigned();
BEGIN
  RETURN QUERY
  SELECT m.key FROM outbox._message m
  WHERE m.segment >= $3 AND m.lane = ANY (lanes) AND m.xid >= least(pg_snapshot_xmin($2), own) AND m.topic = $1 COLLATE "C" AND m.key IS NOT NULL
    AND (m.xid = own OR NOT pg_visible_in_snapshot(m.xid, $2));
  IF EXISTS (SELECT FROM outbox._segment s WHERE s.segment >= $3 AND $3 > 0 AND to_regclass('outbox._message_' || s.segment) IS NULL) THEN
    RAISE object_not_in_prerequisite_state USING
      MESSAGE = format('messages have left the log while topic "%s" was read', $1),
      DETAIL = 'They are needed to find the rows that changed during the comparison.', HINT = 'Try again, or raise outbox.retention above the time that the call takes.';
  END IF;
END
$$;
COMMENT ON FUNCTION outbox._later_keys IS 'the keys of the messages of a topic that a snapshot does not see, or that this transaction has enqueued';

CREATE FUNCTION outbox._require_published(topic text) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  stopped text := (SELECT min(w.state) FROM outbox._workers() w WHERE w.worker IS NOT NULL AND w.state IN ('paused', 'awaiting_adoption'));
BEGIN
  PERFORM outbox._require_published_by_workers($1) WHERE to_regclass('pg_catalog.pg_dist_node') IS NOT NULL;
  FOR turn IN 1..CASE WHEN stopped IS NULL THEN 12 ELSE 1 END LOOP
    IF outbox._await_topic($1, CASE WHEN stopped IS NULL THEN interval '5 s' ELSE '1 s' END, true) THEN
      RETURN;
    END IF;
    RAISE NOTICE 'waiting until the messages of topic "%" are published', $1;
  END LOOP;
  RAISE object_not_in_prerequisite_state USING
    MESSAGE = format('messages of topic "%s" are not published yet', $1),
    DETAIL = coalesce('The state of the worker is ' || stopped || '.', 'The call waited for them for one minute.'),
    HINT = 'See outbox.workers and outbox.failures, and try again.';
END
$$;
COMMENT ON FUNCTION outbox._require_published IS 'waits for a minute at most until what is committed for a topic is published or dead';

CREATE FUNCTION outbox._settle_dead_rows(its_topic text, relayed_from text DEFAULT NULL) RETURNS boolean
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
DECLARE
  letters bigint[];
  last_id bigint := -1;
BEGIN
  LOOP
    letters := ARRAY(SELECT first_id
                     FROM outbox._dead_letter AS letter
                     WHERE topic = its_topic COLLATE "C" AND resent_at IS NULL AND discarded_at IS NULL
                       AND first_id > last_id AND outbox._is_of_row(letter, relayed_from)
                     ORDER BY first_id
                     LIMIT 1000);
    EXIT WHEN letters = '{}';
    last_id := letters[cardinality(letters)];
    PERFORM outbox._settle_unsent(outbox._lock_free_dead_letters(letters));
  END LOOP;
  RETURN last_id >= 0;
END
$$;
COMMENT ON FUNCTION outbox._settle_dead_rows IS 'settles the dead letters of captured rows; false if there are none';

-- Dead letters are settled first, since later messages of their keys may wait for them. A difference stands in for them until the end.
CREATE FUNCTION outbox._begin_repair(source oid, deletes boolean) RETURNS timestamptz
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
DECLARE
  capture record;
  other record;
BEGIN
  SELECT c.topic, c.name INTO capture FROM outbox._captures c WHERE c.source = $1;
  SELECT fed.name, fed.source INTO other
  FROM outbox._topic_tables AS fed
  WHERE fed.topic = capture.topic AND fed.source IS DISTINCT FROM _begin_repair.source
  ORDER BY fed.source IS NULL, fed.name
  LIMIT 1;
  IF FOUND AND deletes THEN
    RAISE object_not_in_prerequisite_state USING
      MESSAGE = format('table %s is captured to topic "%s", too', other.name, capture.topic),
      DETAIL = 'Its rows would be deleted from the topic.',
      HINT = CASE WHEN other.source IS NULL THEN 'Leave out deletes, or capture one of the two to another topic.'
                  ELSE format('Leave out deletes, or run: SELECT outbox.uncapture(%L);', other.name) END;
  END IF;
  -- A dead letter does not tell which table of this database it is from.
  IF other.source IS NULL THEN
    PERFORM outbox._note_difference(capture.topic, capture.name, 'repair_unfinished')
    WHERE outbox._settle_dead_rows(capture.topic);
  END IF;
  RETURN outbox._claim_differences($1, NULL);
END
$$;
COMMENT ON FUNCTION outbox._begin_repair IS 'settles the dead letters of a captured table, and claims its differences';

-- Keys without a row may be another database's, so they keep a problem but do not make one.
CREATE FUNCTION outbox._end_repair(source oid, claimed_at timestamptz, undeleted bigint) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
DECLARE
  capture record;
  cleared bigint;
BEGIN
  PERFORM outbox._remember_repair($1, undeleted);
  cleared := outbox._clear_differences($1, NULL, $2);
  SELECT c.topic, c.name INTO capture FROM outbox._captures c WHERE c.source = $1;
  PERFORM outbox._forget_kept_keys(capture.topic, claimed_at) WHERE undeleted = 0;
  IF undeleted > 0 THEN
    PERFORM outbox._differs($1, 'keys_without_row', warns => false) WHERE cleared > 0;
    RAISE WARNING USING
      MESSAGE = format('topic "%s" has %s without a row in table %s', capture.topic, outbox._plural(undeleted, 'key'), capture.name),
      DETAIL = 'They are not deleted, since another database may feed the same topic. outbox.verify_table() shows some of them.',
      HINT = format('If they are to stay, call outbox.accept_differences(%L). To delete all of them, '
                    'run: CALL outbox.repair(%1$L, deletes => true);', capture.name);
  ELSE
    PERFORM outbox._warn_of_capture($1);
  END IF;
END
$$;
COMMENT ON FUNCTION outbox._end_repair IS 'clears the differences that a repair has claimed, and warns of what is left';
