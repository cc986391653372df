-- Decides which columns the lists of a schema withhold. outbox-source.sql has this file, too.
--
-- A capture has the exact patterns for its table in its trigger. A column that only nearly matches, or whose table
-- lacks the pattern, is added there by name when it is new. The entries of `exclude` have matched something, so their
-- meaning is known, and only those of `exclude_future` match nearly.

CREATE FUNCTION outbox._names_in(relation oid) RETURNS text[]
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  RETURN ARRAY(SELECT attname::text FROM pg_attribute
               WHERE attrelid = relation AND attnum > 0 AND NOT attisdropped ORDER BY attname);
END
$$;
COMMENT ON FUNCTION outbox._names_in IS 'the names of the columns of a table, sorted';

CREATE FUNCTION outbox._key_names_in(relation oid) RETURNS text[]
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  RETURN coalesce((SELECT columns FROM outbox._unique_keys WHERE source = relation AND is_primary), '{}');
END
$$;
COMMENT ON FUNCTION outbox._key_names_in IS 'the columns of a table''s primary key, if a capture can use it';

-- `names` stands for the columns of the tables, if it is passed. Many tables share a name, which is compared only once.
CREATE FUNCTION outbox._listed_columns(given outbox._captured_schema, tables oid[], names text[] DEFAULT NULL)
RETURNS TABLE (relation oid, name text, entry text, is_exact boolean)
LANGUAGE sql STABLE ROWS 10 SET search_path = pg_catalog, pg_temp SET jit = off AS $$
  WITH RECURSIVE readings AS MATERIALIZED (
    SELECT * FROM outbox._read_entries(given.schema::text COLLATE "default", given.exclude || given.exclude_future)
    WHERE of_column IS NOT NULL AND (is_exact OR entry = ANY (given.exclude_future))),
  lineage (relation, ancestor) AS (
    SELECT relation, relation FROM unnest(tables) AS relation WHERE EXISTS (TABLE readings)
    UNION
    SELECT relation, inhparent FROM lineage JOIN pg_inherits ON inhrelid = ancestor),
  columns AS MATERIALIZED (
    SELECT name, array_agg(relation) AS relations, array_agg(ancestor) AS ancestors
    FROM lineage, unnest(coalesce(names, outbox._names_in(relation))) AS name
    GROUP BY name),
  matched AS MATERIALIZED (SELECT * FROM columns JOIN readings ON outbox._name_matches(name, of_column, is_exact))
  SELECT relation, name, min(entry), bool_or(is_exact)
  FROM matched, unnest(relations, ancestors) AS having_it (relation, ancestor)
  WHERE outbox._name_matches((SELECT relname FROM pg_class WHERE oid = ancestor), of_table, is_exact)
  GROUP BY relation, name
$$;
COMMENT ON FUNCTION outbox._listed_columns IS 'the columns of these tables that an entry matches, exactly or nearly';

-- A key cannot be left out, so withheld.sql leaves out the table for it.
CREATE FUNCTION outbox._declared_exclusions(given outbox._captured_schema, uncaptured oid[])
RETURNS TABLE (relation oid, patterns text[], is_excluded boolean)
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp SET jit = off AS $$
  SELECT source, array_remove(array_agg(DISTINCT pattern), NULL), bool_or(pattern IS NULL)
  FROM (SELECT source::oid, pattern
        FROM outbox._exclusions(to_regnamespace(quote_ident(given.schema)), given.exclude || given.exclude_future)
        UNION ALL
        SELECT relation, name
        FROM outbox._listed_columns(given, uncaptured)
        WHERE NOT is_exact AND name <> ALL (outbox._key_names_in(relation))) AS declared
  GROUP BY source
$$;
COMMENT ON FUNCTION outbox._declared_exclusions IS
  'what the lists exclude from each table of a schema, with the near matches in the tables that are not captured';

CREATE VIEW outbox._published_columns AS
SELECT named.schema, named.relname, capture.source, capture.topic, attname::text COLLATE "default" AS name,
       atttypid AS type
FROM outbox._captures AS capture
JOIN outbox._table_names AS named ON named.oid = capture.source
JOIN pg_catalog.pg_attribute ON attrelid = capture.source
WHERE attnum > 0
  AND NOT attisdropped
  AND capture.trigger IS NOT NULL
  AND (capture.columns IS NULL OR attname = ANY (capture.columns || capture.key))
  AND (capture.exclude = '{}' OR NOT outbox._is_excluded(attname, capture.exclude));
COMMENT ON VIEW outbox._published_columns IS 'the columns of captured tables that are not withheld';

CREATE FUNCTION outbox._warn_of_near_misses(given outbox._captured_schema) RETURNS void
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
DECLARE
  captured constant oid[] := ARRAY(SELECT source FROM outbox._captures JOIN outbox._table_names ON oid = source
                                   WHERE schema = given.schema AND trigger IS NOT NULL);
  missed record;
BEGIN
  FOR missed IN
    SELECT entry, array_agg(form ORDER BY form) AS forms
    FROM (SELECT entry, relname::text COLLATE "default"
          FROM outbox._read_entries(given.schema, given.exclude_future)
          JOIN pg_class ON oid = ANY (captured) AND outbox._name_matches(relname, of_table, exactly => false)
          WHERE of_column IS NULL AND NOT is_exact
          UNION
          SELECT entry, relname || '.' || listed.name COLLATE "default"
          FROM outbox._listed_columns(given, captured) AS listed,
               LATERAL (SELECT relname FROM outbox._published_columns
                        WHERE source = listed.relation AND name = listed.name OFFSET 0) AS published
          WHERE NOT is_exact) AS near (entry, form)
    GROUP BY entry
    ORDER BY entry
  LOOP
    RAISE WARNING USING
      MESSAGE = format('entry %L of exclude_future nearly matches what is published', missed.entry),
      DETAIL = 'Only an exact entry stops what is published already.',
      HINT = format('If that is meant, write %L.', missed.forms);
  END LOOP;
END
$$;
COMMENT ON FUNCTION outbox._warn_of_near_misses IS 'names what is published although an entry may have meant it';
