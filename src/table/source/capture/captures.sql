-- The captures of a source, as its catalogs and outbox._captured have them now. src/table/capture/problem/ builds on
-- these views. Each OFFSET 0 keeps the planner, whose statistics are old during a migration, from comparing all
-- captures with all triggers.

CREATE OR REPLACE VIEW outbox._capture_triggers AS
SELECT trigger.tgrelid AS source,
       trigger.oid AS trigger,
       function.oid AS function,
       function.prosrc,
       function.proowner AS runs_as,
       strpos(function.prosrc, 'outbox._note_shape(') > 0 AS notes_shapes
FROM pg_trigger AS trigger
JOIN pg_proc AS function ON function.oid = trigger.tgfoid,
     (SELECT 29 AS after_each_change_of_a_row) AS kind
WHERE trigger.tgtype = kind.after_each_change_of_a_row
  AND trigger.tgparentid = 0
  AND starts_with(function.proname, '_outbox_capture_')
  AND EXISTS (SELECT FROM pg_depend
              WHERE classid = 'pg_trigger'::regclass AND objid = trigger.oid
                AND refobjid = 'outbox._capture_mark'::regtype
              OFFSET 0);

-- A row of outbox._captured that has no trigger stands for its table, or else for the table that has its name now.
CREATE OR REPLACE VIEW outbox._stored_definitions AS
SELECT source, trigger, function, split_part(prosrc, '$definition$', 2)::jsonb AS definition, false AS is_successor
FROM outbox._capture_triggers
UNION ALL
SELECT remembered.source::oid, NULL, NULL, remembered.definition, false
FROM outbox._captured AS remembered
WHERE NOT remembered.is_ended
  AND NOT EXISTS (SELECT FROM outbox._capture_triggers WHERE source = remembered.source OFFSET 0)
UNION ALL
SELECT successor.oid, NULL, NULL, remembered.definition, true
FROM outbox._table_names AS successor
JOIN outbox._captured AS remembered ON remembered.definition ->> 'name' = successor.name COLLATE "default"
WHERE NOT remembered.is_ended
  AND NOT EXISTS (SELECT FROM pg_class WHERE oid = remembered.source OFFSET 0)
  AND NOT EXISTS (SELECT FROM outbox._capture_triggers WHERE source = successor.oid OFFSET 0);

-- `definition` is as it was stored, and `now` has the present names. A capture is outdated if outbox.capture() would
-- generate another trigger function.
CREATE OR REPLACE VIEW outbox._captures AS
SELECT found.source,
       found.trigger,
       named.name,
       stored.topic COLLATE "C" AS topic,
       stored.format,
       (followed.now).key,
       (followed.now).columns,
       stored.condition IS NOT NULL AS has_condition,
       (followed.now).exclude || ARRAY(SELECT added FROM unnest((followed.now).renamed) AS added
                                       WHERE added <> ALL ((followed.now).exclude)) AS exclude,
       found.trigger IS NOT NULL AND (
         ((followed.now).names, (followed.now).renamed, named.name)
             IS DISTINCT FROM (stored.names, stored.renamed, stored.name)
           AND NOT outbox._fits(found.source, found.definition)
         OR EXISTS (SELECT FROM outbox._capture_triggers WHERE trigger = found.trigger AND NOT notes_shapes OFFSET 0)
            AND named.schema IN (SELECT schema FROM outbox._captured_schema WHERE left_out IS NOT NULL)
         OR (SELECT proowner FROM pg_proc WHERE oid = found.function)
             <> (SELECT relowner FROM pg_class WHERE oid = found.source)) AS is_outdated,
       found.function,
       found.definition,
       followed.now,
       found.is_successor
FROM outbox._stored_definitions AS found
JOIN outbox._table_names AS named ON named.oid = found.source,
     jsonb_populate_record(NULL::outbox._definition, found.definition) AS stored,
     LATERAL (SELECT CASE WHEN found.is_successor THEN stored ELSE outbox._follow(found.source, stored) END AS now
              OFFSET 0) AS followed;

-- The columns are those of the extension's view (src/table/capture/define/captures.sql), and three more. A published
-- column that has lost its name since the last look is a former one, too.
CREATE OR REPLACE VIEW outbox._capture_states AS
SELECT capture.source, capture.trigger, capture.name, capture.topic, capture.format, capture.key, capture.columns,
       capture.exclude,
       capture.key <> '{}' AS has_key,
       capture.function,
       capture.trigger IS NOT NULL AS has_row_trigger,
       (capture.now).condition,
       array_position((capture.now).condition_columns, NULL) IS NOT NULL AS has_lost_condition,
       (capture.now).condition_columns,
       capture.is_successor,
       coalesce(remembered.accepted_name, (capture.now).name) COLLATE "C" AS captured_as,
       coalesce(remembered.former_columns, '{}') || ARRAY(
         SELECT was.name
         FROM jsonb_to_recordset(remembered.seen -> 'columns') AS was (number integer, name text)
         WHERE remembered.numbered_in = capture.source
           AND remembered.seen -> 'published' ? was.name
           AND (capture.now).names[was.number] IS DISTINCT FROM was.name
           AND was.name <> ALL (remembered.former_columns)) AS former_columns,
       remembered.shares_topic IS NOT TRUE AS allows_deletes,
       capture.now,
       remembered.seen,
       capture.trigger IS NOT NULL AND (capture.now).names IS NOT NULL AS is_comparable
FROM outbox._captures AS capture
LEFT JOIN LATERAL (SELECT * FROM outbox._captured WHERE source = capture.source OFFSET 0) AS remembered ON true;

-- Each look at a table reads this view, so it takes the topic from outbox._captured and reads no trigger function.
CREATE OR REPLACE VIEW outbox._topic_tables AS
SELECT (remembered.definition ->> 'topic') COLLATE "C" AS topic,
       remembered.source::oid AS source,
       (SELECT min(trigger) FROM outbox._capture_triggers WHERE source = remembered.source) AS trigger,
       (SELECT name FROM outbox._table_names WHERE oid = remembered.source) AS name,
       remembered.shares_topic
FROM outbox._captured AS remembered
WHERE NOT remembered.is_ended
  AND EXISTS (SELECT FROM pg_class WHERE oid = remembered.source OFFSET 0);
