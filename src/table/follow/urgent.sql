-- A task is *urgent* if records wait for it. It is planned by itself, which is cheap, and runs before all others and
-- without outbox.follow_delay.

CREATE VIEW outbox._altered_originals AS
SELECT original.followed, original.topic, original.relation, present.version
FROM outbox._originals AS original,
LATERAL (SELECT version FROM outbox._topic_tables JOIN outbox._capture_versions USING (trigger)
         WHERE source = original.relation
         OFFSET 0) AS present
WHERE original.described_version <> present.version;
COMMENT ON VIEW outbox._altered_originals IS 'the tables that were altered since they were described';

-- A new name or a heavy change may be one step of a swap, which must be seen whole. The default of a column that looks
-- like a secret is not published at once either, since the deploy may be about to exclude it.
CREATE FUNCTION outbox._is_urgent(state outbox._original_states) RETURNS boolean
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan
AS $$
BEGIN
  PERFORM FROM outbox._originals AS original
  WHERE relation = state.source
    AND outbox._work_for_original(state) = 'describe'
    AND state.is_registered AND NOT state.is_broken AND state.has_other_records IS NOT TRUE
    AND description ->> 'name' = (SELECT relname FROM pg_class WHERE oid = state.source)
    AND NOT EXISTS (SELECT FROM outbox._left_out_table WHERE relation = state.source)
    AND NOT outbox._outdates_records(original, outbox._identify_columns(original))
    AND NOT EXISTS (SELECT FROM outbox._described_columns AS added
                    WHERE source = state.source AND name <> ALL (used_column_names) AND name ~* outbox._suspect_names()
                      AND length(outbox._absent_value(added)) > length('false'));
  RETURN FOUND;
END
$$;
COMMENT ON FUNCTION outbox._is_urgent IS 'whether a table is to be described at once';

CREATE FUNCTION outbox._make_urgent(followed text, topic text, relation oid, name text, work text) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
#variable_conflict use_variable
BEGIN
  DELETE FROM outbox._follow_task AS task WHERE (task.followed, task.topic, task.work) = (followed, topic, work)
    AND task.is_done;
  UPDATE outbox._follow_task AS task SET is_urgent = true
  WHERE (task.followed, task.topic, task.relation, task.work) = (followed, topic, relation, work);
  INSERT INTO outbox._follow_task (followed, topic, relation, name, work, is_urgent)
  SELECT followed, topic, relation, name, work, true WHERE NOT FOUND;
END
$$;
COMMENT ON FUNCTION outbox._make_urgent IS 'stores an urgent task';

CREATE FUNCTION outbox._plan_urgent_tasks(schemas text[]) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan
AS $$
DECLARE
  ready constant text[] := ARRAY(
    SELECT topic FROM outbox._followed
    WHERE topic = ANY (coalesce(schemas, ARRAY(SELECT topic FROM outbox._followed_schema)))
      AND holder IS NOT NULL AND fault IS NULL);
  planned constant text[] := ARRAY(SELECT topic FROM outbox._follow_task WHERE is_urgent);
  altered oid;
  state outbox._original_states;
BEGIN
  FOR altered IN
    SELECT relation FROM outbox._altered_originals WHERE followed = ANY (ready) AND topic <> ALL (planned)
  LOOP
    state := outbox._state_of_original(altered);
    PERFORM outbox._make_urgent(state.followed, state.topic, altered, state.name, 'describe')
    WHERE outbox._is_urgent(state);
  END LOOP;
  PERFORM outbox._make_urgent(followed, topic, relation, name, work)
  FROM outbox._local_urgent_tasks
  WHERE followed = ANY (ready) AND (topic, work) NOT IN (SELECT topic, work FROM outbox._follow_task WHERE is_urgent);
  -- The migration that had the lock may just have ended.
  UPDATE outbox._follow_task SET not_before = now() WHERE is_urgent AND work = 'describe' AND failure = 'locked';
END
$$;
COMMENT ON FUNCTION outbox._plan_urgent_tasks IS 'stores the tasks for which records wait, in these schemas or in all';
