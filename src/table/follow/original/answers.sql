-- These functions tell the follower the results of comparisons, and of a person's calls for a captured table.

-- The difference takes the place of the doubt, and ends when a person repairs the table or accepts it. Equal rows do
-- not end the doubt if the topic describes other columns, since a copy would drop the newer ones.
CREATE FUNCTION outbox._end_doubt(state outbox._original_states, differs boolean) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  read outbox._read_descriptions;
BEGIN
  SELECT * INTO read FROM outbox._read_descriptions
  WHERE (followed, origin, topic) = (state.followed, outbox.origin(), state.topic);
  IF differs OR state.is_ahead AND read.columns_digest <> md5(state.description ->> 'columns') THEN
    PERFORM outbox._differs(state.source, 'topic_ahead');
  END IF;
  DELETE FROM outbox._difference WHERE topic = state.topic AND cause = 'restored';
  UPDATE outbox._originals
  SET history = (TABLE outbox._history), revision = greatest(revision, read.revision), described_version = NULL,
      numbered_in = CASE WHEN state.is_ahead AND differs THEN NULL ELSE numbered_in END,
      is_filled = is_filled AND NOT (state.is_ahead AND differs)
  WHERE relation = state.source;
END
$$;
COMMENT ON FUNCTION outbox._end_doubt IS 'stores whether a topic may be newer than its table';

-- `wrong` rows are missing or stale, and `newest_id` is that of the newest record of our origin that differs.
CREATE FUNCTION outbox._judge_comparison(captured oid, has_cause boolean, wrong bigint, extra bigint, newest_id text)
RETURNS boolean
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  state outbox._original_states := outbox._state_of_original(captured);
  has_new_keys constant boolean := extra > 0 AND NOT state.keeps_keys;
  -- The rows that a backfill has yet to send have no record, and are no sign that the topic is ahead.
  only_lacks_rows constant boolean := (NOT state.is_filled AND NOT state.is_ahead AND newest_id = '') IS TRUE;
BEGIN
  -- A migration or a person has come between, so the cause of what was found is not the one that was assumed.
  IF outbox._work_for_original(state) IS DISTINCT FROM (CASE WHEN has_cause THEN 'repair' ELSE 'compare' END) THEN
    RETURN false;
  END IF;
  UPDATE outbox._originals SET verified_at = now() WHERE relation = captured;
  IF state.is_in_doubt OR (wrong > 0 OR has_new_keys) AND outbox._was_never_sent(newest_id) THEN
    PERFORM outbox._end_doubt(state, differs => wrong > 0 AND NOT only_lacks_rows OR has_new_keys);
    RETURN false;
  ELSIF NOT has_cause THEN
    PERFORM outbox._differs(captured, 'keys_without_row') WHERE has_new_keys;
    UPDATE outbox._originals SET unexplained_rows = wrong, unexplained_at = now()
    WHERE relation = captured AND wrong > 0;
  END IF;
  RETURN has_cause OR wrong > 0;
END
$$;
COMMENT ON FUNCTION outbox._judge_comparison IS 'the follower has compared a table; true if it may send what differs';

-- ---- people

CREATE FUNCTION outbox._remember_equality(captured oid) RETURNS void
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp AS $$
  DELETE FROM outbox._difference
  WHERE cause = 'not_compared' AND topic IN (SELECT topic FROM outbox._all_originals WHERE relation = captured)
$$;
COMMENT ON FUNCTION outbox._remember_equality IS 'outbox.verify_table() has found no difference';

CREATE FUNCTION outbox._remember_acceptance(captured oid) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
BEGIN
  IF NOT EXISTS (SELECT FROM outbox._originals WHERE relation = captured) THEN
    RETURN;
  END IF;
  WITH accepted AS (
    SELECT * FROM outbox._acceptable_differences LEFT JOIN outbox._cause_meanings USING (cause) WHERE source = captured)
  UPDATE outbox._originals
  SET accepts_stale_rows = accepts_stale_rows OR EXISTS (SELECT FROM accepted WHERE only_leaves_keys IS NOT TRUE),
      deletes_partitions = CASE WHEN 'partition_removed' IN (SELECT cause FROM accepted) THEN false
                                ELSE deletes_partitions END,
      unexplained_at = NULL
  WHERE relation = captured;
END
$$;
COMMENT ON FUNCTION outbox._remember_acceptance IS 'outbox.accept_differences() is about to clear differences';

-- When kept keys are gone, the owner may have changed its mind or Kafka may have lost them, so outbox asks again.
CREATE FUNCTION outbox._remember_repair(captured oid, undeleted bigint) RETURNS void
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp AS $$
  UPDATE outbox._originals AS original
  SET accepts_stale_rows = false,
      deletes_partitions = CASE
        WHEN undeleted > 0 THEN deletes_partitions
        WHEN deletes_partitions OR EXISTS (
          SELECT FROM outbox._difference
          WHERE topic = original.topic AND cause = 'partition_removed' AND claimed_at IS NOT NULL) THEN true END,
      verified_at = now()
  WHERE relation = captured
$$;
COMMENT ON FUNCTION outbox._remember_repair IS 'a repair is about to clear its differences';

-- The topic is withheld in the very transaction that may also write to it.
CREATE FUNCTION outbox._remember_start(captured oid, its_topic text) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan
AS $$
BEGIN
  PERFORM outbox._release_table(captured);
  DELETE FROM outbox._withheld_topic
  WHERE topic = its_topic AND followed NOT IN (SELECT topic FROM outbox._followed_schema);
  INSERT INTO outbox._withheld_topic
  SELECT its_topic, reason, followed
  FROM outbox._withheld_schemas
  JOIN outbox._table_names USING (schema)
  WHERE oid = captured AND its_topic <> ALL (older_topics || ARRAY(SELECT topic FROM outbox._withheld_topic));
END
$$;
COMMENT ON FUNCTION outbox._remember_start IS 'a table is captured';

-- In a schema that was never followed, the next outbox.capture_schema() captures the table again.
CREATE FUNCTION outbox._remember_end(uncaptured oid) RETURNS void
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp AS $$
  INSERT INTO outbox._withheld_table
  SELECT schema, relname, oid, outbox._role_id_prefix(), 'uncaptured', '{}', false
  FROM outbox._captured_schema
  JOIN outbox._table_names USING (schema)
  WHERE oid = uncaptured AND left_out IS NOT NULL
$$;
COMMENT ON FUNCTION outbox._remember_end IS 'a capture has ended; a table that still exists is not captured again';
