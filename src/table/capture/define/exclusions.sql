-- Where else the secret of an excluded column can be: in the columns that are generated from it, and in the partitions
-- or the parent of its table. outbox-source.sql has this file, too.
--
-- A definition has two lists of exclusions. `exclude` has the entries that its owner has passed. `renamed` has the
-- names that outbox has added: the later names of excluded columns, and those that are found here. Both are stored, so
-- a column stays excluded when DROP EXPRESSION has made it an ordinary one.

-- pg_partition_tree() would lock the partitions.
CREATE VIEW outbox._partition_trees AS
SELECT root.oid AS source, ARRAY(
  WITH RECURSIVE tree (oid) AS (
    SELECT root.oid
    UNION ALL
    SELECT link.inhrelid FROM tree JOIN pg_catalog.pg_inherits link ON link.inhparent = tree.oid
    WHERE root.relkind = 'p')
  TABLE tree) AS members
FROM pg_catalog.pg_class root;
COMMENT ON VIEW outbox._partition_trees IS 'each table, and as members the table itself and all its partitions';

-- A partition may have an expression of its own. Virtual columns are never published, so they do not count. The stored
-- expression is searched for the columns that it reads, since pg_depend has them in another form in PostgreSQL 14.
CREATE VIEW outbox._generated_columns AS
SELECT tree.source, generated.attname::text AS name, origin.attname::text AS origin, expression.adrelid AS defined_in
FROM outbox._partition_trees tree
JOIN pg_catalog.pg_attrdef expression ON expression.adrelid = ANY (tree.members)
JOIN pg_catalog.pg_attribute generated ON generated.attrelid = expression.adrelid
                                      AND generated.attnum = expression.adnum
JOIN pg_catalog.pg_attribute origin ON origin.attrelid = expression.adrelid
WHERE generated.attgenerated = 's'
  AND origin.attnum > 0
  AND strpos(expression.adbin::text, format(':%s %s ', 'varattno', origin.attnum)) > 0;
COMMENT ON VIEW outbox._generated_columns IS 'the stored generated columns, with a row for each column that they read';

CREATE FUNCTION outbox._excluded_columns(source oid, exclude text[]) RETURNS text[]
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
  SELECT ARRAY(SELECT attname::text FROM pg_attribute
               WHERE attrelid = source AND attnum > 0 AND NOT attisdropped AND outbox._is_excluded(attname, exclude)
               ORDER BY attnum)
$$;
COMMENT ON FUNCTION outbox._excluded_columns IS 'the present columns of a table that match these exclusions';

CREATE FUNCTION outbox._merged(names text[], further text[]) RETURNS text[]
LANGUAGE sql IMMUTABLE SET search_path = pg_catalog, pg_temp AS $$
  SELECT ARRAY(SELECT name FROM unnest(names || further) WITH ORDINALITY listed (name, place)
               GROUP BY name ORDER BY min(place))
$$;
COMMENT ON FUNCTION outbox._merged IS 'both lists in their order, with each name once';

-- `columns` is NULL for all. With a list, a column that it does not name is published only as a part of the key.
CREATE FUNCTION outbox._revealing_columns(captured oid, columns text[], key text[], exclude text[])
RETURNS TABLE (name text, origin text, is_key boolean, is_of_partition boolean)
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET jit = off SET plan_cache_mode = force_generic_plan
AS $$
BEGIN
  -- A source asks whenever it reads a definition, and few tables have a generated column.
  IF pg_partition_root(captured) IS NULL
     AND NOT EXISTS (SELECT FROM pg_attribute WHERE attrelid = captured AND attgenerated = 's') THEN
    RETURN;
  END IF;
  RETURN QUERY
  SELECT generated.name COLLATE "default",
         min(generated.origin) COLLATE "default",
         generated.name = ANY (key) IS TRUE,
         bool_and(generated.defined_in <> captured)
  FROM outbox._generated_columns generated
  WHERE generated.source = captured
    AND outbox._is_excluded(generated.origin, exclude)
    AND NOT outbox._is_excluded(generated.name, exclude)
    AND (columns IS NULL OR generated.name = ANY (key) AND generated.name <> ALL (columns))
  GROUP BY generated.name
  ORDER BY generated.name;
END
$$;
COMMENT ON FUNCTION outbox._revealing_columns IS
  'the columns that are generated from excluded ones, and that a definition publishes without naming them';

CREATE FUNCTION outbox._generated_to_exclude(captured oid, columns text[], key text[], exclude text[]) RETURNS text[]
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  revealing record;
  names text[] := '{}';
BEGIN
  FOR revealing IN SELECT * FROM outbox._revealing_columns(captured, columns, key, exclude) LOOP
    IF revealing.is_key THEN
      RAISE invalid_parameter_value USING
        MESSAGE = format('column "%s" of table %s is generated from the excluded column "%s", and is in the key',
                         revealing.name, captured::regclass, revealing.origin),
        DETAIL = 'It would be published there, and may reveal the excluded values.',
        HINT = 'Call outbox.capture() with another key. If the column may be published, name it in columns.';
    END IF;
    names := names || revealing.name;
  END LOOP;
  RETURN names;
END
$$;
COMMENT ON FUNCTION outbox._generated_to_exclude IS
  'the generated columns that outbox.capture() adds to the exclusions; an error if one of them is in the key';

CREATE FUNCTION outbox._unless_named(captured oid, renamed text[], columns text[]) RETURNS text[]
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp SET jit = off AS $$
  SELECT ARRAY(SELECT added FROM unnest(renamed) added
               WHERE added NOT IN (SELECT name FROM outbox._generated_columns
                                   WHERE source = captured AND name = ANY (columns)))
$$;
COMMENT ON FUNCTION outbox._unless_named IS 'the added exclusions, without the generated columns that columns names';

CREATE FUNCTION outbox._tell_of_generated(captured oid, names text[], exclude text[]) RETURNS void
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
DECLARE
  generated record;
BEGIN
  FOR generated IN
    SELECT name, min(origin) AS origin FROM outbox._generated_columns
    WHERE source = captured AND name = ANY (names) AND outbox._is_excluded(origin, exclude)
    GROUP BY name ORDER BY name
  LOOP
    RAISE NOTICE USING
      MESSAGE = format('column "%s" of table %s is left out, since it is generated from the excluded column "%s"',
                       generated.name, captured::regclass, generated.origin),
      HINT = 'To publish it, call outbox.capture() and name it in columns.';
  END LOOP;
END
$$;
COMMENT ON FUNCTION outbox._tell_of_generated IS 'a notice for each generated column among these new exclusions';

CREATE FUNCTION outbox._refuse_unknown_names(captured oid, exclude text[]) RETURNS void
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  RAISE object_not_in_prerequisite_state USING
    MESSAGE = format('an earlier capture of table %s excluded %s, which may have another name now',
                     captured::regclass, array_to_string(exclude, ', ')),
    DETAIL = 'The columns of the table have changed since, and outbox could not follow them.',
    HINT = 'Call outbox.capture() for the table, and pass exclude with the present names. The list may be empty.';
END
$$;
COMMENT ON FUNCTION outbox._refuse_unknown_names IS 'the error for inherited exclusions that may miss their columns';
