-- The state of captures that their triggers cannot hold.

IF installed_tables IS NULL THEN
  -- version: that of the script that has made the definition
  CREATE TYPE outbox._definition AS (
    topic text, format text, key text[], columns text[], condition text, condition_columns text[], exclude text[],
    renamed text[], name text, names text[], version text);
  COMMENT ON TYPE outbox._definition IS
    'a capture; columns: NULL for all; renamed: later names of excluded columns; name and names: of the table and of '
    'its columns, NULL for a dropped one';

  CREATE TYPE outbox._queries AS (
    definition jsonb, source regclass, topic text, format text, has_key boolean, compares boolean, required_owner name,
    has_unseen_columns boolean, states text, is_present text, present text, newest_secret integer, new_shape text);
  COMMENT ON TYPE outbox._queries IS 'how the changes of a table are read after a migration';

  -- Debezium 3.6 reads all enums of a database when it starts, and fails on one without values.
  CREATE TYPE outbox._capture_mark AS ENUM ('unused');
  COMMENT ON TYPE outbox._capture_mark IS
    'the triggers of captured tables name this type, so that they are dropped with the schema';

  -- `source` is no regclass, because a dump would have the name of the table, and could not be restored without it.
  CREATE TABLE outbox._stored_capture (
    source               oid     PRIMARY KEY,
    definition           jsonb   NOT NULL,
    is_ended             boolean NOT NULL DEFAULT false,
    numbered_in          oid,
    numbering            text[],
    seen                 jsonb,
    last_key             text[],
    backfill_rows        bigint,
    backfill_started_at  timestamptz,
    backfill_advanced_at timestamptz,
    backfill_finished_at timestamptz,
    retention            text,
    members              oid[],
    accepted_name        text,
    repair_allowed_by    name,
    former_columns       text[]  NOT NULL DEFAULT '{}',
    shares_topic         boolean NOT NULL DEFAULT false,
    keeps_keys           boolean NOT NULL DEFAULT false
  );
  CREATE INDEX ON outbox._stored_capture ((definition ->> 'name'));
  CREATE INDEX ON outbox._stored_capture ((definition ->> 'topic') COLLATE "C");
  COMMENT ON TABLE outbox._stored_capture IS
    'captures as they were seen last. is_ended: the row stays for its exclusions; numbering: the names of the columns '
    'by position, before any rename that the definition lacks; numbered_in: the OID that the table had then, which a '
    'restore changes; seen: its shape; last_key: the columns of the index, and then their values up to which the '
    'backfill has come; retention: by which Kafka deletes old records of its topic, as the relay has found';
  COMMENT ON COLUMN outbox._stored_capture.members IS 'the table and its partitions, which inherit its exclusions';

  -- The extension has the same columns (src/table/capture/problem/extension/store.sql).
  CREATE TABLE outbox._difference (
    topic        text        COLLATE "C" NOT NULL,
    cause        text        COLLATE "C" NOT NULL,
    needs_repair boolean,
    since        timestamptz NOT NULL DEFAULT pg_catalog.clock_timestamp(),
    id           uuid        PRIMARY KEY DEFAULT pg_catalog.gen_random_uuid(),
    name         text        COLLATE "C" NOT NULL DEFAULT '',
    partition    oid,
    noted_in     xid8        NOT NULL DEFAULT pg_catalog.pg_current_xact_id(),
    claimed_at   timestamptz,
    subjects     text[]
  );
  CREATE INDEX _difference_topic ON outbox._difference (topic);
  COMMENT ON TABLE outbox._difference IS
    'why a topic may differ from the table of that name. cause: a name in outbox._causes, and subjects: for its '
    'description; needs_repair: only in rows of 0.4; claimed_at: a backfill has begun since';

  CREATE TABLE outbox._relay_schema (topic text COLLATE "C" PRIMARY KEY, hashes jsonb NOT NULL);
  COMMENT ON TABLE outbox._relay_schema IS
    'the topics of captured tables that the relay knows; hashes: "outbox.derived" of each part that has a schema '
    'there, empty if that is not derived';

  -- src/table/capture/define/captures.sql explains the columns.
  CREATE TABLE outbox._captured_schema (
    schema         name    PRIMARY KEY,
    exclude        text[]  NOT NULL,
    topic_prefix   text    NOT NULL,
    format         text    NOT NULL,
    keyless        boolean NOT NULL,
    hidden         oid[]   NOT NULL,
    exclude_future text[]  NOT NULL DEFAULT '{}',
    left_out       jsonb,
    unapplied      jsonb   NOT NULL DEFAULT '{}',
    suspects       jsonb,
    rewrite_topics boolean NOT NULL DEFAULT true,
    include        text[]  NOT NULL DEFAULT '{*}'
  );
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

  CREATE UNLOGGED TABLE outbox._crash_sentinel (one_row boolean PRIMARY KEY DEFAULT true CHECK (one_row));
  COMMENT ON TABLE outbox._crash_sentinel IS 'has a row until PostgreSQL empties the unlogged tables';
  INSERT INTO outbox._crash_sentinel DEFAULT VALUES;
END IF;
