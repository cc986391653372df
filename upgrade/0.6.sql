-- What has changed since 0.6, other than functions and views.

CREATE TABLE outbox._paused_topic (
  pattern   text        COLLATE "C" PRIMARY KEY,
  paused_at timestamptz NOT NULL,
  paused_by text        NOT NULL
);
COMMENT ON TABLE outbox._paused_topic IS 'the paused topics, by name or by prefix with a "*" at its end';

CREATE TRIGGER announce AFTER INSERT OR UPDATE OR DELETE OR TRUNCATE ON outbox._paused_topic
FOR EACH STATEMENT EXECUTE FUNCTION outbox._announce();
CREATE TRIGGER ignore_replicated BEFORE INSERT OR UPDATE OR DELETE ON outbox._paused_topic
FOR EACH ROW EXECUTE FUNCTION outbox._ignore_replicated();
ALTER TABLE outbox._paused_topic ENABLE ALWAYS TRIGGER announce, ENABLE ALWAYS TRIGGER ignore_replicated;
COMMENT ON TRIGGER announce ON outbox._paused_topic IS 'tells the worker about changes';
COMMENT ON TRIGGER ignore_replicated ON outbox._paused_topic IS
  'leaves out what a subscription brings from another server';
SELECT pg_extension_config_dump('outbox._paused_topic', '');

CREATE TABLE outbox._withdrawn (
  id      bigint  PRIMARY KEY,
  xid     xid8    NOT NULL,
  segment integer NOT NULL,
  lane    integer NOT NULL
) WITH (vacuum_truncate = off);
COMMENT ON TABLE outbox._withdrawn IS 'the rows of the log that were withdrawn, until their cursor has passed them';

CREATE TRIGGER announce AFTER INSERT ON outbox._withdrawn
FOR EACH STATEMENT EXECUTE FUNCTION outbox._announce();
CREATE TRIGGER ignore_replicated BEFORE INSERT ON outbox._withdrawn
FOR EACH ROW EXECUTE FUNCTION outbox._ignore_replicated();
CREATE TRIGGER guard_change BEFORE UPDATE OR DELETE OR TRUNCATE ON outbox._withdrawn
FOR EACH STATEMENT EXECUTE FUNCTION outbox._guard_change();
ALTER TABLE outbox._withdrawn
  ENABLE ALWAYS TRIGGER announce, ENABLE ALWAYS TRIGGER ignore_replicated, ENABLE ALWAYS TRIGGER guard_change;
COMMENT ON TRIGGER announce ON outbox._withdrawn IS 'tells the worker about changes';
COMMENT ON TRIGGER ignore_replicated ON outbox._withdrawn IS
  'leaves out what a subscription brings from another server';
COMMENT ON TRIGGER guard_change ON outbox._withdrawn IS 'refuses UPDATE, DELETE and TRUNCATE';
SELECT pg_extension_config_dump('outbox._withdrawn', '');

CREATE TABLE outbox._own_lane (
  layout  integer NOT NULL,
  server  text    COLLATE "C" NOT NULL,
  lane    integer NOT NULL,
  pattern text    COLLATE "C" NOT NULL,
  PRIMARY KEY (layout, pattern)
);
COMMENT ON TABLE outbox._own_lane IS
  'the lanes of outbox._layout that are kept for one topic, or for a prefix with a "*" at its end';

CREATE TRIGGER guard_change BEFORE INSERT OR UPDATE OR DELETE ON outbox._own_lane
FOR EACH ROW EXECUTE FUNCTION outbox._guard_change();
CREATE TRIGGER guard_truncate BEFORE TRUNCATE ON outbox._own_lane
FOR EACH STATEMENT EXECUTE FUNCTION outbox._guard_change();
ALTER TABLE outbox._own_lane ENABLE ALWAYS TRIGGER guard_change, ENABLE ALWAYS TRIGGER guard_truncate;
COMMENT ON TRIGGER guard_change ON outbox._own_lane IS
  'refuses UPDATE and DELETE, leaves out what a subscription brings';
COMMENT ON TRIGGER guard_truncate ON outbox._own_lane IS 'refuses TRUNCATE';
SELECT pg_extension_config_dump('outbox._own_lane', '');

CREATE TABLE outbox._record_format (
  pattern     text COLLATE "C" PRIMARY KEY,
  partitioner text COLLATE "C",
  id_header   text COLLATE "C",
  headers     jsonb
);
COMMENT ON TABLE outbox._record_format IS
  'what the records of topics look like, by name or by prefix with a "*" at its end; NULL: inherited from a prefix';

CREATE TRIGGER announce AFTER INSERT OR UPDATE OR DELETE OR TRUNCATE ON outbox._record_format
FOR EACH STATEMENT EXECUTE FUNCTION outbox._announce();
CREATE TRIGGER ignore_replicated BEFORE INSERT OR UPDATE OR DELETE ON outbox._record_format
FOR EACH ROW EXECUTE FUNCTION outbox._ignore_replicated();
ALTER TABLE outbox._record_format ENABLE ALWAYS TRIGGER announce, ENABLE ALWAYS TRIGGER ignore_replicated;
COMMENT ON TRIGGER announce ON outbox._record_format IS 'tells sessions and the worker about changes';
COMMENT ON TRIGGER ignore_replicated ON outbox._record_format IS
  'leaves out what a subscription brings from another server';
SELECT pg_extension_config_dump('outbox._record_format', '');

DROP FUNCTION IF EXISTS
  outbox._await_description, outbox._require_description, outbox._open_mirror, outbox._described_limits;

-- ==== after functions and views

-- 0.6 has not stored what a person had allowed. Only exclude => '{}' can have captured a key that the lists match.
DO $$
BEGIN
  PERFORM outbox._allow_columns(source, replaced => NULL)
  FROM outbox._captured_schema AS given,
       outbox._listed_columns(given, outbox._tables_in(given.schema)) AS listed
  JOIN outbox._captures AS capture ON source = listed.relation
  WHERE given.left_out IS NOT NULL AND NOT given.unapplied ? topic AND is_exact AND listed.name = ANY (key);
END
$$;

-- Up to 0.6, a message that had only the header ce_type got the schema without a type. Its bytes must stay the same.
UPDATE outbox._topic_schema
SET ignores_ce_type = true
WHERE type = ''
  AND (topic, part) IN (SELECT topic, part FROM outbox._topic_schema WHERE type <> '');
