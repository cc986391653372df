-- Reads the lists `exclude` and `exclude_future` of outbox.capture_schema() and outbox.mirror_schema(). It works on
-- names alone, since the tables need not exist yet. outbox-source.sql has this file, too.
--
-- An entry matches *exactly* in the documented form: `table` or `table.column` in the letter case of the catalog, with
-- * as a wildcard, and perhaps with the schema and with double quotes. It matches *nearly* what a person may have meant
-- by it. Nothing can check an entry for a name that does not exist yet, so a near match withholds what is new. It never
-- stops what is published already.

-- PostgreSQL cuts a name after 63 bytes, and the cast to name does the same.
CREATE FUNCTION outbox._parts_of_entry(entry text) RETURNS text[]
LANGUAGE sql IMMUTABLE SET search_path = pg_catalog, pg_temp AS $$
  SELECT ARRAY(SELECT btrim(part)::name::text COLLATE "default"
               FROM regexp_split_to_table(translate(entry, E'%?"''`[]{})^\\', '**'), '[.:/(#]|->') AS part
               WHERE btrim(part) <> '')
$$;
COMMENT ON FUNCTION outbox._parts_of_entry IS 'the names in an entry, however they are quoted and separated';

CREATE FUNCTION outbox._exact_readings(schema_name text, entry text)
RETURNS TABLE (of_table text, of_column text, names_schema boolean)
LANGUAGE sql IMMUTABLE ROWS 2 SET search_path = pg_catalog, pg_temp AS $$
  WITH spelled (name, names_schema) AS (
    SELECT unnest(ARRAY[entry, replace(entry, '"', '')]), false
    UNION
    SELECT substr(unquoted, length(schema_name) + 2), true
    FROM replace(entry, '"', '') AS unquoted
    WHERE starts_with(unquoted, schema_name || '.'))
  SELECT name, NULL, names_schema FROM spelled
  UNION ALL
  SELECT part[1], part[2], names_schema FROM spelled, regexp_matches(name, '^([^"]+)[.]([^"]+)$') AS part
$$;
COMMENT ON FUNCTION outbox._exact_readings IS 'the patterns that an entry has in the documented form';

-- A space may be part of a name, or stand for the dot. A name by itself may be that of a column in any table.
CREATE FUNCTION outbox._near_readings(schema_name text, entry text) RETURNS TABLE (of_table text, of_column text)
LANGUAGE sql IMMUTABLE ROWS 2 SET search_path = pg_catalog, pg_temp AS $$
  WITH named AS (
    SELECT parts[cardinality(parts) - 1] AS qualifier, parts[cardinality(parts)] AS name
    FROM regexp_split_to_table(entry, '[;|,]') AS piece,
         unnest(ARRAY[piece, replace(piece, ' ', '.')]) AS spelled,
         outbox._parts_of_entry(spelled) AS parts
    WHERE parts <> '{}')
  SELECT name, NULL FROM named WHERE qualifier IS NULL OR lower(qualifier) = lower(schema_name)
  UNION
  SELECT coalesce(qualifier, '*'), nullif(name, '*') FROM named
$$;
COMMENT ON FUNCTION outbox._near_readings IS 'the patterns that a person may have meant by an entry';

CREATE FUNCTION outbox._read_entries(schema_name text, entries text[])
RETURNS TABLE (entry text, of_table text, of_column text, is_exact boolean)
LANGUAGE sql IMMUTABLE ROWS 10 SET search_path = pg_catalog, pg_temp AS $$
  SELECT entry, of_table, of_column, true FROM unnest(entries) AS entry, outbox._exact_readings(schema_name, entry)
  UNION ALL
  SELECT entry, of_table, of_column, false FROM unnest(entries) AS entry, outbox._near_readings(schema_name, entry)
$$;
COMMENT ON FUNCTION outbox._read_entries IS 'all readings of a list; of_column is NULL for a whole table';

CREATE FUNCTION outbox._in_snake_case(name text) RETURNS text
LANGUAGE plpgsql IMMUTABLE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  RETURN translate(lower(regexp_replace(name COLLATE "default", '([a-z0-9])([A-Z])', E'\\1_\\2', 'g')),
                   E' -$%\\', '__');
END
$$;
COMMENT ON FUNCTION outbox._in_snake_case IS 'api_key for apiKey, API-KEY and their like';

-- A near match ignores letter case, the separators of words, and the ending of a plural. A separator beside a wildcard
-- counts, or log_* would match logins.
CREATE FUNCTION outbox._name_matches(name text, pattern text, exactly boolean) RETURNS boolean
LANGUAGE plpgsql IMMUTABLE STRICT SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  IF exactly THEN
    RETURN outbox._is_excluded(name, ARRAY[pattern]);
  END IF;
  name := outbox._in_snake_case(name);
  pattern := outbox._in_snake_case(pattern);
  IF pattern !~ '_[*]|[*]_' THEN
    name := replace(name, '_', '');
    pattern := replace(pattern, '_', '');
  END IF;
  pattern := replace(replace(pattern, '_', E'\\_'), '*', '%');
  RETURN name LIKE ANY (ARRAY[pattern, pattern || 's', pattern || 'es', regexp_replace(pattern, 'y$', 'ies')])
      OR name || 's' LIKE pattern
      OR name || 'es' LIKE pattern
      OR regexp_replace(name, 'y$', 'ies') LIKE pattern;
END
$$;
COMMENT ON FUNCTION outbox._name_matches IS 'whether a name matches one pattern of a reading, exactly or nearly';

CREATE FUNCTION outbox._matching_entries(schema_name text, entries text[], table_name text,
                                         column_name text DEFAULT NULL)
RETURNS TABLE (entry text, is_exact boolean)
LANGUAGE plpgsql IMMUTABLE ROWS 1 SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan
AS $$
BEGIN
  RETURN QUERY
  SELECT reading.entry, bool_or(reading.is_exact)
  FROM outbox._read_entries(schema_name, entries) AS reading
  WHERE entries <> '{}'
    AND (of_column IS NULL) = (column_name IS NULL)
    AND outbox._name_matches(table_name, of_table, reading.is_exact)
    AND outbox._name_matches(column_name, of_column, reading.is_exact) IS NOT FALSE
  GROUP BY reading.entry;
END
$$;
COMMENT ON FUNCTION outbox._matching_entries IS 'the entries that match a whole table, or else this column of it';

-- ---- warnings

CREATE FUNCTION outbox._documented_form(schema_name text, entry text) RETURNS text[]
LANGUAGE sql IMMUTABLE SET search_path = pg_catalog, pg_temp AS $$
  SELECT CASE WHEN cardinality(parts) < 2 THEN parts
              WHEN lower(parts[last - 1]) = lower(schema_name) THEN parts[last:]
              WHEN parts[last] = '*' THEN ARRAY[parts[last - 1]]
              ELSE parts[last - 1:] END
  FROM outbox._parts_of_entry(entry) AS parts, cardinality(parts) AS last
$$;
COMMENT ON FUNCTION outbox._documented_form IS 'the table that an entry most likely means, and perhaps its column';

CREATE FUNCTION outbox._warn_of_entries(schema_name text, argument text, entries text[], takes_columns boolean)
RETURNS void
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  entry text;
  parts text[];
  form text;
BEGIN
  FOREACH entry IN ARRAY coalesce(entries, '{}') LOOP
    parts := outbox._documented_form(schema_name, entry);
    form := array_to_string(parts, '.');
    IF parts = '{}' OR entry ~ '[;|,]|[.].*[^. ] +[^. ].*[.]' THEN
      RAISE WARNING USING
        MESSAGE = format('entry %L of %s is not one name', entry, argument),
        HINT = 'Pass one entry for each name, as in ''{cards, audit_*}''.';
    ELSIF cardinality(parts) = 2 AND NOT takes_columns THEN
      RAISE WARNING USING
        MESSAGE = format('entry %L of %s names no table of schema "%s"', entry, argument, schema_name),
        DETAIL = 'A copy can leave out only whole tables.',
        HINT = format('Exclude a column at the original, with outbox.capture_schema(). For the table, write %L.',
                      parts[1]);
    ELSIF replace(entry, '"', '') NOT IN (form, schema_name || '.' || form) THEN
      RAISE WARNING USING
        MESSAGE = format('entry %L of %s has an unusual form', entry, argument),
        DETAIL = 'What is new and nearly matches it is left out. What is published or copied already goes on.',
        HINT = format('Write %L.', form);
    END IF;
  END LOOP;
END
$$;
COMMENT ON FUNCTION outbox._warn_of_entries IS 'a warning with the right form for each entry in a doubtful one';
