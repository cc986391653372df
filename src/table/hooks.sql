-- All that the extension's SQL for events needs of tables. No other group of src/ names anything else of this one,
-- and test/check-order sees to that. The library's own hooks are in src/table_hooks.hpp, and those of the script for a
-- managed database in source/hooks.sql.

-- ---- topics

CREATE VIEW outbox._topics_of_tables AS SELECT topic, has_key FROM outbox._captured_topics;
COMMENT ON VIEW outbox._topics_of_tables IS 'the topics that are created without a rule; has_key: and are compacted';

CREATE VIEW outbox._topics_of_descriptions AS SELECT topic FROM outbox._description_topics;
COMMENT ON VIEW outbox._topics_of_descriptions IS
  'the topics that describe a followed schema. They have one partition, and any relay subscribes to them by itself';

CREATE FUNCTION outbox._lock_captures() RETURNS void
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp AS 'LOCK TABLE outbox._captured IN SHARE MODE';
COMMENT ON FUNCTION outbox._lock_captures IS 'keeps the topics of captured tables as they are, until the commit';

CREATE FUNCTION outbox._partitioners_of_tables() RETURNS jsonb
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
BEGIN
  RETURN (SELECT jsonb_object_agg(topic, (outbox._format_of(topic)).partitioner) FROM outbox._captured_topics);
END
$$;
COMMENT ON FUNCTION outbox._partitioners_of_tables IS 'the partitioner of each topic of a captured table, by topic';

-- A relay cannot see whether a source's table has rows, and gets its first schema after the capture has begun.
CREATE FUNCTION outbox._before_new_key_schema(changed_topic text) RETURNS void
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp AS $$
  SELECT outbox._topic_differs(changed_topic, 'key_schema_changed')
  WHERE EXISTS (SELECT FROM outbox._captures WHERE topic = changed_topic COLLATE "C" AND outbox._has_rows(source))
     OR EXISTS (SELECT FROM outbox._source_capture AS capture
                JOIN outbox._topic_schema AS earlier ON earlier.topic = capture.topic AND earlier.part = 'key'
                WHERE capture.topic = changed_topic COLLATE "C")
$$;
COMMENT ON FUNCTION outbox._before_new_key_schema IS 'stores a difference if the topic has rows under other keys';

CREATE FUNCTION outbox._after_new_value_schema(topic text) RETURNS void
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp AS 'SELECT outbox._warn_of_misfits(topic)';
COMMENT ON FUNCTION outbox._after_new_value_schema IS 'warns if the schema does not fit a table of that topic';

-- ---- messages and dead letters

-- The relay passes the difference of a source's table on to the source (capture/sources.sql).
CREATE FUNCTION outbox._topic_differs(topic text, cause text) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
DECLARE
  fed record;
BEGIN
  FOR fed IN
    SELECT * FROM outbox._topic_tables AS its WHERE its.topic = _topic_differs.topic COLLATE "C" AND its.has_key
  LOOP
    IF fed.source IS NULL THEN
      PERFORM outbox._note_difference(topic, fed.name, cause);
    ELSE
      PERFORM outbox._differs(fed.source, cause);
    END IF;
  END LOOP;
END
$$;
COMMENT ON FUNCTION outbox._topic_differs IS 'stores a difference for the tables that feed a topic and have a key';

CREATE FUNCTION outbox._only_table_of(topic text) RETURNS oid
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  RETURN (SELECT min(c.source) FROM outbox._captures c WHERE c.topic = $1 COLLATE "C"
          HAVING count(*) = 1 AND bool_and(c.key <> '{}'));
END
$$;
COMMENT ON FUNCTION outbox._only_table_of IS
  'the table that is captured to a topic; NULL if there is none or several, or if it has no key';

-- The result is that of outbox._resend_row(), or "as it was", or NULL for a letter that was settled with another one
-- of its key.
CREATE FUNCTION outbox._resend(letter outbox._dead_letter, source oid) RETURNS text
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  outcome text := 'unreadable';
BEGIN
  IF $2 IS NOT NULL AND outbox._is_of_row(letter) THEN
    PERFORM FROM outbox._dead_letter d
    WHERE d.message_id = letter.message_id AND d.replayed = letter.replayed AND d.discarded_at IS NULL;
    outcome := CASE WHEN FOUND THEN outbox._resend_row(letter, $2) END;
  END IF;
  IF outcome IS DISTINCT FROM 'unreadable' THEN
    RETURN outcome;
  ELSIF letter.headers ? 'outbox-omitted' THEN
    RETURN 'failed';
  END IF;
  PERFORM outbox._send_again(letter);
  RETURN 'as it was';
END
$$;
COMMENT ON FUNCTION outbox._resend IS 'resends a locked dead letter; source: the table that is captured to its topic';

CREATE FUNCTION outbox._tell_of_resend(topic text, outcome text) RETURNS void
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp AS $$
  SELECT outbox._warn_of_captured(ARRAY[$1]) WHERE $2 = 'as it was';
  SELECT outbox._topic_differs($1, 'delete_not_resent') WHERE $2 = 'undeleted';
$$;
COMMENT ON FUNCTION outbox._tell_of_resend IS
  'stores the difference that an outcome of outbox._resend() leaves, and warns of it';

-- ---- subscriptions, of which a mirror is one

CREATE VIEW outbox._mirror_names AS SELECT name, table_version FROM outbox._mirror;
COMMENT ON VIEW outbox._mirror_names IS 'table_version is NULL unless the mirror tries its dead records again';

-- After a swap by renaming, records would go on into the table that nobody reads any more. A successor that is a mirror
-- itself misses none.
CREATE VIEW outbox._mirrors_without_table AS
SELECT m.name,
       CASE WHEN c.oid IS NOT NULL
            THEN format('its table was %s, and another table has the name now; outbox.mirror(%L) moves the mirror '
                        'there, and outbox.unsubscribe(%2$L) ends it',
                        CASE WHEN m.target IS NULL THEN 'dropped' ELSE 'renamed' END, m.name)
            ELSE format('its table was dropped; call outbox.mirror() for a new table of that name, or '
                        'outbox.unsubscribe(%L)', m.name)
       END COLLATE "default" AS reason
FROM outbox._mirror m
LEFT JOIN LATERAL (SELECT o.oid FROM parse_ident(m.name) part, pg_catalog.pg_class o
                   WHERE o.relnamespace = (SELECT oid FROM pg_catalog.pg_namespace WHERE nspname = part[1]::name)
                     AND o.relname = part[2]::name AND o.relkind IN ('r', 'p')
                     AND NOT EXISTS (SELECT FROM outbox._mirror t WHERE t.target = o.oid::regclass) LIMIT 1) c ON true
WHERE m.target IS NULL OR c.oid IS NOT NULL;
COMMENT ON VIEW outbox._mirrors_without_table IS
  'the mirrors that wait because their table was dropped or has lost its name to another one';

CREATE FUNCTION outbox._writes_table(wanted text) RETURNS boolean
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp
AS $$
  SELECT EXISTS (SELECT FROM outbox._mirror WHERE name = wanted)
$$;
COMMENT ON FUNCTION outbox._writes_table IS 'whether a subscription is a mirror';

CREATE FUNCTION outbox._is_of_copy(its outbox._subscription) RETURNS boolean
LANGUAGE sql IMMUTABLE SET search_path = pg_catalog, pg_temp
AS $$ SELECT replace((its.handler).function, '"', '') ~ '^outbox[.](mirror|_read_description)[(]' $$;
COMMENT ON FUNCTION outbox._is_of_copy IS 'whether a subscription belongs to a mirror or a followed schema';

CREATE FUNCTION outbox._after_stop(name text, code text) RETURNS void
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
  SELECT outbox._mirror_has_stopped(name, code)
$$;
COMMENT ON FUNCTION outbox._after_stop IS 'a subscription has stopped with this code';

CREATE FUNCTION outbox._after_late_start(name text) RETURNS void
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
  SELECT outbox._mirror_begins_late(name)
$$;
COMMENT ON FUNCTION outbox._after_late_start IS 'a subscription starts at earliest, which is not offset 0';

CREATE FUNCTION outbox._before_seek(name text, to_offset bigint, to_time timestamptz, partition integer) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  PERFORM outbox._warn_of_repeats($1)
  WHERE to_time < 'infinity'
     OR EXISTS (SELECT FROM outbox._position p WHERE p.subscription = $1 AND p.partition = $4 AND p.next > to_offset);
  PERFORM outbox._mirror_seeks($1, to_offset, to_time, $4);
END
$$;
COMMENT ON FUNCTION outbox._before_seek IS 'the positions of a subscription are about to move';

CREATE FUNCTION outbox._before_unsubscribe(name text) RETURNS void
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
  DELETE FROM outbox._mirror m WHERE m.name = $1;
  DELETE FROM outbox._mirror_difference d WHERE d.mirror = $1;
$$;
COMMENT ON FUNCTION outbox._before_unsubscribe IS 'a subscription is about to be removed';

CREATE FUNCTION outbox._resend_into_table(name text, record_id uuid, caller text) RETURNS void
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp
AS 'SELECT outbox._resend_to_mirror(name, record_id, caller)';
COMMENT ON FUNCTION outbox._resend_into_table IS 'resends a dead record of a mirror';

CREATE FUNCTION outbox._after_settling(settled uuid) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  DELETE FROM outbox._mirror_dead WHERE record_id = settled;
END
$$;
COMMENT ON FUNCTION outbox._after_settling IS 'a dead record that its partition has passed is resent or discarded';

CREATE FUNCTION outbox._after_discarding(name text) RETURNS void
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$ SELECT outbox._mirror_differs(name, 'record_discarded') $$;
COMMENT ON FUNCTION outbox._after_discarding IS 'some such records of a subscription were discarded';

-- ---- alerts and metrics

CREATE VIEW outbox._refusals AS SELECT topic, first_failed_at, reason FROM outbox._refused_topics;
COMMENT ON VIEW outbox._refusals IS 'outbox._held_topic without the topics that a followed schema withholds';

CREATE VIEW outbox._new_conflicts AS
SELECT m.record_id FROM outbox._mirror_dead m JOIN outbox._dead_record d USING (record_id)
WHERE m.is_conflict AND d.last_failed_at > now() - interval '1 minute';
COMMENT ON VIEW outbox._new_conflicts IS
  'dead records of mirrors that are likely to be settled by themselves, and so are no alert yet';

-- Such a wait is short, or else the task that it waits for has its own alert.
CREATE VIEW outbox._mirrors_in_migration AS
SELECT name
FROM outbox._subscription
JOIN outbox._mirror USING (name)
WHERE code = 'awaits_description' AND key <> '{}' AND NOT paused
  AND (since > now() - interval '5 min'
       OR target::oid IN (SELECT relation FROM outbox._follow_task WHERE failure IS NOT NULL));
COMMENT ON VIEW outbox._mirrors_in_migration IS 'the mirrors that wait for a description, and raise no alert for it';

CREATE FUNCTION outbox._is_tended(mirror text, cause text) RETURNS boolean
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET jit = off SET plan_cache_mode = force_generic_plan
AS $$
#variable_conflict use_variable
BEGIN
  RETURN EXISTS (SELECT FROM outbox._judged_mirror_findings AS its
                 WHERE its.mirror = mirror AND its.cause = cause AND its.is_tended);
END
$$;
COMMENT ON FUNCTION outbox._is_tended IS 'whether a subscription has this finding, and the follower tends it';

CREATE FUNCTION outbox._problems_of_tables()
RETURNS TABLE (code text, subject text, since timestamptz, text text, worse_at timestamptz, broken text, needs text[])
LANGUAGE plpgsql STABLE ROWS 5 SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
BEGIN
  RETURN QUERY TABLE outbox._table_alerts;
END
$$;
COMMENT ON FUNCTION outbox._problems_of_tables IS 'the rows of outbox._problems about captures, mirrors and following';

CREATE FUNCTION outbox._metrics_of_captures() RETURNS TABLE (name text, labels jsonb, value bigint, help text)
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  RETURN QUERY TABLE outbox._capture_metrics;
END
$$;
COMMENT ON FUNCTION outbox._metrics_of_captures IS 'the rows of outbox_capture_broken';

CREATE FUNCTION outbox._metrics_of_mirrors(wanted text)
RETURNS TABLE (name text, labels jsonb, type text, value numeric, help text)
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  RETURN QUERY SELECT * FROM outbox._mirror_metrics WHERE wanted IS NULL OR wanted = 'outbox_mirror_broken';
  RETURN QUERY TABLE outbox._copy_metrics;
END
$$;
COMMENT ON FUNCTION outbox._metrics_of_mirrors IS 'the rows of outbox._consumer_metric() about mirrors and copies';

-- ---- the database, its sources and its roles

-- A backup of the files is older than the topics. A dump or pg_upgrade mostly moves a database that has stopped, and
-- then nothing differs.
CREATE FUNCTION outbox._after_restore(is_of_files boolean) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  IF is_of_files THEN
    PERFORM outbox._differs(source, 'restored') FROM outbox._captures WHERE key <> '{}';
  ELSIF EXISTS (SELECT FROM outbox._captures WHERE key <> '{}') THEN
    RAISE WARNING USING
      MESSAGE = 'the topics of captured tables have any changes that the original made after it was copied',
      HINT = 'Unless it had stopped before, call outbox.repair() with deletes => true '
             'for each table in outbox.captures.';
  END IF;
  PERFORM outbox._rebind_followed_tables(), outbox._convert_kept_keys();
END
$$;
COMMENT ON FUNCTION outbox._after_restore IS 'what outbox.adopt() means for captured and followed tables';

CREATE FUNCTION outbox._bind_followed_schemas() RETURNS void
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp AS $$
  UPDATE outbox._followed_schema SET role_id = outbox._role_id(role)
  WHERE starts_with(role_id, (SELECT outbox._role_id_prefix())) IS NOT TRUE
$$;
COMMENT ON FUNCTION outbox._bind_followed_schemas IS 'a part of outbox._bind_registrations()';

CREATE FUNCTION outbox._forget_tables_of(dropped text) RETURNS void
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp
AS 'DELETE FROM outbox._source_capture WHERE source = dropped';
COMMENT ON FUNCTION outbox._forget_tables_of IS 'a source was dropped';

CREATE FUNCTION outbox._rights_for_tables(wanted text) RETURNS text[]
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
  SELECT CASE wanted WHEN 'producer' THEN outbox._producer_table_rights()
                     WHEN 'subscriber' THEN outbox._subscriber_table_rights()
                     WHEN 'monitor' THEN outbox._monitor_table_rights()
                     WHEN 'operator' THEN outbox._operator_table_rights() END
$$;
COMMENT ON FUNCTION outbox._rights_for_tables IS 'what a kind of role gets beside the rights for events';
