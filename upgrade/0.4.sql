-- What has changed since 0.4, other than functions and views.

ALTER TABLE outbox._difference ALTER needs_repair DROP NOT NULL, ADD subjects text[];
COMMENT ON TABLE outbox._difference IS
  'why a topic may differ from the table of that name. cause: a name in outbox._causes, and subjects: for its '
  'description; needs_repair: only in rows of 0.4; claimed_at: a repair or backfill has begun since';

ALTER TABLE outbox._mirror
  ADD dismissed     text[] NOT NULL DEFAULT '{}',
  ADD fields        text[],
  ADD fields_ms     bigint,
  ADD reads_since   timestamptz NOT NULL DEFAULT now(),
  ADD table_version text,
  ADD retried_until timestamptz;
COMMENT ON COLUMN outbox._mirror.dismissed IS 'the fields in left_out that have not come since outbox.mirror()';
COMMENT ON COLUMN outbox._mirror.fields IS 'the fields of the newest whole row, which they have had since fields_ms';
COMMENT ON COLUMN outbox._mirror.reads_since IS 'no delete from before this time is missing in the table';
COMMENT ON COLUMN outbox._mirror.table_version IS 'the table for which its dead records have failed; NULL: it has none';
COMMENT ON COLUMN outbox._mirror.retried_until IS 'the dead records that have failed after this are to be tried again';

CREATE TABLE outbox._mirror_difference (
  id          uuid        PRIMARY KEY DEFAULT gen_random_uuid(),
  mirror      text        COLLATE "C" NOT NULL,
  cause       text        NOT NULL,
  subject     text,
  other       text,
  since       timestamptz NOT NULL DEFAULT clock_timestamp(),
  is_claimed  boolean     NOT NULL DEFAULT false,
  is_accepted boolean     NOT NULL DEFAULT false
);
CREATE INDEX _mirror_difference_mirror ON outbox._mirror_difference (mirror);
COMMENT ON TABLE outbox._mirror_difference IS
  'why the table of a mirror may differ from its topic. cause: a name in outbox._mirror_causes; subject and other: '
  'for its description; is_accepted: it is kept only so that later records do not bring it up again';
SELECT pg_extension_config_dump('outbox._mirror_difference', '');
CREATE TRIGGER ignore_replicated BEFORE INSERT OR UPDATE OR DELETE ON outbox._mirror_difference
FOR EACH ROW EXECUTE FUNCTION outbox._ignore_replicated();
CREATE TRIGGER guard_truncate BEFORE TRUNCATE ON outbox._mirror_difference
FOR EACH STATEMENT EXECUTE FUNCTION outbox._guard_change();
ALTER TABLE outbox._mirror_difference ENABLE ALWAYS TRIGGER ignore_replicated, ENABLE ALWAYS TRIGGER guard_truncate;
COMMENT ON TRIGGER ignore_replicated ON outbox._mirror_difference IS
  'leaves out what logical replication brings from another server';
COMMENT ON TRIGGER guard_truncate ON outbox._mirror_difference IS 'refuses TRUNCATE';

ALTER TABLE outbox._captured_schema ADD exclude_future text[] NOT NULL DEFAULT '{}', ADD left_out jsonb;

ALTER TABLE outbox._source_capture ADD is_tended boolean NOT NULL DEFAULT false;

-- The tables of src/table/follow/tables.sql.
CREATE TABLE outbox._followed_schema (
  topic           text        COLLATE "C" PRIMARY KEY,
  schema          name        NOT NULL,
  is_copy         boolean     NOT NULL,
  topic_prefix    text        NOT NULL,
  role            text        NOT NULL,
  role_id         text,
  since           timestamptz NOT NULL DEFAULT now(),
  holder          text,
  holder_epoch    integer,
  held_epoch      integer,
  claimed_at      timestamptz,
  take_over       text,
  older_topics    text[]      NOT NULL DEFAULT '{}',
  owners          text[]      NOT NULL DEFAULT '{}',
  origin          text,
  accepted_origin text,
  origins         text[]      NOT NULL DEFAULT '{}',
  exclude         text[]      NOT NULL DEFAULT '{}',
  offered_tables  text[]      NOT NULL DEFAULT '{}',
  UNIQUE (schema, is_copy)
);
COMMENT ON TABLE outbox._followed_schema IS 'the schemas that are captured or mirrored with follow => true';

CREATE TABLE outbox._followed_table (
  followed           text        COLLATE "C" NOT NULL,
  topic              text        COLLATE "C" NOT NULL,
  is_copy            boolean     NOT NULL,
  relation           oid,
  description        jsonb,
  version            text,
  is_ended           boolean     NOT NULL DEFAULT false,
  is_large           boolean     NOT NULL DEFAULT false,
  keeps_rows         boolean     NOT NULL DEFAULT false,
  keeps_keys         boolean     NOT NULL DEFAULT false,
  since              timestamptz NOT NULL DEFAULT now(),
  verified_at        timestamptz,
  unexplained_rows   bigint,
  unexplained_at     timestamptz,
  revision           bigint      NOT NULL DEFAULT 0,
  columns            jsonb       NOT NULL DEFAULT '[]',
  numbered_in        text,
  names              text[]      NOT NULL DEFAULT '{}',
  history            text,
  is_filled          boolean     NOT NULL DEFAULT false,
  was_filled         boolean     NOT NULL DEFAULT false,
  writers            text[]      NOT NULL DEFAULT '{}',
  deletes_partitions boolean,
  local_name         text,
  is_created         boolean     NOT NULL DEFAULT false,
  troubled_since     timestamptz,
  repaired_at        timestamptz,
  resumes_at         timestamptz,
  PRIMARY KEY (followed, topic, is_copy)
);
CREATE INDEX _followed_table_relation ON outbox._followed_table (relation);
COMMENT ON TABLE outbox._followed_table IS 'what the follower remembers of each table, by the topic of its rows';

CREATE TABLE outbox._left_out_table (
  followed   text     COLLATE "C" NOT NULL,
  name       text     COLLATE "C" NOT NULL,
  relation   oid,
  reason     text     NOT NULL,
  is_lasting boolean  NOT NULL
);
ALTER TABLE outbox._left_out_table REPLICA IDENTITY FULL;
CREATE INDEX _left_out_table_relation ON outbox._left_out_table (relation);
COMMENT ON TABLE outbox._left_out_table IS
  'the tables that the follower does not capture or mirror; is_lasting: until a person captures the table';

CREATE TABLE outbox._origin_claim (
  followed text    COLLATE "C" NOT NULL,
  origin   text    NOT NULL,
  epoch    integer NOT NULL,
  "offset" bigint  NOT NULL,
  PRIMARY KEY (followed, origin)
);
COMMENT ON TABLE outbox._origin_claim IS 'the newest claim that was read of each origin';

CREATE TABLE outbox._withheld_topic (
  topic    text COLLATE "C" NOT NULL,
  reason   text NOT NULL,
  followed text COLLATE "C" NOT NULL
);
ALTER TABLE outbox._withheld_topic REPLICA IDENTITY FULL;
COMMENT ON TABLE outbox._withheld_topic IS
  'the topics whose messages the worker parks without asking Kafka, or that a source does not give to its relay';

CREATE TABLE outbox._follow_task (
  id            uuid        PRIMARY KEY DEFAULT gen_random_uuid(),
  followed      text        COLLATE "C" NOT NULL,
  topic         text        COLLATE "C" NOT NULL,
  relation      oid         NOT NULL,
  name          text        COLLATE "C" NOT NULL,
  work          text        NOT NULL,
  has_begun     boolean     NOT NULL DEFAULT false,
  is_done       boolean     NOT NULL DEFAULT false,
  attempts      integer     NOT NULL DEFAULT 0,
  not_before    timestamptz NOT NULL DEFAULT now(),
  failing_since timestamptz,
  failure       text,
  error         text
);
COMMENT ON TABLE outbox._follow_task IS 'the next work on each table of a followed schema';

CREATE TABLE outbox._description (
  followed    text        COLLATE "C" NOT NULL,
  origin      text        NOT NULL,
  topic       text        COLLATE "C" NOT NULL,
  revision    bigint      NOT NULL,
  description jsonb       NOT NULL,
  written_at  timestamptz,
  read_at     timestamptz NOT NULL DEFAULT clock_timestamp(),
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

DO $$
DECLARE
  name text;
BEGIN
  FOREACH name IN ARRAY '{_followed_schema, _followed_table, _left_out_table, _origin_claim, _description,
                          _withheld_topic, _follow_task, _followed_source}'::text[] LOOP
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

DROP FUNCTION IF EXISTS outbox._is_of_row(outbox._dead_letter);
DROP FUNCTION IF EXISTS
  outbox._current_row(oid, bytea),
  outbox._open_mirror(text, boolean),
  outbox._load_mirror_dead(text, uuid),
  outbox._note_difference(text, text, text, boolean, oid),
  outbox._differs(oid, text, boolean, oid, boolean),
  outbox._note_causes(oid),
  outbox._warn_of_capture(oid, text),
  outbox._claim_differences(oid, oid),
  outbox._clear_differences(oid, oid, timestamptz),
  outbox._accept_differences(oid),
  outbox._settle_names(oid, boolean);

-- ==== after functions and views

UPDATE outbox._mirror SET table_version = outbox._table_version(target)
WHERE name IN (SELECT subscription FROM outbox._dead_record WHERE settled_at IS NULL);

DO $$
BEGIN
  IF to_regclass('outbox._capture_findings') IS NOT NULL THEN
    DROP VIEW outbox._capture_findings, outbox._repair_calls, outbox._capture_differences, outbox._capture_causes,
              outbox._schema_causes, outbox._column_causes, outbox._trigger_causes, outbox._capture_calls;
  END IF;
END
$$;

CREATE TRIGGER follow AFTER UPDATE OR DELETE ON outbox._captured_schema
FOR EACH ROW EXECUTE FUNCTION outbox._keep_followed_in_step();
ALTER TABLE outbox._captured_schema ENABLE ALWAYS TRIGGER follow;
COMMENT ON TRIGGER follow ON outbox._captured_schema IS 'outbox.uncapture_schema() also ends the following';
