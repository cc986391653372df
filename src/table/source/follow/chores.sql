-- The tasks that only a source has. The extension's hook does the same during a migration.
--   register  The relay gives the topic the Avro schemas of the present columns (register.sql).
--   refresh   The table gets a trigger function for its present names, which is faster, and which notes its shapes.

-- A capture without its key has no schemas, and a person has to rewrite a condition.
CREATE OR REPLACE VIEW outbox._chores AS
SELECT source,
       CASE WHEN trigger IS NULL OR (now).names IS NULL OR array_position(key, NULL) > 0 THEN NULL
            WHEN format = 'avro' AND EXISTS (
              SELECT FROM unnest('{key, value}'::text[]) AS part
              WHERE outbox.avro_schema(source, part)::json ->> 'outbox.derived'
                    <> coalesce((SELECT hashes ->> part FROM outbox._relay_schema WHERE topic = capture.topic), ''))
              THEN 'register'
            WHEN is_outdated AND to_jsonb((now).condition_columns) = definition -> 'condition_columns' THEN 'refresh'
       END AS chore
FROM outbox._captures AS capture;

CREATE OR REPLACE VIEW outbox._lacking_schemas AS
SELECT captured.source::oid, (definition ->> 'topic') COLLATE "C" AS topic
FROM outbox._captured AS captured
WHERE definition ->> 'format' = 'avro' AND NOT is_ended
  AND EXISTS (SELECT FROM outbox._tables_in_care WHERE source = captured.source)
  AND NOT EXISTS (SELECT FROM outbox._relay_schema WHERE topic = definition ->> 'topic' AND hashes ? 'value');

-- Each window reads outbox._unregistered_topic, for which the view would be too slow. Only the relay deletes from it.
CREATE OR REPLACE FUNCTION outbox._withhold_unregistered() RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
BEGIN
  IF EXISTS (TABLE outbox._followed_schema) THEN
    INSERT INTO outbox._unregistered_topic
    SELECT topic FROM outbox._lacking_schemas EXCEPT TABLE outbox._unregistered_topic;
  END IF;
END
$$;
