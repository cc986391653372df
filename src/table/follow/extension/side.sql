-- These functions give the follower what only the extension has. A source has their twins in
-- table/source/follow/side.sql.

CREATE VIEW outbox._local_news (followed, state) AS
SELECT followed, xmin::text FROM outbox._description
UNION ALL
SELECT NULL, xmin::text FROM outbox._identity
UNION ALL
SELECT topic, retention FROM outbox._found_topic JOIN outbox._followed_schema USING (topic) WHERE retention IS NOT NULL
UNION ALL
SELECT followed, backfill.xmin::text
FROM outbox._backfill AS backfill
JOIN outbox._followed_table ON relation = source
WHERE finished_at IS NOT NULL
UNION ALL
SELECT followed, state
FROM (SELECT topic, xmin::text FROM outbox._found_topic WHERE retention IS NOT NULL
      UNION ALL SELECT topic, 'held' FROM outbox._held_topic
      UNION ALL (SELECT topic, 'dead' FROM outbox._dead_letter WHERE resent_at IS NULL AND discarded_at IS NULL
                 LIMIT 10000)
      UNION ALL SELECT topic, version::text FROM outbox._subscription) AS of_topic (topic, state)
JOIN outbox._followed_table USING (topic)
UNION ALL
SELECT followed, state
FROM (SELECT target, xmin::text FROM outbox._mirror
      UNION ALL
      SELECT target, stored.xmin::text FROM outbox._mirror_difference AS stored JOIN outbox._mirror ON name = mirror
     ) AS of_mirror (target, state)
JOIN outbox._followed_table ON relation = target::oid
UNION ALL
SELECT (SELECT min(followed) FROM outbox._all_copies WHERE relation = its.relation), 'unneeded'
FROM outbox._unneeded_columns AS its
UNION ALL
SELECT followed, 'overdue' FROM outbox._copy_ages WHERE is_overdue
UNION ALL
SELECT followed, 'troubled' FROM outbox._all_copies WHERE troubled_since < now() - interval '5 min';
COMMENT ON VIEW outbox._local_news IS 'the rows of outbox._news that only the extension has';

CREATE FUNCTION outbox._tend_readings() RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  IF outbox._has_copied_servers() THEN
    RETURN;
  END IF;
  PERFORM outbox._settle_claims();
  PERFORM outbox._keep_reading(topic) FROM outbox._description_topics AS needed
  WHERE (SELECT stopped FROM outbox._subscription WHERE name = needed.topic) IS NOT FALSE;
  -- The row of a source that follows nothing any more has kept this process alive until now.
  DELETE FROM outbox._followed_source WHERE topics = '{}' OR source NOT IN (SELECT name FROM outbox._source);
  PERFORM outbox._close_descriptions(name) FROM outbox._subscription
  WHERE starts_with((handler).function, 'outbox._read_description')
    AND name NOT IN (SELECT topic FROM outbox._description_topics);
EXCEPTION WHEN lock_not_available THEN
  NULL;  -- Somebody is just beginning or ending to follow.
END
$$;
COMMENT ON FUNCTION outbox._tend_readings() IS 'acts on the claims, and reads the topics that are needed now';

CREATE FUNCTION outbox._plan_followed(following outbox._followed)
RETURNS TABLE (topic text, relation oid, name text, work text)
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp AS $$
  SELECT * FROM outbox._plan_original(following) WHERE NOT following.is_copy
  UNION ALL
  SELECT * FROM outbox._plan_copy(following) WHERE following.is_copy
$$;
COMMENT ON FUNCTION outbox._plan_followed IS 'the next work on each table of a followed schema';

-- Another table or another name may have to wait for the tasks of other tables, so the whole plan sees to those.
CREATE VIEW outbox._local_urgent_tasks AS
SELECT copy.followed, copy.topic, copy.relation, format('%I.%I', schema.schema, wanted.name) AS name, 'alter' AS work
FROM outbox._copies AS copy
JOIN outbox._wanted_tables AS wanted USING (followed, topic)
JOIN outbox._followed_schema AS schema ON schema.topic = copy.followed
WHERE NOT copy.is_ended
  AND wanted.refusal IS NULL
  AND wanted.description -> 'as_of' IS DISTINCT FROM copy.description -> 'as_of'
  AND (wanted.description -> 'id', wanted.name) = (copy.description -> 'id', copy.description ->> 'name')
  AND EXISTS (SELECT FROM outbox._mirror JOIN outbox._subscription USING (name)
              WHERE target = copy.relation::regclass AND NOT paused);
COMMENT ON VIEW outbox._local_urgent_tasks IS 'the tables of copies whose original has described other columns';

CREATE FUNCTION outbox._wake_follower(of_columns boolean) RETURNS void
LANGUAGE c VOLATILE STRICT AS 'MODULE_PATHNAME', 'outbox_wake_follower';
COMMENT ON FUNCTION outbox._wake_follower IS 'tells the follower of a migration, when this transaction has committed';

CREATE FUNCTION outbox._may_publish() RETURNS boolean
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  RETURN NOT EXISTS (TABLE outbox._pause)
         AND EXISTS (SELECT FROM outbox._workers() WHERE worker IS NOT NULL AND state IN ('running', 'idle'));
END
$$;
COMMENT ON FUNCTION outbox._may_publish() IS 'whether the messages of a task would leave';

CREATE FUNCTION outbox._missing_worker(of_copy boolean) RETURNS text
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
  SELECT format('process "%s" does not work: %s', process, coalesce(reason, state))
  FROM outbox._workers()
  WHERE state NOT IN ('running', 'idle') AND (worker IS NULL OR NOT of_copy)
  LIMIT 1
$$;
COMMENT ON FUNCTION outbox._missing_worker IS 'which process a followed schema needs and lacks, or NULL';

CREATE FUNCTION outbox._await_published(topic text) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  IF NOT outbox._await_topic(topic, '5 s', with_parked => true) THEN
    RAISE object_in_use USING MESSAGE = 'it waits until Kafka has the messages of the table';
  END IF;
END
$$;
COMMENT ON FUNCTION outbox._await_published IS 'makes a task wait unless the worker publishes its topic at once';

-- Of an older record nothing tells, since its message may have left the log.
CREATE FUNCTION outbox._was_never_sent(id text) RETURNS boolean
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
  SELECT CASE WHEN id !~ '^[0-9a-f]{8}-[0-9a-f]{4}-7[0-9a-f]{3}-[0-9a-f]{4}-[0-9a-f]{12}$' THEN false
              ELSE to_timestamp(('x' || left(replace(id, '-', ''), 12))::bit(48)::bigint / 1000.0) > whole.since
                   AND (outbox._find_id(id::uuid)).found_id IS NULL END IS TRUE
  FROM (SELECT min(opened_at) + CASE min(segment) WHEN 1 THEN '0' ELSE interval '1 min' END AS since
        FROM outbox._log
        WHERE segment > (SELECT coalesce(max(segment - 1), 0) FROM outbox._log
                         WHERE segment - 1 NOT IN (SELECT segment FROM outbox._log))) AS whole
$$;
COMMENT ON FUNCTION outbox._was_never_sent IS 'true if the log would have the message with this id, and has not';

-- The migration that renames a table may go on to add and fill a column that is excluded under the new name.
CREATE FUNCTION outbox._exclude_for_new_name(renamed oid) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
BEGIN
  IF EXISTS (TABLE outbox._followed_schema) AND (SELECT relhastriggers FROM pg_class WHERE oid = renamed) THEN
    PERFORM outbox._run_as(declared.role, format(
      'SELECT outbox._prepare_in_schema(%L, NULL, NULL, NULL, %L), '
      'outbox._capture_in_schema(%1$L, NULL, NULL, NULL, %2$L)', renamed, declared.exclude))
    FROM outbox._captures AS capture, outbox._followed_defaults(renamed) AS declared
    WHERE capture.source = renamed AND capture.trigger IS NOT NULL AND NOT declared.exclude <@ capture.exclude;
  END IF;
END
$$;
COMMENT ON FUNCTION outbox._exclude_for_new_name IS 'the hook for DDL has seen a table get a name';

CREATE TRIGGER follow AFTER UPDATE OR DELETE ON outbox._captured_schema
FOR EACH ROW EXECUTE FUNCTION outbox._keep_followed_in_step();
ALTER TABLE outbox._captured_schema ENABLE ALWAYS TRIGGER follow;
COMMENT ON TRIGGER follow ON outbox._captured_schema IS 'outbox.uncapture_schema() also ends the following';
