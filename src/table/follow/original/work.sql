-- Decides what each captured table of a followed schema needs next, and begins that work.

CREATE VIEW outbox._due_tables AS
SELECT followed, topic, is_copy
FROM outbox._followed_table
WHERE NOT keeps_rows
  AND coalesce(verified_at, since) <= (SELECT now() - nullif(verify_interval, '0') FROM outbox._follow_settings);
COMMENT ON VIEW outbox._due_tables IS 'the tables for which it is time to be compared with their topic';

CREATE VIEW outbox._followed_captures AS
SELECT schema.topic AS followed, capture.*
FROM outbox._followed_schema AS schema
JOIN outbox._table_names AS named USING (schema)
JOIN outbox._captures AS capture ON capture.source = named.oid
WHERE NOT schema.is_copy;
COMMENT ON VIEW outbox._followed_captures IS 'the captures of the followed schemas';

-- A finding with a `fix` is a lasting cause. It is harmful if it has a remedy (table/capture/problem/difference.sql).
-- A hypertable has none, but it looks empty, so a repair for another finding would delete all its keys.
-- The fixes are run by rank, since no other call of outbox.capture() succeeds while the key is lost.
CREATE VIEW outbox._summed_findings AS
SELECT source,
       array_agg(cause) AS causes,
       bool_or(is_harmful) AS is_broken,
       every(is_tended AND NOT lacks_key) FILTER (WHERE is_harmful) AS may_recapture,
       (array_agg(fix ORDER BY finding.rank, fix) FILTER (WHERE is_tended))[1] AS fix,
       every(is_tended) FILTER (WHERE fix IS NULL) AND bool_or(listed.remedy = 'repair_with_deletes') AS may_repair,
       bool_or(is_tended AND listed.remedy = 'backfill') AS may_backfill,
       max(since) FILTER (WHERE kind = 'records_outdated') AS rewritten_at,
       array_remove(array_agg(kind), NULL) AS kinds,
       bool_or(is_undecided) AS has_undecided_keys,
       bool_or(finding.remedy = 'repair_with_deletes' AND NOT is_undecided) AS may_delete
FROM outbox._findings AS finding
LEFT JOIN outbox._causes AS listed USING (cause),
LATERAL (SELECT fix IS NOT NULL AND (listed.remedy <> 'none' OR cause = 'hypertable') AS is_harmful) AS judged
WHERE cause <> 'secret_in_generated_column'
GROUP BY source;
COMMENT ON VIEW outbox._summed_findings IS 'the findings of each capture; is_broken: one of them is harmful';

--   is_ahead     The topic has a description from our origin that this database never sent.
--   is_in_doubt  The topic may have rows that are newer than the table's, so it is only compared.
CREATE VIEW outbox._original_states AS
SELECT capture.followed, capture.source, capture.name, capture.topic, capture.trigger,
       capture.key <> '{}' AS has_key,
       original.relation IS NOT NULL AS is_registered,
       original.description, original.awaited_writers, kept.keeps_keys,
       original.deletes_partitions IS FALSE AS keeps_dropped_partitions,
       original.is_large AND original.was_ever_filled AS is_too_large,
       original.is_filled OR EXISTS (SELECT FROM outbox._finished_backfills
                                WHERE source = capture.source AND trigger = capture.trigger) AS is_filled,
       read.revision > original.revision IS TRUE AS is_ahead,
       read.revision > original.revision IS TRUE OR original.history <> (TABLE outbox._history) AS is_in_doubt,
       original.described_version
         IS DISTINCT FROM (SELECT version FROM outbox._capture_versions WHERE trigger = capture.trigger)
         AS has_other_shape,
       extract(epoch FROM found.rewritten_at) * 1000 > coalesce((original.description ->> 'rows_since')::bigint, 0)
         AND capture.key <> '{}' AS has_other_records,
       original.accepts_stale_rows OR kept.keeps_keys
         OR EXISTS (SELECT FROM outbox._found_topic WHERE topic = capture.topic AND retention IS NOT NULL)
         AS differs_by_choice,
       (SELECT chore FROM outbox._chores WHERE source = capture.source) AS chore,
       coalesce(found.causes, '{}') AS causes,
       found.is_broken IS TRUE AS is_broken,
       found.may_recapture, found.fix, found.may_repair, found.may_backfill,
       coalesce(found.kinds, '{}') AS kinds,
       kept.keeps_keys OR found.has_undecided_keys IS TRUE AS may_have_kept_keys,
       found.may_delete
FROM outbox._followed_captures AS capture
CROSS JOIN LATERAL (SELECT capture.topic IN (TABLE outbox._kept_topics) AS keeps_keys) AS kept
LEFT JOIN outbox._all_originals AS original
  ON (original.followed, original.topic, original.relation) = (capture.followed, capture.topic, capture.source)
LEFT JOIN outbox._read_descriptions AS read
  ON (read.followed, read.origin, read.topic) = (capture.followed, (SELECT outbox.origin()), capture.topic)
LEFT JOIN outbox._summed_findings AS found ON found.source = capture.source;
COMMENT ON VIEW outbox._original_states IS 'all that decides the work on a captured table';

CREATE FUNCTION outbox._remedy_for(state outbox._original_states) RETURNS text
LANGUAGE plpgsql IMMUTABLE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  RETURN CASE
    WHEN NOT state.has_key OR state.is_too_large OR state.is_broken THEN NULL
    WHEN 'parked' = ANY (state.kinds) THEN NULL
    WHEN NOT state.is_filled THEN 'backfill'
    WHEN state.may_repair THEN 'repair'
    WHEN state.may_backfill AND 'dead_at_relay' <> ALL (state.kinds) THEN 'backfill'
  END;
END
$$;
COMMENT ON FUNCTION outbox._remedy_for IS 'the remedy that the follower has yet to run for a table, or NULL';

CREATE FUNCTION outbox._flags_to_publish(state outbox._original_states) RETURNS jsonb
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  is_sending constant boolean := outbox._remedy_for(state) IS NOT NULL;
BEGIN
  RETURN jsonb_build_object(
    'version', outbox._version_to_publish(state.source, state.topic),
    'sending', is_sending,
    'rewriting', is_sending AND state.is_filled,
    'filled', state.has_key AND state.is_filled AND (NOT is_sending OR state.description @> '{"filled": true}'),
    'complete', state.has_key AND state.is_filled AND state.causes = '{}' AND NOT state.differs_by_choice,
    'kept', state.has_key AND state.may_have_kept_keys);
END
$$;
COMMENT ON FUNCTION outbox._flags_to_publish IS 'the fields of a description that tell the state of its topic';

-- A remedy stands between two descriptions. The first says that rows are being sent. The second is published by the
-- task `complete`, which begins only when Kafka has all of them.
CREATE FUNCTION outbox._claims_more_rows(flags jsonb, description jsonb) RETURNS boolean
LANGUAGE sql IMMUTABLE SET search_path = pg_catalog, pg_temp AS $$
  SELECT flags @> '{"complete": true}' AND NOT description @> '{"complete": true}'
      OR flags @> '{"filled": true}' AND NOT description @> '{"filled": true}'
$$;
COMMENT ON FUNCTION outbox._claims_more_rows IS 'whether new flags may be published only when Kafka has all rows';

CREATE FUNCTION outbox._work_for_original(state outbox._original_states) RETURNS text
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  flags constant jsonb := outbox._flags_to_publish(state);
  work text := CASE
    WHEN 'place_taken' = ANY (state.causes) AND state.trigger IS NULL THEN NULL  -- It is a new table.
    WHEN state.may_recapture THEN 'recapture'
    WHEN state.chore = 'register' THEN 'register'
    WHEN state.is_broken AND (NOT state.is_registered OR state.is_in_doubt OR NOT state.description ? 'name') THEN NULL
    WHEN NOT state.is_registered THEN 'describe'
    WHEN state.is_in_doubt THEN 'compare'
    WHEN 'topic_newer' = ANY (state.kinds) THEN NULL
    WHEN NOT state.is_broken AND 'partition_gone' = ANY (state.kinds) AND state.keeps_dropped_partitions THEN 'accept'
    WHEN NOT state.is_broken AND (state.has_other_shape OR state.has_other_records) THEN 'describe'
    WHEN NOT state.description @> flags
      THEN CASE WHEN outbox._claims_more_rows(flags, state.description) THEN 'complete' ELSE 'describe' END
    ELSE outbox._remedy_for(state)
  END;
BEGIN
  IF work IS NULL AND state.has_key AND state.causes = '{}' AND NOT state.is_too_large THEN
    SELECT 'compare' INTO work
    FROM outbox._due_tables
    WHERE (followed, topic, is_copy) = (state.followed, state.topic, false);
  END IF;
  -- A refresh only saves time, and needs a lock that a busy table may not give.
  RETURN coalesce(work, CASE WHEN state.causes = '{}' THEN state.chore END);
END
$$;
COMMENT ON FUNCTION outbox._work_for_original IS 'the next task of a captured table, or NULL';

-- The view is large, so one plan of it serves all callers.
CREATE FUNCTION outbox._states_of_originals(tables oid[]) RETURNS SETOF outbox._original_states
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan
AS $$
BEGIN
  RETURN QUERY
  SELECT state.*
  FROM unnest(tables) AS its, LATERAL (SELECT * FROM outbox._original_states WHERE source = its LIMIT 1) AS state;
END
$$;
COMMENT ON FUNCTION outbox._states_of_originals IS 'the rows of outbox._original_states for these tables';

CREATE FUNCTION outbox._state_of_original(captured oid) RETURNS outbox._original_states
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp
AS 'SELECT * FROM outbox._states_of_originals(ARRAY[captured])';
COMMENT ON FUNCTION outbox._state_of_original IS 'the same for one table';

CREATE FUNCTION outbox._plan_original(schema outbox._followed)
RETURNS TABLE (topic text, relation oid, name text, work text)
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan
AS $$
#variable_conflict use_column
DECLARE
  plan outbox._last_plan := outbox._begin_plan(schema.topic);
  is_left_out boolean;
  new record;
  state outbox._original_states;
  next_work text;
  topics text[] := '{}';
  reasons text[] := '{}';
  new_topics text[] := '{}';
  light_causes constant text[] := ARRAY(TABLE outbox._light_causes);
  left_out outbox._left_out_table[] := ARRAY(
    SELECT (schema.topic, (parse_ident(name))[2], source, 'It shares its topic, so it is captured but not followed.',
            false)::outbox._left_out_table
    FROM unnest(outbox._tables_in(schema.schema)) AS its,
         LATERAL (SELECT * FROM outbox._captures WHERE source = its OFFSET 0) AS capture
    WHERE (SELECT count(*) > 1 FROM outbox._topic_tables WHERE topic = capture.topic));
BEGIN
  PERFORM outbox._note_secrets(schema.schema);
  FOR new IN SELECT * FROM outbox._new_tables(schema) WHERE outbox._uncaptured_in(schema.schema) <> '{}' LOOP
    IF new.reason IS NULL THEN
      RETURN QUERY SELECT new.topic, new.relation::oid, new.relation::text, 'capture';
      new_topics := new_topics || new.topic;
    ELSE
      left_out := left_out || (schema.topic, new.name, new.relation, new.reason, false)::outbox._left_out_table;
    END IF;
  END LOOP;
  PERFORM outbox._list_left_out(schema.topic, left_out);

  FOR state IN SELECT * FROM outbox._states_of_originals(outbox._tables_in(schema.schema)) LOOP
    topics := topics || state.topic;
    is_left_out := state.source IN (SELECT relation FROM unnest(left_out));
    next_work := CASE WHEN NOT is_left_out THEN outbox._work_for_original(state) END;
    reasons := reasons || outbox._why_behind(state, is_left_out, light_causes);
    IF state.causes <> '{}' AND (next_work IS NULL OR NOT state.causes <@ light_causes) THEN
      PERFORM outbox._wake_alerts();
    END IF;
    RETURN QUERY SELECT state.topic COLLATE "default", state.source, state.name COLLATE "default", next_work;
  END LOOP;
  RETURN QUERY
  SELECT topic COLLATE "default", 0::oid, coalesce(description ->> 'name', topic) COLLATE "default", 'end'
  FROM outbox._originals
  WHERE followed = schema.topic AND NOT is_ended AND topic NOT IN (SELECT unnest(topics));
  PERFORM outbox._store_plan(plan, jsonb_object(topics, reasons), new_topics);
END
$$;
COMMENT ON FUNCTION outbox._plan_original IS 'the next work on each table of a captured schema';

CREATE FUNCTION outbox._describe_original(schema outbox._followed, state outbox._original_states, may_complete boolean)
RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  flags jsonb;
BEGIN
  IF NOT state.is_registered THEN
    PERFORM outbox._register_original(schema, state.source, state.topic);
    state := outbox._state_of_original(state.source);
    IF state.is_in_doubt THEN
      RETURN;
    END IF;
  END IF;
  IF NOT state.is_broken AND (state.has_other_shape OR state.has_other_records) THEN
    PERFORM outbox._describe_shape(state.source, state.has_other_records);
    state := outbox._state_of_original(state.source);
  END IF;
  UPDATE outbox._originals SET is_filled = true, was_ever_filled = true
  WHERE relation = state.source AND state.is_filled;
  flags := outbox._flags_to_publish(state);
  IF outbox._claims_more_rows(flags, state.description) AND NOT may_complete THEN
    flags := flags || jsonb_build_object('sending', true, 'complete', false,
                                         'filled', state.description @> '{"filled": true}');
  END IF;
  PERFORM outbox._publish_table(state.followed, state.topic, flags);
END
$$;
COMMENT ON FUNCTION outbox._describe_original IS 'the tasks describe and complete';

CREATE FUNCTION outbox._require_published_key(state outbox._original_states) RETURNS void
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  IF EXISTS (SELECT FROM outbox._captures AS capture JOIN outbox._unique_keys AS new USING (source)
             WHERE source = state.source AND is_primary AND capture.columns IS NOT NULL
               AND NOT new.columns <@ (capture.columns || capture.key)) THEN
    RAISE object_not_in_prerequisite_state USING
      MESSAGE = format('the new primary key of table %s has a column that is not published', state.name),
      DETAIL = 'Each record has the columns of the key.',
      HINT = 'To publish that column, run: ' || state.fix;
  END IF;
END
$$;
COMMENT ON FUNCTION outbox._require_published_key IS 'an error if a new key would publish what columns withholds';

CREATE FUNCTION outbox._begin_at_original(schema outbox._followed, task outbox._follow_task,
                                          OUT goes_on boolean, OUT has_cause boolean, OUT deletes boolean)
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  state outbox._original_states := outbox._state_of_original(task.relation);
BEGIN
  IF task.work = 'capture' THEN
    PERFORM outbox._capture_new_table(schema, task.relation);
  ELSIF task.work = 'end' THEN
    PERFORM outbox._end_original(task.followed, task.topic)
    WHERE (task.followed, task.topic) NOT IN (SELECT followed, topic FROM outbox._followed_captures);
  ELSIF (state.followed, state.topic, outbox._work_for_original(state))
        IS DISTINCT FROM (task.followed, task.topic, task.work) THEN
    NULL;
  ELSIF task.is_urgent AND NOT outbox._is_urgent(state) THEN
    NULL;  -- A heavy migration has followed the light one.
  ELSIF task.work = 'recapture' THEN
    PERFORM outbox._require_published_key(state) WHERE 'key_lost' = ANY (state.kinds);
    PERFORM outbox._run_as(schema.role_oid, state.fix);
  ELSIF task.work = 'refresh' THEN
    PERFORM outbox._run_as(schema.role_oid, format('SELECT outbox.capture(%L)', state.source));
  ELSIF task.work = 'register' THEN
    goes_on := true;
  ELSIF task.work IN ('describe', 'complete') THEN
    PERFORM outbox._describe_original(schema, state, may_complete => task.work = 'complete');
  ELSIF task.work = 'accept' THEN
    DELETE FROM outbox._difference
    WHERE topic = state.topic AND cause IN (SELECT cause FROM outbox._cause_meanings WHERE kind = 'partition_gone');
    PERFORM outbox._keep_keys(state.topic);
  ELSIF state.is_in_doubt AND (state.is_too_large OR NOT state.has_key) THEN
    PERFORM outbox._end_doubt(state, differs => state.is_ahead);
    PERFORM outbox._differs(state.source, 'not_compared') WHERE state.has_key AND NOT state.is_ahead;
  ELSIF task.work = 'backfill' AND state.awaited_writers <> '{}'
        AND state.awaited_writers && outbox._writers_of(state.source) THEN
    RAISE lock_not_available USING MESSAGE = 'it waits for an open transaction that has written to the table';
  ELSE
    SELECT true, task.work = 'repair', task.work = 'repair' AND state.may_delete INTO goes_on, has_cause, deletes;
  END IF;
END
$$;
COMMENT ON FUNCTION outbox._begin_at_original IS 'outbox._begin_task() for a captured schema';
