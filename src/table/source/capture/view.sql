-- A source shows its captures and their problems in one view.

-- Returns a JSON object with the problem of each table of a schema, or for 0 of all tables. The plan of
-- outbox._capture_problems is large: it is worth keeping, and far too slow to compile.
CREATE OR REPLACE FUNCTION outbox._capture_problem(schema oid) RETURNS text
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET jit = off SET plan_cache_mode = force_generic_plan
AS $$
BEGIN
  RETURN (SELECT jsonb_object_agg(its, (SELECT problem FROM outbox._capture_problems WHERE source = its))::text
          FROM (SELECT source FROM outbox._captures WHERE $1 = 0
                UNION SELECT target::oid FROM outbox._schema_tables($1)) AS tables (its));
END
$$;

CREATE OR REPLACE FUNCTION outbox._all_problems() RETURNS jsonb
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS 'SELECT outbox._capture_problem(0)::jsonb';

CREATE OR REPLACE VIEW outbox.captures AS
SELECT capture.source::regclass AS source,
       capture.topic COLLATE "default" AS topic,
       array_remove(capture.key, NULL) AS key,
       capture.columns,
       (capture.now).condition,
       capture.format,
       (SELECT outbox._all_problems()) ->> capture.source::text AS problem,
       remembered.backfill_rows,
       remembered.backfill_started_at,
       remembered.backfill_advanced_at,
       remembered.backfill_finished_at,
       CASE WHEN remembered.retention IS NOT NULL AND capture.key <> '{}' THEN
         format('topic "%s" will forget rows that do not change, since Kafka deletes its old records by %s. '
                'Set its cleanup.policy to compact, and then run: CALL outbox.backfill(%L);',
                capture.topic, remembered.retention, capture.name) COLLATE "default" END AS topic_warning,
       capture.exclude,
       (SELECT max(verified_at) FROM outbox._originals WHERE relation = capture.source) AS verified_at,
       task.work
FROM outbox._captures AS capture
LEFT JOIN outbox._shown_work AS task ON task.relation = capture.source
LEFT JOIN outbox._captured AS remembered ON remembered.source = capture.source;
COMMENT ON VIEW outbox.captures IS
  'tables whose changes are published; problem: why the topic may differ from the table, and what to run';
