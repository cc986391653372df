-- Names of tables, columns and topics, as captures and mirrors both use them. outbox-source.sql has this file, too.

CREATE VIEW outbox._table_names AS
SELECT c.oid, n.nspname AS schema, c.relname, format('%I.%I', n.nspname, c.relname) COLLATE "C" AS name
FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace WHERE c.relkind IN ('r', 'p');
COMMENT ON VIEW outbox._table_names IS 'tables, with names that do not depend on the search_path';

-- pg_class has no index by schema, so this function and the next one go through pg_depend.
CREATE FUNCTION outbox._tables_in(schema_name name) RETURNS oid[]
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan
AS $$
DECLARE
  namespace constant oid := to_regnamespace(quote_ident(schema_name));
BEGIN
  RETURN ARRAY(SELECT objid FROM pg_depend
               WHERE (refclassid, refobjid) = ('pg_namespace'::regclass, namespace)
                 AND (SELECT tableoid = classid AND relkind IN ('r', 'p') FROM pg_class WHERE oid = objid));
END
$$;
COMMENT ON FUNCTION outbox._tables_in IS 'all tables and partitions of a schema';

CREATE FUNCTION outbox._schema_tables(schema regnamespace) RETURNS TABLE (target regclass, name text)
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp
AS $$
  SELECT c.oid::regclass, c.relname::text FROM pg_class c
  WHERE c.oid = ANY (ARRAY(SELECT objid FROM pg_depend
                           WHERE refclassid = 'pg_namespace'::regclass AND refobjid = $1))
    AND c.relnamespace = $1 AND c.relkind IN ('r', 'p') AND NOT c.relispartition
    AND NOT EXISTS (SELECT FROM pg_depend d WHERE d.classid = 'pg_class'::regclass AND d.objid = c.oid AND d.deptype = 'e')
$$;
COMMENT ON FUNCTION outbox._schema_tables IS 'the tables of a schema, without partitions and the tables of extensions';

-- TimescaleDB keeps the rows of a hypertable in other tables, so it looks empty to a backfill and to a comparison.
-- Without the extension, anybody could have made a view with the name of its catalog.
CREATE FUNCTION outbox._is_hypertable(relation oid) RETURNS boolean
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  IF NOT EXISTS (SELECT FROM pg_extension WHERE extname = 'timescaledb') THEN
    RETURN false;
  END IF;
  RETURN EXISTS (SELECT FROM _timescaledb_catalog.hypertable
                 JOIN outbox._table_names ON (schema, relname) = (schema_name, table_name)
                 WHERE oid = relation);
END
$$;
COMMENT ON FUNCTION outbox._is_hypertable IS 'whether a table is a hypertable of TimescaleDB';

CREATE VIEW outbox._hypertable_chunks AS
SELECT inhparent AS hypertable, inhrelid AS chunk
FROM pg_catalog.pg_inherits
JOIN pg_catalog.pg_class ON oid = inhrelid
WHERE EXISTS (SELECT FROM pg_catalog.pg_extension WHERE extname = 'timescaledb')
  AND NOT relispartition AND relname ~ '_[0-9]+_chunk$';
COMMENT ON VIEW outbox._hypertable_chunks IS 'the tables in which TimescaleDB keeps the rows of each hypertable';

-- create_hypertable() copies the rows and then truncates the table, which would publish a delete for each of them.
CREATE FUNCTION outbox._refuse_hypertable(captured oid) RETURNS void
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  IF outbox._is_hypertable(captured) THEN
    RAISE feature_not_supported USING
      MESSAGE = format('table %s cannot be both captured and a hypertable', captured::regclass),
      DETAIL = 'TimescaleDB keeps the rows in other tables, and outbox would take them for deleted.',
      HINT = format('To convert a captured table, first run: SELECT outbox.uncapture(%L); Its topic and its copies '
                    'then keep their rows.', captured::regclass);
  END IF;
END
$$;
COMMENT ON FUNCTION outbox._refuse_hypertable IS 'an error for a hypertable that is captured, or truncated with rows';

CREATE FUNCTION outbox._is_excluded(name text, exclude text[]) RETURNS boolean
LANGUAGE plpgsql IMMUTABLE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  pattern text;
BEGIN
  -- This runs for each column and entry, and PL/pgSQL evaluates these expressions without starting a query.
  FOREACH pattern IN ARRAY coalesce(exclude, '{}') LOOP
    IF name LIKE replace(regexp_replace(pattern, E'[\\\\%_]', E'\\\\\\&', 'g'), '*', '%') THEN
      RETURN true;
    END IF;
  END LOOP;
  RETURN false;
END
$$;
COMMENT ON FUNCTION outbox._is_excluded IS 'whether a name matches one of these, in which * is a wildcard';

CREATE FUNCTION outbox._default_topic(target regclass) RETURNS text
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
BEGIN
  RETURN (SELECT regexp_replace(n.nspname || '.' || c.relname COLLATE "C", '[^a-zA-Z0-9._-]', '_', 'g')
          FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace WHERE c.oid = $1);
END
$$;
COMMENT ON FUNCTION outbox._default_topic IS 'the topic to which outbox.capture() sends a table of this name';
