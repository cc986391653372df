-- The extension shows its captures and their problems in a view, and reports them to the alerts.

-- The plan of outbox._capture_problems is large: it is worth keeping, and far too slow to compile.
CREATE FUNCTION outbox._capture_problem(row_trigger oid) RETURNS text
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off
SET plan_cache_mode = force_generic_plan
AS $$
BEGIN
  RETURN (SELECT jsonb_object_agg(its, (SELECT problem FROM outbox._capture_problems WHERE source = its))::text
          FROM (SELECT source FROM outbox._captures WHERE $1 = 0
                UNION SELECT target::oid FROM outbox._schema_tables($1)) AS tables (its));
END
$$;
COMMENT ON FUNCTION outbox._capture_problem(oid) IS
  'a JSON object with the problem of each table of a schema; 0: of all';

CREATE VIEW outbox.captures AS
SELECT capture.source::regclass AS source,
       capture.topic COLLATE "default" AS topic,
       capture.key,
       CASE WHEN capture.columns IS NOT NULL THEN ARRAY(
         SELECT listed.name
         FROM unnest(capture.columns) WITH ORDINALITY AS listed (name, place)
         WHERE EXISTS (SELECT FROM pg_attribute WHERE attrelid = capture.source AND attname = listed.name)
         ORDER BY listed.place) END AS columns,
       CASE WHEN capture.has_condition THEN outbox._capture_condition(capture.source) END AS condition,
       capture.format,
       (SELECT outbox._capture_problem(0)::jsonb) ->> capture.source::text AS problem,
       backfill.rows AS backfill_rows,
       backfill.started_at AS backfill_started_at,
       backfill.advanced_at AS backfill_advanced_at,
       backfill.finished_at AS backfill_finished_at,
       (SELECT format('topic "%s" will forget rows that do not change, since Kafka deletes its old records by %s. '
                      'Set its cleanup.policy to compact, and then run: CALL outbox.backfill(%L);',
                      found.topic, found.retention, capture.name) COLLATE "default"
        FROM outbox._found_topic AS found
        WHERE found.topic = capture.topic AND found.retention IS NOT NULL AND capture.key <> '{}') AS topic_warning,
       capture.exclude,
       (SELECT max(verified_at) FROM outbox._originals WHERE relation = capture.source) AS verified_at,
       task.work
FROM outbox._captures AS capture
LEFT JOIN outbox._shown_work AS task ON task.relation = capture.source AND NOT task.is_copy
LEFT JOIN outbox._backfill AS backfill ON backfill.source = capture.source AND backfill.trigger = capture.trigger;
COMMENT ON VIEW outbox.captures IS 'the tables whose changes are published';
COMMENT ON COLUMN outbox.captures.source IS 'see outbox.capture()';
COMMENT ON COLUMN outbox.captures.topic IS 'see outbox.capture()';
COMMENT ON COLUMN outbox.captures.format IS 'see outbox.capture()';
COMMENT ON COLUMN outbox.captures.key IS 'the key columns; empty if the changes are events without a key';
COMMENT ON COLUMN outbox.captures.columns IS 'what is published; NULL means all columns or all rows';
COMMENT ON COLUMN outbox.captures.condition IS 'what is published; NULL means all columns or all rows';
COMMENT ON COLUMN outbox.captures.problem IS
  'why the topic may differ from the table, and what to run; NULL if no reason is known';
COMMENT ON COLUMN outbox.captures.backfill_rows IS 'the progress of the latest backfill';
COMMENT ON COLUMN outbox.captures.backfill_started_at IS 'the progress of the latest backfill';
COMMENT ON COLUMN outbox.captures.backfill_advanced_at IS 'the progress of the latest backfill';
COMMENT ON COLUMN outbox.captures.backfill_finished_at IS 'NULL if that backfill is running or was interrupted';
COMMENT ON COLUMN outbox.captures.topic_warning IS
  'says that the topic''s settings will make Kafka delete current rows; it raises no alert';
COMMENT ON COLUMN outbox.captures.exclude IS
  'the excluded columns, including renamed ones, those generated from them, and inherited exclusions';
COMMENT ON COLUMN outbox.captures.verified_at IS
  'in a followed schema, when the table was last compared with its topic';
COMMENT ON COLUMN outbox.captures.work IS 'in a followed schema, what outbox does for the table now or next';

-- A restore makes triggers and indexes one after the other, so a copy raises no alert before it is adopted.
CREATE FUNCTION outbox._broken_captures() RETURNS TABLE (name text, since timestamptz, problem text)
LANGUAGE plpgsql STABLE ROWS 1 SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
BEGIN
  IF EXISTS (TABLE outbox._captures) AND outbox._is_adopted() AND NOT outbox._has_copied_servers() THEN
    RETURN QUERY
    SELECT p.name, p.since, p.problem FROM outbox._capture_problems p
    WHERE NOT p.is_tended AND p.cause <> 'other_origin';
  END IF;
  RETURN QUERY SELECT * FROM outbox._broken_source_captures();
END
$$;
COMMENT ON FUNCTION outbox._broken_captures() IS 'the problems of captured tables that are alerts';
