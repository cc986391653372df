-- The script of the extension begins here.

-- CREATE EXTENSION puts the target schema, usually public, first: an operator that somebody made there must not be what
-- this script means, now or in a view for ever.
SET LOCAL search_path = pg_catalog, pg_temp;
-- A partitioned table is refused where this names the database's own tablespace.
SET LOCAL default_tablespace = '';

DO $$
BEGIN
  IF EXISTS (SELECT FROM pg_catalog.pg_namespace WHERE nspname = 'outbox') THEN
    RAISE EXCEPTION USING
      ERRCODE = 'duplicate_schema',
      MESSAGE = 'schema "outbox" already exists',
      DETAIL = 'The extension creates its own schema "outbox" and does not share it.',
      HINT = 'Rename or drop the existing schema, then run CREATE EXTENSION outbox again.';
  END IF;
END
$$;

CREATE SCHEMA outbox;
COMMENT ON SCHEMA outbox IS
  'transactional outbox: messages are enqueued in the caller''s transaction and published to Kafka';

-- CREATE EXTENSION records a schema, usually public, in which nothing of ours stands, and DROP SCHEMA public CASCADE
-- would take the extension along. A schema in the control file would refuse the dumps of 0.1, which name public.
UPDATE pg_extension SET extnamespace = 'pg_catalog'::regnamespace WHERE extname = 'outbox';
DELETE FROM pg_depend d USING pg_extension e
WHERE e.extname = 'outbox' AND d.classid = 'pg_extension'::regclass AND d.objid = e.oid
  AND d.refclassid = 'pg_namespace'::regclass;
