-- The follower's process (site.hpp) calls these functions. Tasks are derived from the present state, so any of them may
-- be lost or run twice. They are stored to show the work, and to remember failures.

-- ---- planning

-- The size is NULL while a partition is locked.
CREATE FUNCTION outbox._measure_table(measured oid) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan
AS $$
BEGIN
  UPDATE outbox._followed_table
  SET is_large = NOT is_large
  WHERE relation = measured
    AND is_large <> (SELECT sum(bytes) > (SELECT max_bytes FROM outbox._follow_settings)
                     FROM outbox._partition_trees, pg_class, outbox._bytes(oid::regclass) AS bytes
                     WHERE source = measured AND oid = ANY (members) AND relkind = 'r'
                     HAVING count(bytes) = count(*));
END
$$;
COMMENT ON FUNCTION outbox._measure_table IS 'notes whether a table is above outbox.follow_max_size';

-- A task that is needed again right after it was done has not helped, and must not run hot.
CREATE FUNCTION outbox._plan_tasks_of(its_topic text) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan
AS $$
BEGIN
  UPDATE outbox._followed_table SET relation = NULL
  WHERE followed = its_topic AND relation IS NOT NULL
    AND NOT EXISTS (SELECT FROM pg_class WHERE oid = relation OFFSET 0);
  -- The warning of the next migration must know whether its table has grown too large.
  PERFORM outbox._measure_table(relation) FROM outbox._followed_table
  WHERE followed = its_topic
    AND (is_large OR NOT is_copy AND NOT EXISTS (SELECT FROM outbox._follow_task WHERE followed = its_topic));
  PERFORM outbox._note_owners(schema) FROM outbox._followed_schema WHERE topic = its_topic AND NOT is_copy;

  WITH ready AS MATERIALIZED (SELECT following FROM outbox._followed AS following
                              WHERE topic = its_topic AND holder IS NOT NULL AND fault IS NULL),
  planned AS MATERIALIZED (
    SELECT (following).topic AS followed, plan.*
    FROM ready, outbox._plan_followed(following) AS plan
    WHERE plan.work IS NOT NULL),
  obsolete AS (
    DELETE FROM outbox._follow_task
    WHERE followed = its_topic AND ((followed, topic, relation, name, work) IN (TABLE planned)) IS NOT TRUE)
  INSERT INTO outbox._follow_task (followed, topic, relation, name, work)
  TABLE planned EXCEPT SELECT followed, topic, relation, name, work FROM outbox._follow_task WHERE followed = its_topic;

  PERFORM outbox._fail_task(id, CASE WHEN attempts >= 8
                                      AND work = ANY ('{backfill, repair, recapture, refresh, register}')
                                     THEN '55000' ELSE '55006' END, 'it is needed once more.')
  FROM outbox._follow_task
  WHERE followed = its_topic AND is_done;
END
$$;
COMMENT ON FUNCTION outbox._plan_tasks_of IS 'stores the next task of each table of a schema that needs one';

-- A plan that has met the end of a following may have left tasks behind.
CREATE FUNCTION outbox._plan_tasks(schemas text[] DEFAULT NULL) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  DELETE FROM outbox._follow_task WHERE followed NOT IN (SELECT topic FROM outbox._followed_schema);
  PERFORM outbox._plan_tasks_of(topic) FROM outbox._followed_schema WHERE schemas IS NULL OR topic = ANY (schemas);
  -- The check for alerts reads all tables, so a plan asks for it only if it has met something.
  PERFORM outbox._wake_alerts() WHERE schemas IS NULL OR EXISTS (SELECT FROM outbox._follow_problems());
END
$$;
COMMENT ON FUNCTION outbox._plan_tasks IS 'the same for the schemas with these topics, or for all';

-- ---- running

-- Short tasks come first, and those of existing tables before those of new ones, which may need their names. A time
-- far ahead is from a clock that was set back. An urgent task of a copy does not wait for further descriptions.
CREATE FUNCTION outbox._next_task(may_publish boolean)
RETURNS TABLE (id uuid, work text, topic text, name text, relation oid, role oid, is_copy boolean, has_begun boolean,
               is_urgent boolean)
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan
AS $$
DECLARE
  due_tasks CURSOR FOR
    SELECT * FROM outbox._follow_task AS due
    WHERE NOT is_done AND (not_before <= now() OR not_before > now() + interval '1 hour')
    ORDER BY due.is_urgent DESC,
             array_position('{recapture, register, accept, end, describe, alter, seek, capture, complete}', due.work),
             due.work = 'compare', due.relation = 0, not_before, due.name;
  waiting_schemas text[] := '{}';
BEGIN
  FOR task IN due_tasks LOOP
    CONTINUE WHEN task.followed = ANY (waiting_schemas);
    -- Marks wait for the plan that follows other work, so that plan must not wait for a comparison.
    EXIT WHEN task.work = 'compare'
          AND EXISTS (SELECT FROM outbox._follow_task AS other WHERE is_done AND other.work <> 'compare');
    RETURN QUERY
    SELECT task.id, task.work, task.topic COLLATE "default", task.name COLLATE "default",
           task.relation, schema.role_oid, schema.is_copy, task.has_begun, task.is_urgent
    FROM outbox._followed AS schema
    WHERE schema.topic = task.followed
      AND schema.fault IS NULL
      AND (schema.is_copy OR may_publish)
      AND (schema.is_read OR schema.is_copy AND task.is_urgent);
    EXIT WHEN FOUND;
    waiting_schemas := waiting_schemas || task.followed;
  END LOOP;
END
$$;
COMMENT ON FUNCTION outbox._next_task IS 'the task that is to be run now, if there is one';

CREATE FUNCTION outbox._check_task(task uuid) RETURNS void
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan
AS $$
BEGIN
  PERFORM FROM outbox._followed_schema AS schema
  WHERE topic = (SELECT followed FROM outbox._follow_task WHERE id = task)
    AND (is_copy OR NOT (SELECT is_paused FROM outbox._follow_settings))
    AND NOT EXISTS (SELECT FROM outbox._origin_claim WHERE followed = schema.topic AND epoch > schema.holder_epoch);
  IF NOT FOUND THEN
    RAISE object_in_use USING MESSAGE = 'it was stopped by outbox.pause() or by a take-over';
  END IF;
END
$$;
COMMENT ON FUNCTION outbox._check_task IS 'ends a task that is no longer wanted; each of its transactions calls this';

CREATE FUNCTION outbox._begin_task(task_id uuid, OUT goes_on boolean, OUT has_cause boolean, OUT deletes boolean)
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  task outbox._follow_task := (SELECT stored FROM outbox._follow_task AS stored WHERE id = task_id);
  schema outbox._followed := (SELECT stored FROM outbox._followed AS stored WHERE topic = task.followed);
BEGIN
  PERFORM outbox._measure_table(task.relation) WHERE NOT task.has_begun;
  IF schema.is_copy THEN
    SELECT * INTO goes_on, has_cause, deletes FROM outbox._begin_in_copy(schema, task);
  ELSIF NOT schema.is_copy THEN
    SELECT * INTO goes_on, has_cause, deletes FROM outbox._begin_at_original(schema, task);
  END IF;
  IF goes_on AND NOT task.has_begun AND task.attempts = 0 AND task.work IN ('backfill', 'repair') THEN
    RAISE LOG 'outbox begins a % of table %', task.work, task.name;
  END IF;
END
$$;
COMMENT ON FUNCTION outbox._begin_task IS
  'does a short task if it is still needed; goes_on: it is a backfill, a repair or a comparison, which task.cpp runs';

CREATE FUNCTION outbox._end_task(task uuid, is_finished boolean) RETURNS void
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp AS $$
  UPDATE outbox._follow_task
  SET is_done = is_finished, has_begun = NOT is_finished, not_before = now(), failure = NULL, error = NULL,
      failing_since = NULL, is_urgent = false, attempts = CASE WHEN is_finished THEN attempts ELSE 0 END
  WHERE id = task
$$;
COMMENT ON FUNCTION outbox._end_task IS 'a task is done, or a backfill lets other tasks have their turn';

-- A task that waits for Kafka or a mirror says so with object_in_use, and other alerts cover that. A comparison may
-- fail only after it has read everything, so its pauses grow longest.
CREATE FUNCTION outbox._fail_task(task uuid, error_code text, words text) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  kind constant text := CASE WHEN error_code = '55006' THEN 'waits'
                             WHEN error_code IN ('55P03', '40P01', '40001', '57014') THEN 'locked'
                             ELSE 'error' END;
  before outbox._follow_task := (SELECT stored FROM outbox._follow_task AS stored WHERE id = task);
  longest constant interval := CASE WHEN kind = 'waits' OR before.work NOT IN ('backfill', 'repair', 'compare')
                                    THEN '10 s' ELSE '5 min' END;
BEGIN
  -- The error of outbox.capture() advises a person, and that of a lock timeout does not say what is in the way.
  words := CASE WHEN error_code = '55P03' AND before.work IN ('capture', 'recapture', 'refresh', 'describe', 'alter')
                THEN 'it waits for an open transaction that uses the table.' ELSE left(words, 2000) END;
  IF kind = 'error' AND before.id IS NOT NULL AND before.error IS DISTINCT FROM words THEN
    RAISE WARNING 'outbox could not % table %', before.work, before.name USING DETAIL = words;
  END IF;
  UPDATE outbox._follow_task
  SET is_done = false, attempts = attempts + 1, failure = kind, error = words,
      has_begun = has_begun AND work = 'backfill',
      failing_since = CASE WHEN failure = kind THEN failing_since ELSE now() END,
      not_before = now() + least(interval '250 ms' * 2 ^ least(attempts, 20), longest)
  WHERE id = task;
  PERFORM outbox._wake_alerts() WHERE kind <> 'waits';
END
$$;
COMMENT ON FUNCTION outbox._fail_task IS 'stores why a task has not succeeded, and when it is tried again';
