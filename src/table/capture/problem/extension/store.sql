-- This file gives ../difference.sql its table and functions in the extension. They run as the extension's owner, after
-- C++ code has checked the caller.

CREATE TABLE outbox._difference (
  id           uuid        PRIMARY KEY DEFAULT gen_random_uuid(),
  topic        text        COLLATE "C" NOT NULL,
  name         text        COLLATE "C" NOT NULL,
  cause        text        COLLATE "C" NOT NULL,
  needs_repair boolean,
  partition    oid,
  since        timestamptz NOT NULL DEFAULT clock_timestamp(),
  noted_in     xid8        NOT NULL DEFAULT pg_current_xact_id(),
  claimed_at   timestamptz,
  subjects     text[]
);
CREATE INDEX _difference_topic ON outbox._difference (topic);
COMMENT ON TABLE outbox._difference IS
  'why a topic may differ from the table of that name. cause: a name in outbox._causes, and subjects: for its '
  'description; needs_repair: only in rows of 0.4; claimed_at: a repair or backfill has begun since';

CREATE UNLOGGED TABLE outbox._crash_sentinel (one_row boolean PRIMARY KEY DEFAULT true CHECK (one_row));
COMMENT ON TABLE outbox._crash_sentinel IS 'has a row until PostgreSQL empties the unlogged tables';
INSERT INTO outbox._crash_sentinel DEFAULT VALUES;

CREATE VIEW outbox._own_differences AS TABLE outbox._difference;
COMMENT ON VIEW outbox._own_differences IS 'the differences that the current role may change: all of them';

CREATE VIEW outbox._own_captured AS TABLE outbox._captured;
COMMENT ON VIEW outbox._own_captured IS 'the captures that the current role may change: all of them';

CREATE FUNCTION outbox._note_difference(topic text, table_name text, cause text, subjects text[] DEFAULT NULL,
                                        partition oid DEFAULT NULL) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  IF outbox._store_difference(topic, table_name, cause, subjects, partition) THEN
    -- After a light migration of a followed table, the follower's plan decides whether there may be an alert.
    PERFORM outbox._wake_alerts()
    WHERE cause NOT IN (TABLE outbox._light_causes)
       OR NOT EXISTS (SELECT FROM outbox._originals AS original
                      WHERE original.topic = _note_difference.topic AND relation IS NOT NULL);
  END IF;
END
$$;
COMMENT ON FUNCTION outbox._note_difference IS 'stores that a topic may differ from the table of this name';

CREATE FUNCTION outbox._has_rows(source oid) RETURNS boolean
LANGUAGE c VOLATILE STRICT AS 'MODULE_PATHNAME', 'outbox_has_rows';
COMMENT ON FUNCTION outbox._has_rows IS 'false if a table is empty; true also if it is locked';

-- The hook asks right after the change, so no row can have been deleted since.
CREATE FUNCTION outbox._had_rows(relation oid, counts_deleted boolean) RETURNS boolean
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp AS 'SELECT outbox._has_rows(relation)';
COMMENT ON FUNCTION outbox._had_rows IS 'whether a table may have had rows when it was changed';

CREATE FUNCTION outbox._settle_names(captured oid, of_columns boolean) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp SET jit = off SET plan_cache_mode = force_generic_plan
AS $$
BEGIN
  UPDATE outbox._captured
  SET schema = named.schema,
      relname = named.relname,
      former_columns = ARRAY(
        SELECT former FROM unnest(former_columns) AS former
        WHERE NOT (of_columns AND EXISTS (SELECT FROM pg_attribute WHERE attrelid = captured AND attname = former)))
  FROM outbox._table_names AS named
  WHERE source = captured AND named.oid = captured;
END
$$;
COMMENT ON FUNCTION outbox._settle_names IS
  'the owner has confirmed that the table, and perhaps its columns, are meant under their present names';
