-- Each plan of the follower leaves behind what a mark needs, which would cost as much again to find out.
-- outbox-source.sql has this file, too.

-- It changes with whatever can put a table behind, other than a stored difference. The follower's own progress is left
-- out, so marks go on while it works. A source has no hook that would tell of partitions and types.
CREATE FUNCTION outbox._mark_signature(its_followed text) RETURNS text
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan
AS $$
BEGIN
  RETURN (SELECT md5(concat(outbox._schema_signatures(schema, is_copy => true), outbox._unseen_changes(schema),
                            (TABLE outbox._history), held_epoch, role, extract(epoch FROM since),
                            given.exclude, given.exclude_future, given.include, given.keyless))
          FROM outbox._followed_schema
          LEFT JOIN outbox._captured_schema AS given USING (schema)
          WHERE topic = its_followed);
END
$$;
COMMENT ON FUNCTION outbox._mark_signature IS 'the state of a schema for which a plan holds';

CREATE VIEW outbox._difference_digests AS
SELECT followed, topic, md5(concat_ws(' ', topic, cause, subjects)) COLLATE "default" AS digest
FROM outbox._difference
JOIN outbox._all_originals USING (topic);
COMMENT ON VIEW outbox._difference_digests IS 'tells the differences that a plan has seen from later ones';

CREATE VIEW outbox._last_request AS
SELECT CASE WHEN is_called THEN last_value ELSE 0 END AS request FROM outbox._mark_request;
COMMENT ON VIEW outbox._last_request IS 'the number of the last call of outbox.mark()';

-- The order matters: a migration that commits between any two steps is later than the time, or is seen by the plan.
CREATE FUNCTION outbox._begin_plan(its_followed text) RETURNS outbox._last_plan
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan
AS $$
DECLARE
  plan outbox._last_plan;
BEGIN
  plan.request := (TABLE outbox._last_request);
  plan.planned_at := clock_timestamp();
  SELECT its_followed, outbox._mark_history(), concat(outbox._mark_signature(its_followed)),
         ARRAY(SELECT DISTINCT digest FROM outbox._difference_digests WHERE followed = its_followed ORDER BY 1)
  INTO plan.followed, plan.history, plan.signature, plan.differences;
  RETURN plan;
END
$$;
COMMENT ON FUNCTION outbox._begin_plan IS 'the state in which a plan begins';

-- A copy cannot tell whether it takes a table that is `undescribed`, so all copies wait for that one. None waits for a
-- rewrite after a light migration.
CREATE FUNCTION outbox._why_behind(state outbox._original_states, is_left_out boolean, light_causes text[]) RETURNS text
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  RETURN CASE
    WHEN is_left_out THEN 'problem'
    WHEN state.description ->> 'name' IS DISTINCT FROM (parse_ident(state.name))[2] THEN 'undescribed'
    WHEN state.is_broken OR state.is_in_doubt THEN 'problem'
    WHEN state.has_other_shape OR state.has_other_records THEN 'altered'
    WHEN state.causes <@ light_causes AND (state.is_filled OR NOT state.has_key) THEN NULL
    WHEN outbox._remedy_for(state) IS NOT NULL THEN 'sending'
    ELSE 'problem' END;
END
$$;
COMMENT ON FUNCTION outbox._why_behind IS 'NULL if all that is committed in a table has been enqueued and described';

CREATE FUNCTION outbox._all_behind(topics text[], reason text) RETURNS jsonb
LANGUAGE sql IMMUTABLE SET search_path = pg_catalog, pg_temp
AS 'SELECT jsonb_object(topics, array_fill(reason, ARRAY[cardinality(topics)]))';
COMMENT ON FUNCTION outbox._all_behind IS 'the member behind of a mark for these topics';

-- `reasons` has the result of outbox._why_behind() for the topic of each captured table.
CREATE FUNCTION outbox._store_plan(plan outbox._last_plan, reasons jsonb, new_topics text[]) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan
AS $$
BEGIN
  plan.behind := jsonb_strip_nulls(reasons) || outbox._all_behind(new_topics || ARRAY(
    SELECT topic FROM outbox._all_originals WHERE followed = plan.followed AND NOT is_ended AND NOT reasons ? topic),
    'undescribed');
  plan.members := ARRAY(SELECT unnest((SELECT members FROM outbox._partition_trees WHERE source = relation))
                        FROM outbox._all_originals
                        WHERE followed = plan.followed);
  DELETE FROM outbox._last_plan WHERE followed = plan.followed;
  INSERT INTO outbox._last_plan SELECT plan.*;
  PERFORM outbox._wake_marks(at_commit => true);
END
$$;
COMMENT ON FUNCTION outbox._store_plan IS 'the follower has planned a schema';
