-- A captured table whose topic has an Avro schema written by hand is compared with that schema at once, since otherwise only dead letters
-- would tell. The encoder judges each column by itself, with a sample of its type.

CREATE FUNCTION outbox._misfit(schema text, value text) RETURNS text
LANGUAGE c IMMUTABLE STRICT AS 'MODULE_PATHNAME', 'outbox_misfit';
COMMENT ON FUNCTION outbox._misfit IS 'why this JSON does not fit this Avro schema; NULL if it does, or if the schema cannot stand alone';

-- Any text may be a symbol of an enum or a time, so such types have no sample.
CREATE FUNCTION outbox._sample(type oid) RETURNS jsonb
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
  SELECT s.sample FROM (VALUES
    ('boolean'::regtype, 'true'::jsonb), ('smallint', '1'), ('integer', '1'), ('bigint', '1'), ('numeric', '1'), ('real', '0.5'), ('double precision', '0.5'),
    ('date', '"2000-01-01"'), ('time', '"12:00:00"'), ('timestamp', '"2000-01-01T12:00:00"'), ('timestamptz', '"2000-01-01T12:00:00+00:00"'),
    ('uuid', '"00000000-0000-4000-8000-000000000001"')) s (type, sample) WHERE s.type = $1
$$;
COMMENT ON FUNCTION outbox._sample IS 'the JSON of a usual value of this type, or NULL';

CREATE FUNCTION outbox._misfits(source oid, record jsonb, columns text[], exclude text[]) RETURNS text
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp SET jit = off AS $$
  SELECT string_agg(m.misfit, E'\n' ORDER BY a.attnum, f.name)
  FROM (SELECT k.* FROM pg_attribute k WHERE k.attrelid = $1 AND k.attnum > 0 AND NOT k.attisdropped AND k.attgenerated <> 'v'
          AND (k.attname = ANY ($3)) IS NOT FALSE AND NOT outbox._is_excluded(k.attname, $4)) a
  FULL JOIN (SELECT coalesce(e ->> 'outbox.column', e ->> 'name'), e FROM jsonb_array_elements($2 -> 'fields') e) f (name, field) ON f.name = a.attname::text COLLATE "default",
  LATERAL (SELECT outbox._misfit(jsonb_set($2, '{fields}', CASE WHEN f.field IS NULL THEN '[]' ELSE jsonb_build_array(f.field) END)::text,
                                 CASE WHEN a.attname IS NULL THEN '{}' ELSE jsonb_build_object(a.attname, s.sample)::text END)
           FROM (SELECT CASE WHEN f.field IS NULL THEN '1' ELSE outbox._sample(a.atttypid) END UNION ALL SELECT 'null' WHERE NOT a.attnotnull) s (sample)
           WHERE s.sample IS NOT NULL OR a.attname IS NULL ORDER BY 1 LIMIT 1) m (misfit)
$$;
COMMENT ON FUNCTION outbox._misfits IS 'a line for each published column that does not fit this Avro record, and for each field that needs a column';

CREATE FUNCTION outbox._warn_of_misfits(topic text) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
DECLARE
  schema text := (SELECT outbox._text(s.schema) FROM outbox._topic_schema t JOIN outbox._schema s USING (id)
                  WHERE t.topic = $1 COLLATE "C" AND t.part = 'value' AND t.type = '' AND s.type = 'AVRO');
  captured record;
BEGIN
  IF schema IS NULL THEN
    RETURN;
  END IF;
  FOR captured IN
    SELECT c.name, outbox._misfits(c.source, r.record, c.columns, c.exclude) AS misfits
    FROM outbox._captures c, jsonb_path_query_first(schema::jsonb, CASE c.format
      WHEN 'row' THEN '$ ? (exists (@.fields))'::jsonpath
      WHEN 'debezium' THEN '$.fields ? (@.name == "before" || @.name == "after").type ? (exists (@.fields))' END) r (record)
    WHERE c.topic = $1 COLLATE "C" AND r.record IS NOT NULL
  LOOP
    CONTINUE WHEN captured.misfits IS NULL;
    RAISE WARNING USING
      ERRCODE = 'invalid_parameter_value', MESSAGE = format('rows of table %s will not fit the schema of topic "%s"', captured.name, topic),
      DETAIL = captured.misfits, HINT = 'Such changes become dead letters. outbox.avro_schema() shows a schema that fits the table.';
  END LOOP;
-- A schema that 0.3 has stored may be no valid jsonb.
EXCEPTION WHEN data_exception THEN
  RETURN;
END
$$;
COMMENT ON FUNCTION outbox._warn_of_misfits IS 'warns of the tables that are captured to this topic and do not fit its Avro schema';
