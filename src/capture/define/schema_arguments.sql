-- The arguments of outbox.capture_schema(): those of the last call, and the entries of `exclude`. All of it runs with the caller's rights.
-- outbox-source.sql has this file, too.

-- Whoever could change these rows could make the next call publish a secret.
CREATE VIEW outbox._own_schemas WITH (security_barrier, check_option = local) AS
SELECT s.* FROM outbox._captured_schema s
WHERE pg_catalog.has_table_privilege('outbox._captured_schema'::regclass, 'UPDATE')
   OR (SELECT bool_and(pg_catalog.pg_has_role(c.relowner, 'USAGE') OR k.source IS NULL)
              AND bool_or(coalesce(pg_catalog.pg_has_role(c.relowner, 'USAGE'),
                                   pg_catalog.has_schema_privilege(n.oid, 'CREATE')))
       FROM pg_catalog.pg_namespace n LEFT JOIN pg_catalog.pg_class c ON c.relnamespace = n.oid LEFT JOIN outbox._captures k ON k.source = c.oid
       WHERE n.nspname = s.schema);
COMMENT ON VIEW outbox._own_schemas IS 'outbox._captured_schema for the schemas in which the reader owns a table, and all that are captured';

-- An entry may be written as in SQL, with the schema or with quotes. A column of a table is also one of the tables that inherit from it.
CREATE FUNCTION outbox._exclusions(schema regnamespace, exclude text[]) RETURNS TABLE (entry text, source regclass, pattern text)
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp SET jit = off AS $$
  WITH RECURSIVE tables AS MATERIALIZED (SELECT * FROM outbox._schema_tables($1)),
  entries AS MATERIALIZED (
    SELECT e AS entry, CASE WHEN starts_with(bare, n.nspname || '.') AND NOT EXISTS (SELECT FROM tables t WHERE t.name = n.nspname)
                            THEN substr(bare, length(n.nspname) + 2) ELSE bare END AS name
    FROM unnest($2) e, replace(e, '"', '') bare, pg_namespace n WHERE n.oid = $1),
  of_columns (entry, source, pattern) AS (
    SELECT e.entry, t.target, part[2] FROM entries e, regexp_match(e.name, '^(.+)[.](.+)$') part, tables t WHERE outbox._is_excluded(t.name, part[1:1])
    UNION
    SELECT c.entry, t.target, c.pattern FROM of_columns c JOIN pg_inherits i ON i.inhparent = c.source JOIN tables t ON t.target = i.inhrelid)
  SELECT e.entry, t.target, NULL FROM entries e, tables t WHERE outbox._is_excluded(t.name, ARRAY[e.name])
  UNION ALL TABLE of_columns
$$;
COMMENT ON FUNCTION outbox._exclusions IS 'the tables that each entry of exclude concerns; pattern: the columns that it leaves out, or NULL for the whole table';

-- A column that was renamed or dropped since an earlier call is still in the exclusions of its table, so that call can be repeated.
CREATE FUNCTION outbox._check_exclude(schema regnamespace, exclude text[]) RETURNS void
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
DECLARE
  unmatched text := (
    SELECT min(quote_nullable(u.entry)) FROM (
      SELECT unnest($2) EXCEPT
      SELECT x.entry FROM outbox._exclusions(schema, $2) x LEFT JOIN outbox._captures c ON c.source = x.source
      WHERE x.pattern IS NULL OR x.pattern = ANY (c.exclude) OR EXISTS (
        SELECT FROM pg_attribute a
        WHERE a.attrelid = x.source AND a.attnum > 0 AND NOT a.attisdropped AND outbox._is_excluded(a.attname, ARRAY[x.pattern]))) u (entry));
BEGIN
  IF unmatched IS NOT NULL THEN
    RAISE invalid_parameter_value USING
      MESSAGE = format('no table or column of schema %s matches %s', schema, unmatched),
      DETAIL = 'exclude has entries like users or users.password_hash, in the letter case of the catalog, with * as a wildcard. Partitions are included or excluded with their parent table.',
      HINT = format('Correct the entry or leave it out, and pass the whole list. It is now %L.', exclude);
  END IF;
END
$$;
COMMENT ON FUNCTION outbox._check_exclude IS 'an error if an entry of exclude matches nothing, since a typing mistake would publish a secret';
