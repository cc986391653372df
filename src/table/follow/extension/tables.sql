-- The state that only the extension has, and how the files that it shares with a source see the rest of its state.

CREATE TABLE outbox._description (
  followed    text        COLLATE "C" NOT NULL,
  origin      text        NOT NULL,
  topic       text        COLLATE "C" NOT NULL,
  revision    bigint      NOT NULL,
  description jsonb       NOT NULL,
  written_at  timestamptz,
  read_at     timestamptz NOT NULL DEFAULT clock_timestamp(),
  excluded    jsonb,  -- see copy/excluded.sql
  PRIMARY KEY (followed, origin, topic)
);
COMMENT ON TABLE outbox._description IS 'the newest description that was read of each table';

CREATE TABLE outbox._followed_source (
  source        text   PRIMARY KEY,
  topics        text[] NOT NULL,
  origin        text,
  signature     text,
  alerts        jsonb,
  pulse         bigint,
  went_back_at  timestamptz,
  error         text,
  failing_since timestamptz
);
COMMENT ON TABLE outbox._followed_source IS
  'what each source with a followed schema has reported last; error: why the follower cannot work there';
CREATE TRIGGER announce AFTER INSERT OR UPDATE OF topics OR DELETE ON outbox._followed_source
FOR EACH ROW EXECUTE FUNCTION outbox._announce();
ALTER TABLE outbox._followed_source ENABLE ALWAYS TRIGGER announce;
COMMENT ON TRIGGER announce ON outbox._followed_source IS 'tells maintenance and the worker about changes';

CREATE TABLE outbox._read_mark (
  followed     text        COLLATE "C" NOT NULL,
  origin       text        NOT NULL,
  mark         jsonb       NOT NULL,
  read_at      timestamptz NOT NULL,
  is_reached   boolean     NOT NULL DEFAULT false,
  reached      jsonb       NOT NULL DEFAULT '{}',  -- the last mark that was reached in each history
  copied_until timestamptz,
  PRIMARY KEY (followed, origin)
);
COMMENT ON TABLE outbox._read_mark IS 'the newest mark that a copy has read of each origin';

CREATE UNLOGGED TABLE outbox._awaited_mark (
  followed text        COLLATE "C" PRIMARY KEY,
  mark     jsonb       NOT NULL,
  since    timestamptz NOT NULL,
  request  xid8        NOT NULL  -- for outbox._requested_ends
);
COMMENT ON TABLE outbox._awaited_mark IS 'the mark that a copy is to reach next';
SELECT pg_catalog.pg_extension_config_dump('outbox._mark_request', '');

DO $$
DECLARE
  name text;
BEGIN
  FOREACH name IN ARRAY '{_followed_schema, _followed_table, _left_out_table, _origin_claim, _description,
                          _withheld_topic, _follow_task, _followed_source, _read_mark}'::text[] LOOP
    PERFORM pg_catalog.pg_extension_config_dump(format('outbox.%s', name)::regclass, '');
    EXECUTE format(
      'CREATE TRIGGER ignore_replicated BEFORE INSERT OR UPDATE OR DELETE ON outbox.%1$s
       FOR EACH ROW EXECUTE FUNCTION outbox._ignore_replicated();
       ALTER TABLE outbox.%1$s ENABLE ALWAYS TRIGGER ignore_replicated;
       COMMENT ON TRIGGER ignore_replicated ON outbox.%1$s IS
         ''leaves out what logical replication brings from another server'';', name);
  END LOOP;
END
$$;
CREATE TRIGGER announce AFTER UPDATE OR DELETE ON outbox._withheld_topic
FOR EACH ROW EXECUTE FUNCTION outbox._announce();
ALTER TABLE outbox._withheld_topic ENABLE ALWAYS TRIGGER announce;
COMMENT ON TRIGGER announce ON outbox._withheld_topic IS 'tells the worker about changes';

-- A restored backup or a promoted standby has the origin of a database that may have published more than it knows.
CREATE VIEW outbox._history AS
SELECT generation || '/' || timeline AS history FROM outbox._identity ORDER BY generation DESC LIMIT 1;
COMMENT ON VIEW outbox._history IS 'changes with outbox.adopt(), and with the timeline';

CREATE VIEW outbox._finished_backfills AS
SELECT source, trigger FROM outbox._backfill WHERE finished_at IS NOT NULL;
COMMENT ON VIEW outbox._finished_backfills IS 'the tables that were backfilled, and the trigger that they had then';

CREATE VIEW outbox._backfilled_rows AS SELECT source, rows FROM outbox._backfill;
COMMENT ON VIEW outbox._backfilled_rows IS 'how many rows the latest backfill of each table has sent';

CREATE VIEW outbox._read_descriptions AS
SELECT followed, origin, topic, revision, md5(description ->> 'columns') AS columns_digest FROM outbox._description;
COMMENT ON VIEW outbox._read_descriptions IS 'what an original needs to know of the descriptions that were read';

CREATE VIEW outbox._description_topics AS
SELECT topic, is_copy FROM outbox._followed_schema
UNION
SELECT unnest(topics), false FROM outbox._followed_source;
COMMENT ON VIEW outbox._description_topics IS 'the topics of descriptions that are read here, also for sources';

CREATE VIEW outbox._chores AS
SELECT NULL::oid AS source, NULL::text AS chore WHERE false;
COMMENT ON VIEW outbox._chores IS 'has rows only at a source, for the tasks that take the place of the hook for DDL';

-- An idle original sends a mark every ten minutes. A copy that was switched off gets some time to read them.
CREATE VIEW outbox._copy_ages AS
SELECT followed, schema, copied_until, read_at AS heard_at,
       read_at < now() - interval '11 min' AND pg_postmaster_start_time() < now() - interval '20 s' AS is_overdue,
       'nothing has come from the original for a long time, so the copy may be out of date. See '
       'outbox.followed_schemas and outbox.workers there' AS silence
FROM outbox._followed_schema AS schema
JOIN outbox._read_mark AS read ON (read.followed, read.origin) = (schema.topic, schema.origin);
COMMENT ON VIEW outbox._copy_ages IS 'how old each following copy is, if its original sends marks';
