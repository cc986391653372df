-- The lasting causes that only the extension has, in the form of ../lasting.sql, and how it advises a repair.

CREATE VIEW outbox._local_cause_list (cause, rank, remedy, description, advice) AS
VALUES
  ('schema_behind', 70, 'repair_with_deletes', 'the schema of its %ss is not the one that its columns have now', NULL),
  ('topic_shared_with_source', 80, 'none',
   'table %s is captured to it, too',
   'If that is wanted, call outbox.accept_differences(). Otherwise capture one of them to another topic, or run:'),
  ('topic_missing', 100, 'none',
   'Kafka does not take its messages, and they are parked',
   'Create the topic. If outbox was to create it, an operator finds Kafka''s refusal in outbox.topics.'),
  ('topic_refuses', 100, 'none',
   'Kafka does not take its messages, and they are parked',
   'An operator finds the reason in outbox.topics.'),
  ('dead_letters', 300, 'none',
   'changes have become dead letters',
   'An operator finds the reason in outbox.dead_letters. When it is gone,');
COMMENT ON VIEW outbox._local_cause_list IS 'the causes that outbox._local_causes finds';

-- The order leaves the planner only the index by topic. With a plan that was made for an empty table, each captured
-- table would scan the dead letters of all others.
CREATE FUNCTION outbox._one_dead_letter(of_topic text) RETURNS SETOF timestamptz
LANGUAGE sql STABLE ROWS 1 SET search_path = pg_catalog, pg_temp SET enable_sort = off
AS $$
  SELECT last_failed_at FROM outbox._dead_letter
  WHERE topic = of_topic AND resent_at IS NULL AND discarded_at IS NULL
  ORDER BY sha256(key) LIMIT 1
$$;
COMMENT ON FUNCTION outbox._one_dead_letter IS 'when some dead letter of a topic has failed, if it has any';

-- Only the OIDs of built-in types are the same after a dump.
CREATE VIEW outbox._typed_columns AS
SELECT attrelid AS source,
       attnum,
       attname,
       concat_ws(' ', attname, least(atttypid, 10000), atttypmod) COLLATE "C" AS typed
FROM pg_attribute
WHERE attnum > 0 AND NOT attisdropped;
COMMENT ON VIEW outbox._typed_columns IS
  'the columns of tables with their types, to find a migration that a derived schema has not followed';

-- A followed schema has its own problem for the topics that it withholds. send/retry/changes.hpp has the code.
CREATE VIEW outbox._refused_topics AS
SELECT held.*
FROM outbox._held_topic AS held, (SELECT -173 AS withheld) AS code
WHERE error_code <> code.withheld
   OR topic IN (SELECT topic FROM outbox._withheld_topic
                WHERE followed NOT IN (SELECT topic FROM outbox._followed_schema));
COMMENT ON VIEW outbox._refused_topics IS 'the rows of outbox._held_topic that are a problem of their own';

CREATE VIEW outbox._local_causes AS
SELECT capture.source, capture.name, capture.topic, capture.has_key, capture.allows_deletes,
       found.cause, found.subjects, found.fix, capture.name AS target, found.since
FROM outbox._capture_states AS capture,
LATERAL (
  SELECT 'schema_behind' AS cause,
         ARRAY[its.part] COLLATE "C" AS subjects,
         format('SELECT outbox.capture(%L%s);', capture.name,
                CASE its.part WHEN 'key' THEN format(', key => %L', capture.key) END) COLLATE "C" AS fix,
         NULL::timestamptz AS since
  FROM unnest('{value, key}'::text[]) AS its (part)
  WHERE capture.format = 'avro'
    AND (its.part = 'value' OR capture.has_key)
    AND ARRAY(SELECT typed FROM outbox._typed_columns
              WHERE source = capture.source AND (its.part = 'value' OR attname = ANY (capture.key))
              ORDER BY attnum)
        IS DISTINCT FROM (SELECT derived.columns
                          FROM outbox._derived_schema AS derived
                          JOIN outbox._topic_schema USING (topic, part, id)
                          WHERE derived.topic = capture.topic AND derived.part = its.part)

  UNION ALL
  SELECT 'topic_shared_with_source', ARRAY[min(name) FILTER (WHERE source IS NULL)],
         format('SELECT outbox.uncapture(%L);', capture.name), NULL
  FROM outbox._topic_tables
  WHERE topic = capture.topic
    AND EXISTS (TABLE outbox._source_capture)
  HAVING bool_or(source IS NULL) AND NOT bool_or(shares_topic)

  UNION ALL
  SELECT CASE WHEN bool_and(error_code = kafka.unknown_topic) THEN 'topic_missing' ELSE 'topic_refuses' END,
         NULL, '', min(first_failed_at)
  FROM outbox._refused_topics, (SELECT 3 AS unknown_topic) AS kafka
  WHERE topic = capture.topic
  HAVING count(*) > 0

  UNION ALL
  (SELECT 'dead_letters', NULL,
          format('%srun as an operator: SELECT outbox.resend_all(%L);',
                 CASE WHEN capture.has_key THEN 'call outbox.repair(), or ' END, capture.topic),
          last_failed_at
   FROM outbox._one_dead_letter(capture.topic) AS last_failed_at)
) AS found;
COMMENT ON VIEW outbox._local_causes IS 'the lasting causes that captures have now, and that only the extension has';

CREATE VIEW outbox._repair_advice (remedy, call, advice) AS
VALUES
  ('repair', 'CALL outbox.repair(%L);', 'Run: CALL outbox.repair(%L);'),
  ('repair_with_deletes', 'CALL outbox.repair(%L, deletes => true);', 'Run: CALL outbox.repair(%L, deletes => true);');
COMMENT ON VIEW outbox._repair_advice IS 'the rows of outbox._remedies for a repair';
