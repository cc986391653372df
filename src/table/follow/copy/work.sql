-- Decides what each table of a following copy needs next, and begins that work.

CREATE VIEW outbox._copy_states AS
SELECT wanted.followed, wanted.topic, wanted.name, wanted.read_at,
       coalesce(wanted.refusal, CASE WHEN NOT copy.is_ended AND mirror.name IS NULL
         THEN 'Its mirror was ended here. To have it again, call outbox.mirror_schema().' END) AS refusal,
       copy.relation, copy.is_created, copy.is_large,
       copy.is_ended IS FALSE AND mirror.name IS NOT NULL AS is_mirrored,
       copy.description IS DISTINCT FROM wanted.description
         OR copy.is_created
            AND copy.applied_version IS DISTINCT FROM outbox._columns_version(copy.relation) AS is_outdated,
       wanted.description @> '{"sending": true}' OR wanted.description @> '{"filled": false}' AS is_sending,
       mirror.name AS mirror,
       mirror.key <> '{}' AS has_key,
       subscription.paused,
       CASE WHEN subscription.stopped THEN subscription.code END AS stop_code,
       coalesce(found.causes, '{}') AS causes,
       found.since > coalesce(copy.repaired_at, '-infinity') AS has_new_finding,
       copy.belongs_to_user IS TRUE AS belongs_to_user,
       found.is_by_person, found.is_unexplained, found.needs_deletes
FROM outbox._wanted_tables AS wanted
LEFT JOIN outbox._all_copies AS copy ON (copy.followed, copy.topic) = (wanted.followed, wanted.topic)
LEFT JOIN outbox._mirror AS mirror ON mirror.target = copy.relation
LEFT JOIN outbox._subscription AS subscription ON subscription.name = mirror.name,
LATERAL (SELECT array_agg(cause) AS causes,
                max(coalesce(since, now())) FILTER (WHERE is_tended AND remedy <> 'decision') AS since,
                bool_or(is_by_person) AS is_by_person,
                bool_or(is_unexplained) IS TRUE AS is_unexplained,
                bool_or(remedy = 'repair_with_deletes') AS needs_deletes
         FROM outbox._mirror_findings AS finding
         JOIN outbox._mirror_causes USING (cause)
         WHERE finding.mirror = mirror.name) AS found;
COMMENT ON VIEW outbox._copy_states IS
  'all that decides the work on a table of a copy; has_new_finding: one that no repair has tried yet';

-- The mirror of a user's table is paused until a person decides, and its table must fit the records by then.
CREATE FUNCTION outbox._work_for_copy(state outbox._copy_states) RETURNS text
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  RETURN CASE
    WHEN state.paused AND NOT state.belongs_to_user THEN NULL
    WHEN state.refusal IS NOT NULL THEN CASE WHEN state.is_mirrored THEN 'end' END
    WHEN NOT state.is_mirrored OR state.is_outdated THEN 'alter'
    WHEN 'column_needed' = ANY (state.causes)
     AND EXISTS (SELECT FROM outbox._unneeded_columns WHERE relation = state.relation) THEN 'alter'
    WHEN NOT state.is_created OR state.belongs_to_user OR NOT state.has_key THEN NULL
    WHEN state.stop_code IN ('topic_recreated', 'topic_deleted') THEN 'seek'
    WHEN state.stop_code IS NOT NULL OR state.is_large OR state.is_sending OR state.is_by_person THEN NULL
    WHEN state.has_new_finding THEN 'repair'
    WHEN state.causes = '{}' THEN
      (SELECT 'compare' FROM outbox._due_tables WHERE (followed, topic, is_copy) = (state.followed, state.topic, true))
  END;
END
$$;
COMMENT ON FUNCTION outbox._work_for_copy IS 'the next task of a described table, or NULL';

-- A mirror guesses at a rename when fields come and go. A description that is newer than those records knows better.
CREATE FUNCTION outbox._tidy_copies(schema outbox._followed) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan
AS $$
BEGIN
  DELETE FROM outbox._mirror_difference AS stored
  USING outbox._mirror AS mirror
  JOIN outbox._copies AS copy ON copy.relation = mirror.target
  JOIN outbox._wanted_tables AS wanted USING (followed, topic, description)
  WHERE stored.mirror = mirror.name AND followed = schema.topic AND copy.is_created
    AND stored.cause = 'column_replaced'
    AND EXISTS (SELECT FROM outbox._mirror_difference WHERE cause = 'column_replaced')
    AND (stored.subject = ANY (mirror.fields) OR mirror.fields_ms <= extract(epoch FROM wanted.written_at) * 1000);
  DELETE FROM outbox._copies WHERE followed = schema.topic AND topic ~ ' ' AND relation IS NULL;  -- see _free_topic()
  -- A table without a running mirror applies no further description, so it would say for ever that the original has
  -- stopped following.
  UPDATE outbox._copies
  SET description = description - 'followed'
  WHERE followed = schema.topic
    AND description ? 'followed'
    AND topic NOT IN (SELECT topic FROM outbox._wanted_tables
                      WHERE followed = schema.topic AND description ? 'followed');
  UPDATE outbox._copies
  SET troubled_since = CASE WHEN troubled_since IS NULL THEN now() END
  WHERE followed = schema.topic
    AND (troubled_since IS NULL) = EXISTS (
      SELECT FROM outbox._mirror_findings
      WHERE mirror = (SELECT name FROM outbox._mirror WHERE target = relation::regclass));
  PERFORM outbox._reach_anew(followed)
  FROM outbox._read_mark
  JOIN outbox._all_copies USING (followed)
  WHERE followed = schema.topic AND copied_until IS NOT NULL AND troubled_since IS NOT NULL
    AND EXISTS (SELECT FROM outbox._mirror_findings
                WHERE mirror = (SELECT name FROM outbox._mirror WHERE target = relation::regclass)
                  AND cause IN (SELECT cause FROM outbox._mirror_causes WHERE voids_marks))
  LIMIT 1;
END
$$;
COMMENT ON FUNCTION outbox._tidy_copies IS 'clears the findings that are explained, and notes since when others last';

CREATE FUNCTION outbox._plan_copy(schema outbox._followed)
RETURNS TABLE (topic text, relation oid, name text, work text)
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan
AS $$
DECLARE
  state outbox._copy_states;
  names text[] := '{}';
  left_out outbox._left_out_table[] := '{}';
BEGIN
  PERFORM outbox._apply_exclude(followed, read.topic) FROM outbox._description AS read
  WHERE followed = schema.topic AND excluded IS NULL;
  PERFORM outbox._forget_renamed_tables(schema), outbox._tidy_copies(schema);
  FOR state IN SELECT * FROM outbox._copy_states WHERE followed = schema.topic ORDER BY read_at DESC LOOP
    -- Of two descriptions with one name the older one is about to be replaced, or was forgotten in a restore.
    CONTINUE WHEN state.refusal IS NULL AND state.name = ANY (names);
    names := CASE WHEN state.refusal IS NULL THEN names || state.name ELSE names END;
    state.name := coalesce(state.name, (SELECT relname FROM pg_class WHERE oid = state.relation));
    CONTINUE WHEN state.name IS NULL;
    IF state.refusal IS NOT NULL THEN
      left_out := left_out || (schema.topic, state.name, NULL, state.refusal, false)::outbox._left_out_table;
    END IF;
    -- Without a mirror the table may turn out to be another one, and outbox.left_out_tables shows the task's error.
    SELECT state.topic, CASE WHEN state.is_mirrored THEN state.relation ELSE 0 END,
           format('%I.%I', schema.schema, state.name), outbox._work_for_copy(state)
    INTO topic, relation, name, work;
    RETURN NEXT;
  END LOOP;
  -- The first call could not warn of these, since it knew no table yet.
  left_out := left_out || ARRAY(
    SELECT (schema.topic, entry, NULL, 'This entry of include matches no table.', false)::outbox._left_out_table
    FROM outbox._unmatched_entries(schema.include, outbox._described_names(schema.topic)) AS entry
    WHERE schema.include <> '{*}');
  PERFORM outbox._list_left_out(schema.topic, left_out);
  PERFORM outbox._wake_alerts()
  WHERE EXISTS (SELECT FROM outbox._copies AS copy WHERE followed = schema.topic AND NOT is_ended
                  AND (troubled_since IS NOT NULL OR local_name IS DISTINCT FROM copy.relation::regclass::text));
END
$$;
COMMENT ON FUNCTION outbox._plan_copy IS 'the next work on each table of a following copy';

-- A busy mirror is never quite at the end, and need not be. One that is to be ended must know its ends, unless its
-- topic is gone.
CREATE FUNCTION outbox._require_caught_up(state outbox._copy_states, allowed_lag integer) RETURNS void
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  IF state.read_at BETWEEN now() - interval '2 s' AND now() AND allowed_lag = 0
     OR allowed_lag = 0 AND state.stop_code IS NULL
        AND (SELECT every(end_offset IS NOT NULL) FROM outbox._position WHERE subscription = state.mirror) IS NOT TRUE
        AND (SELECT code FROM outbox._subscription WHERE name = state.mirror) IS DISTINCT FROM 'topic_missing'
     OR state.stop_code IS NULL AND (SELECT sum(end_offset - next) > allowed_lag OR count(next) < count(*)
                              FROM outbox._position WHERE subscription = state.mirror) THEN
    RAISE object_in_use USING MESSAGE = 'it waits until the mirror has caught up';
  END IF;
END
$$;
COMMENT ON FUNCTION outbox._require_caught_up IS 'makes a task wait while its mirror is behind';

CREATE FUNCTION outbox._begin_in_copy(schema outbox._followed, task outbox._follow_task,
                                      OUT goes_on boolean, OUT has_cause boolean, OUT deletes boolean)
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan
AS $$
DECLARE
  state outbox._copy_states;
BEGIN
  -- outbox.unmirror_schema() must either see a new table, or be seen here.
  IF task.relation = 0 THEN
    PERFORM FROM outbox._followed_schema WHERE (topic, since) = (task.followed, (_begin_in_copy.schema).since)
    FOR KEY SHARE;
    IF NOT FOUND THEN
      RETURN;
    END IF;
  END IF;
  -- The list may have changed while the description was being stored.
  PERFORM outbox._apply_exclude(task.followed, task.topic) WHERE task.work = 'alter';
  SELECT * INTO state FROM outbox._copy_states WHERE (followed, topic) = (task.followed, task.topic);
  IF NOT FOUND OR outbox._work_for_copy(state) IS DISTINCT FROM task.work THEN
    NULL;
  ELSIF task.work = 'alter' THEN
    PERFORM outbox._apply_description(schema, wanted)
    FROM outbox._wanted_tables AS wanted
    WHERE (followed, topic) = (task.followed, task.topic) AND refusal IS NULL;
  ELSIF task.work = 'seek' THEN
    PERFORM outbox._seek(state.mirror, 'earliest', NULL, schema.role);
  ELSIF task.work = 'end' THEN
    PERFORM outbox._require_caught_up(state, allowed_lag => 0) WHERE state.name IS NULL;
    PERFORM outbox._check_own(state.mirror, schema.role, 'outbox.mirror'), outbox._end_copy(stored)
    FROM outbox._copies AS stored
    WHERE (followed, topic) = (task.followed, task.topic);
  ELSE
    PERFORM outbox._require_caught_up(state, allowed_lag => 10000);
    goes_on := true;
    has_cause := NOT state.is_unexplained;
    deletes := has_cause AND state.needs_deletes;  -- The repair asks the gate.
  END IF;
END
$$;
COMMENT ON FUNCTION outbox._begin_in_copy IS 'outbox._begin_task() for a following copy';
