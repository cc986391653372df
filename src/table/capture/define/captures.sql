-- The captures of the extension, as their triggers and outbox._captured have them now. ../problem/ builds on these
-- views.

-- Plain OIDs mean nothing in another database, so the rows are not dumped. A capture that has come by a dump gets its
-- row with the first statement that changes the table. The row of a dropped table stays for the next table of its name.
CREATE TABLE outbox._captured (
  source         oid     PRIMARY KEY,
  schema         name    NOT NULL,
  relname        name    NOT NULL,
  arguments      bytea   NOT NULL,
  condition      text,
  former_columns text[]  NOT NULL DEFAULT '{}',
  shares_topic   boolean NOT NULL DEFAULT false,
  keeps_keys     boolean NOT NULL DEFAULT false,  -- see outbox._convert_kept_keys()
  is_successor   boolean NOT NULL DEFAULT false
);
COMMENT ON TABLE outbox._captured IS
  'what the triggers of a capture cannot remember: the definition if they are dropped, the name under which the '
  'table was captured, the names of columns that were published, and what its owner has accepted: other tables on '
  'its topic, and keys without a row. is_successor: the table has taken the name of the captured one, which was '
  'dropped';

CREATE TRIGGER ignore_replicated BEFORE INSERT OR UPDATE OR DELETE ON outbox._captured
FOR EACH ROW EXECUTE FUNCTION outbox._ignore_replicated();
ALTER TABLE outbox._captured ENABLE ALWAYS TRIGGER ignore_replicated;
COMMENT ON TRIGGER ignore_replicated ON outbox._captured IS 'leaves out what a subscription brings from another server';

-- The schema is kept by its name, since pg_upgrade refuses a column of type regnamespace.
CREATE TABLE outbox._captured_schema (
  schema       name    PRIMARY KEY,
  exclude      text[]  NOT NULL,
  topic_prefix text    NOT NULL,
  format       text    NOT NULL,
  keyless      boolean NOT NULL,
  hidden       oid[]   NOT NULL,               -- the tables that were excluded, only in rows of 0.5 and before
  exclude_future text[] NOT NULL DEFAULT '{}',
  left_out     jsonb,                          -- empty if the schema is or was followed, and otherwise NULL
  unapplied    jsonb   NOT NULL DEFAULT '{}',  -- by topic, the exclusions of the tables that the last call found busy
  suspects     jsonb,                          -- see table/follow/original/suspects.sql
  rewrite_topics boolean NOT NULL DEFAULT true,
  include      text[]  NOT NULL DEFAULT '{*}'
);
COMMENT ON TABLE outbox._captured_schema IS 'the arguments of the last outbox.capture_schema() for each schema';
CREATE TRIGGER ignore_replicated BEFORE INSERT OR UPDATE OR DELETE ON outbox._captured_schema
FOR EACH ROW EXECUTE FUNCTION outbox._ignore_replicated();
ALTER TABLE outbox._captured_schema ENABLE ALWAYS TRIGGER ignore_replicated;
COMMENT ON TRIGGER ignore_replicated ON outbox._captured_schema IS
  'leaves out what a subscription brings from another server';

-- A restore gives the tables other OIDs. So `relation` counts only in the database that `bound_in` names, and a row
-- also holds for the table that has its name. There is no unique index, at which a migration could wait.
CREATE TABLE outbox._withheld_table (
  schema      name    NOT NULL,
  name        name    NOT NULL,
  relation    oid     NOT NULL,
  bound_in    text    NOT NULL,
  cause       text    NOT NULL,
  subjects    text[]  NOT NULL,
  is_captured boolean NOT NULL
);
ALTER TABLE outbox._withheld_table REPLICA IDENTITY FULL;
COMMENT ON TABLE outbox._withheld_table IS
  'the causes for which tables were withheld when they were last judged; is_captured: only a part of the table is';

CREATE TABLE outbox._derived_schema (
  topic   text    COLLATE "C" NOT NULL,
  part    text    COLLATE "C" NOT NULL,
  id      integer NOT NULL,
  schema  text    NOT NULL,
  columns text[]  COLLATE "C",
  PRIMARY KEY (topic, part)
);
COMMENT ON TABLE outbox._derived_schema IS
  'the schemas that were last registered for captures in format avro, as they were derived; columns: those of '
  'outbox._typed_columns that a schema is known to fit';
CREATE TRIGGER ignore_replicated BEFORE INSERT OR UPDATE OR DELETE ON outbox._derived_schema
FOR EACH ROW EXECUTE FUNCTION outbox._ignore_replicated();
ALTER TABLE outbox._derived_schema ENABLE ALWAYS TRIGGER ignore_replicated;
COMMENT ON TRIGGER ignore_replicated ON outbox._derived_schema IS
  'leaves out what a subscription brings from another server';

-- Citus appends the number of a shard to its name and to those of its triggers.
CREATE VIEW outbox._captures AS
SELECT found.source,
       found.trigger,
       named.name,
       defined.topic COLLATE "C" AS topic,
       defined.format,
       defined.key,
       nullif(defined.columns, '{}') AS columns,
       defined.rows <> 'all rows' AS has_condition,
       defined.exclude || ARRAY(SELECT added FROM unnest(defined.renamed) AS added
                                WHERE added <> ALL (defined.exclude)) AS exclude,
       false AS is_outdated
FROM (SELECT tgrelid, oid, tgargs
      FROM pg_trigger
      WHERE tgfoid = 'outbox._capture'::regproc AND tgnargs > 0 AND tgparentid = 0
        AND NOT (tgname ~ '_[0-9]{6,}$' AND EXISTS (SELECT FROM pg_extension WHERE extname = 'citus'))
      UNION ALL
      SELECT source, NULL, arguments
      FROM outbox._captured
      WHERE NOT EXISTS (SELECT FROM pg_trigger
                        WHERE tgrelid = source AND tgfoid = 'outbox._capture'::regproc AND tgnargs > 0)
     ) AS found (source, trigger, arguments)
JOIN outbox._table_names AS named ON named.oid = found.source,
     outbox._trigger_arguments(found.arguments) AS given,
     LATERAL (SELECT given[1] AS topic, given[2] AS format, given[3]::text[] AS key, given[4]::text[] AS columns,
                     given[5] AS rows, given[6]::text[] AS exclude, given[7]::text[] AS renamed) AS defined;
COMMENT ON VIEW outbox._captures IS
  'the definitions of captures; trigger is the row trigger, or NULL if it is lost; key is empty for events; '
  'is_outdated: only at a source, where nothing follows a migration';

-- The trigger that keeps the condition has a WHEN clause and no arguments. It depends on the columns that it uses.
CREATE VIEW outbox._capture_states AS
SELECT capture.source, capture.trigger, capture.name, capture.topic, capture.format, capture.key, capture.columns,
       capture.exclude,
       capture.key <> '{}' AS has_key,
       'outbox._capture'::regproc::oid AS function,
       EXISTS (SELECT FROM pg_trigger, (SELECT 29 AS after_each_change_of_a_row) AS kind
               WHERE oid = capture.trigger AND tgtype = kind.after_each_change_of_a_row
                 AND tgqual IS NULL AND tgattr = '' OFFSET 0) AS has_row_trigger,
       remembered.condition,
       capture.has_condition AND of_condition.trigger IS NULL AS has_lost_condition,
       ARRAY(SELECT attname::text
             FROM pg_depend
             JOIN pg_attribute ON attrelid = refobjid AND attnum = refobjsubid
             WHERE classid = 'pg_trigger'::regclass AND objid = of_condition.trigger) AS condition_columns,
       remembered.is_successor IS TRUE AS is_successor,
       CASE WHEN NOT remembered.is_successor THEN format('%I.%I', remembered.schema, remembered.relname)
            ELSE capture.name END COLLATE "C" AS captured_as,
       coalesce(remembered.former_columns, '{}') AS former_columns,
       remembered.shares_topic IS NOT TRUE AS allows_deletes
FROM outbox._captures AS capture
LEFT JOIN outbox._captured AS remembered USING (source),
     LATERAL (SELECT (SELECT min(oid) FROM pg_trigger
                      WHERE tgrelid = capture.source AND tgfoid = 'outbox._capture'::regproc
                        AND tgqual IS NOT NULL AND tgnargs = 0) AS trigger) AS of_condition;
COMMENT ON VIEW outbox._capture_states IS
  'captures with what is remembered of them. captured_as: the name that the table had then; is_successor: it has taken '
  'the name of a dropped one; former_columns: names that records may still have';

CREATE INDEX _captured_topic ON outbox._captured (((outbox._trigger_arguments(arguments))[1]) COLLATE "C");

CREATE FUNCTION outbox._unremembered_captures() RETURNS SETOF outbox._captures
LANGUAGE plpgsql STABLE ROWS 1 SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
DECLARE
  tables constant oid[] := ARRAY(
    SELECT tgrelid FROM pg_trigger
    WHERE tgnargs > 0 AND tgfoid = 'outbox._capture'::regproc AND tgparentid = 0
      AND tgrelid NOT IN (SELECT source FROM outbox._captured));
BEGIN
  IF tables <> '{}' THEN
    RETURN QUERY SELECT * FROM outbox._captures WHERE trigger IS NOT NULL AND source = ANY (tables);
  END IF;
END
$$;
COMMENT ON FUNCTION outbox._unremembered_captures() IS 'the captures that have no row in outbox._captured';

-- No index leads from a topic to its triggers, so the one of outbox._captured is used. The triggers that have no such
-- row, as after a restore, are read once for each query.
CREATE VIEW outbox._topic_tables AS
SELECT (outbox._trigger_arguments(arguments))[1] COLLATE "C" AS topic, source, trigger.oid AS trigger, named.name,
       shares_topic, (outbox._trigger_arguments(arguments))[3] <> '{}' AS has_key, NULL::text AS relayed_from
FROM outbox._captured
CROSS JOIN LATERAL (SELECT name FROM outbox._table_names WHERE oid = source OFFSET 0) AS named
LEFT JOIN LATERAL (SELECT oid, tgparentid FROM pg_trigger
                   WHERE tgrelid = source AND tgfoid = 'outbox._capture'::regproc AND tgnargs > 0
                   OFFSET 0) AS trigger ON true
WHERE coalesce(trigger.tgparentid, 0) = 0
UNION ALL
SELECT topic, source, trigger, name, false, key <> '{}', NULL FROM outbox._unremembered_captures()
UNION ALL
SELECT topic, NULL, NULL, format('%s of source "%s"', name, source) COLLATE "C", false, has_key, source
FROM outbox._source_capture;
COMMENT ON VIEW outbox._topic_tables IS
  'the tables that feed each topic; source is NULL for a table in the database that relayed_from names';
