-- Brings the tables of captures from their form in 0.4 or later to that of 1.0. A database of 0.3 has none.

-- The shapes that 0.4 has kept have another form, so its own function compares them a last time.
IF installed_tables = '{0,4}' THEN
  PERFORM outbox._look_at(source) FROM outbox._captures;
END IF;

IF installed_tables < '{1,0}' THEN
  DECLARE
    replaced regprocedure;  -- DROP FUNCTION IF EXISTS would give a notice for each one that is missing.
  BEGIN
    FOR replaced IN
      SELECT oid FROM pg_proc
      WHERE pronamespace = 'outbox'::regnamespace
        AND proname IN ('_releases_topics', '_releases_shapes', '_producer_functions', '_producer_rights')
    LOOP
      EXECUTE format('DROP FUNCTION %s', replaced);
    END LOOP;
  END;
END IF;

IF installed_tables = '{0,4}' THEN
  DROP VIEW outbox._own_captured, outbox._own_differences;
END IF;

IF installed_tables < '{0,5}' THEN
  -- A definition has the version of the script that has made it. Those of 0.4 have NULL.
  ALTER TYPE outbox._definition ADD ATTRIBUTE version text;

  CREATE TYPE outbox._queries AS (
    definition jsonb, source regclass, topic text, format text, has_key boolean, compares boolean, required_owner name,
    has_unseen_columns boolean, states text, is_present text, present text);
  COMMENT ON TYPE outbox._queries IS 'how the changes of a table are read after a migration';

  ALTER TABLE outbox._captured
    ADD members        oid[],
    ADD accepted_name  text,
    ADD repair_allowed_by name,
    ADD former_columns text[]  NOT NULL DEFAULT '{}',
    ADD shares_topic   boolean NOT NULL DEFAULT false,
    ADD keeps_keys     boolean NOT NULL DEFAULT false;
  UPDATE outbox._captured SET members = ARRAY(SELECT jsonb_object_keys(seen -> 'files')::oid), seen = NULL WHERE true;
  CREATE INDEX _captured_topic ON outbox._captured ((definition ->> 'topic') COLLATE "C");
  COMMENT ON COLUMN outbox._captured.members IS 'the table and its partitions, which inherit its exclusions';

  ALTER TABLE outbox._captured_schema ADD exclude_future text[] NOT NULL DEFAULT '{}', ADD left_out jsonb;

  -- The table becomes that of the extension (src/table/capture/problem/extension/store.sql).
  ALTER TABLE outbox._difference RENAME needs_deletes TO needs_repair;
  ALTER TABLE outbox._difference
    ALTER needs_repair DROP NOT NULL,
    ALTER cause TYPE text COLLATE "C",
    ADD name       text COLLATE "C" NOT NULL DEFAULT '',
    ADD partition  oid,
    ADD noted_in   xid8 NOT NULL DEFAULT '0',
    ADD claimed_at timestamptz,
    ADD subjects   text[];
  UPDATE outbox._difference SET claimed_at = '-infinity' WHERE is_claimed;
  ALTER TABLE outbox._difference DROP is_claimed, ALTER noted_in SET DEFAULT pg_current_xact_id();
  COMMENT ON TABLE outbox._difference IS
    'why a topic may differ from the table of that name. cause: a name in outbox._causes, and subjects: for its '
    'description; needs_repair: only in rows of 0.4; claimed_at: a backfill has begun since';
END IF;

IF installed_tables = '{0,4}' THEN
  DROP FUNCTION outbox._note_difference(text, text, boolean), outbox._warn_of_capture(regclass),
                outbox._shape(outbox._captures), outbox._changes(outbox._captures, jsonb, jsonb),
                outbox._causes(outbox._captures), outbox._look_at(regclass, boolean),
                outbox._expressions(regclass, jsonb),
                outbox._leave_topic(regclass, text, text[]), outbox._send_truncate(regclass, outbox._definition, text);
END IF;

IF installed_tables = '{0,5}' THEN
  DROP FUNCTION outbox._possible_secret, outbox._new_tables;
END IF;

IF installed_tables < '{0,6}' THEN
  CREATE UNLOGGED TABLE outbox._crash_sentinel (one_row boolean PRIMARY KEY DEFAULT true CHECK (one_row));
  COMMENT ON TABLE outbox._crash_sentinel IS 'has a row until PostgreSQL empties the unlogged tables';
  INSERT INTO outbox._crash_sentinel DEFAULT VALUES;
  ALTER TYPE outbox._queries ADD ATTRIBUTE newest_secret integer, ADD ATTRIBUTE new_shape text;

  -- src/table/capture/define/captures.sql explains these.
  ALTER TABLE outbox._captured_schema ADD unapplied jsonb NOT NULL DEFAULT '{}', ADD suspects jsonb;
  ALTER TABLE outbox._captured_schema ADD rewrite_topics boolean NOT NULL DEFAULT true;
  ALTER TABLE outbox._captured_schema ADD include text[] NOT NULL DEFAULT '{*}';
  COMMENT ON TABLE outbox._captured_schema IS 'the arguments of the last outbox.capture_schema() for each schema';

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
END IF;

IF installed_tables < '{0,7}' THEN
  -- A dump has the name of a regclass, and cannot be restored without that table. The rows move to a new table, since a
  -- logical subscriber could never apply the steps of a change in place. Views still depend on the old one, so
  -- finish.sql drops it.
  IF installed_tables >= '{0,5}' THEN
    DROP FUNCTION IF EXISTS outbox._as_seen_now;
    DROP VIEW IF EXISTS outbox._own_captured, outbox._own_ended;
  END IF;
  DROP FUNCTION outbox._key_index(regclass, text[]);
  ALTER TABLE outbox._captured RENAME TO _captured_of_0_6;
  CREATE TABLE outbox._stored_capture (LIKE outbox._captured_of_0_6 INCLUDING ALL);
  ALTER TABLE outbox._stored_capture ALTER source TYPE oid;
  INSERT INTO outbox._stored_capture SELECT * FROM outbox._captured_of_0_6;
  EXECUTE format('COMMENT ON TABLE outbox._stored_capture IS %L',
                 obj_description('outbox._captured_of_0_6'::regclass, 'pg_class'));
END IF;

-- Debezium 3.6 reads all enums of a database when it starts, and fails on one without values.
IF installed_tables < '{0,9}' THEN
  ALTER TYPE outbox._capture_mark ADD VALUE 'unused';
END IF;
