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
