-- outbox.avro_schema(): the Avro schemas that take the keys and the JSON of the format 'row'. outbox-source.sql has this file, too.
--
-- A schema depends only on the topic and on the names and types of the columns, since every other text would be a new version in the
-- registry. The attributes that begin with "outbox." are read by src/format/avro/parse.cpp.
--
-- Avro's logical types lack some values of PostgreSQL's, like infinity. A union with "string" would hold them, but Kafka Connect makes a
-- struct of such a union, which its sinks cannot store. So the field is null then, and the last field, __overflow, has the value as JSON.

-- The hash keeps names apart, whatever other columns there are. A name that looks like a result is mapped as well.
CREATE FUNCTION outbox._avro_name(name text) RETURNS text
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
  SELECT CASE WHEN n ~ '^[A-Za-z_][A-Za-z0-9_]*$' AND n !~ '_x[0-9a-f]{8}$' AND n <> '__overflow' THEN n
              ELSE regexp_replace(n, '^(?=[0-9])|[^A-Za-z0-9_]', '_', 'g') || '_x' || left(encode(sha256(convert_to(n, 'UTF8')), 'hex'), 8) END
  FROM (SELECT $1 COLLATE "C") given (n)
$$;
COMMENT ON FUNCTION outbox._avro_name IS 'the name itself if Avro allows it, or else one that Avro allows';

-- The cases follow those of to_json(). `place` is 'value', 'key', or 'only key' for the column of a key that is sent as text, not as JSON.
-- A key has no __overflow, and its schema should outlast a wider column, so it has fewer types. `path` names the record of a composite.
CREATE FUNCTION outbox._avro_type(type oid, typmod integer, place text, path text) RETURNS text
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
DECLARE
  t pg_type := (SELECT k FROM pg_type k WHERE k.oid = type);
  is_array boolean := t.typsubscript = 'array_subscript_handler'::regproc;
  has_cast boolean := type >= 16384 AND EXISTS (SELECT FROM pg_cast c WHERE (c.castsource, c.casttarget, c.castmethod) = (type, 'json'::regtype, 'f'));
  scale integer := (((typmod - 4) & 2047) # 1024) - 1024;
  digits integer := greatest(((typmod - 4) >> 16) - least(scale, 0), scale);
BEGIN
  RETURN CASE
    WHEN t.typtype = 'd' THEN outbox._avro_type(t.typbasetype, t.typtypmod, place, path)
    WHEN place = 'value' AND is_array THEN format('{"type":"array","items":["null",%s]}', outbox._avro_type(t.typelem, typmod, place, path))
    WHEN place = 'value' AND t.typtype = 'c' THEN
      format('{"type":"record","name":"%s","fields":[%s]}', outbox._avro_name(path), array_to_string(outbox._avro_fields(t.typrelid, NULL, '{}', place, path), ','))
    WHEN type = ANY ('{json,jsonb}'::regtype[]) OR place <> 'only key' AND (is_array OR t.typtype = 'c' OR has_cast) THEN '{"type":"string","outbox.text":"json"}'
    WHEN type = 'numeric'::regtype THEN
      CASE WHEN place = 'value' AND typmod >= 4 AND digits <= 1000
           THEN format('{"type":"bytes","logicalType":"decimal","precision":%s,"scale":%s}', digits, greatest(scale, 0))
           ELSE '{"type":"string","outbox.text":"number"}' END
    ELSE coalesce((SELECT CASE place WHEN 'value' THEN m.in_value ELSE m.in_key END FROM (VALUES
      ('boolean'::regtype, '"boolean"', '"boolean"'), ('bytea', '"bytes"', '"bytes"'),
      ('smallint', '"int"', '"long"'), ('integer', '"int"', '"long"'), ('bigint', '"long"', '"long"'),
      ('real', '"float"', '"double"'), ('double precision', '"double"', '"double"'),
      ('uuid', '{"type":"string","logicalType":"uuid"}', '{"type":"string","logicalType":"uuid"}'),
      ('date', '{"type":"int","logicalType":"date"}', NULL),
      ('time', '{"type":"long","logicalType":"time-micros"}', NULL),
      ('timestamp', '{"type":"long","logicalType":"local-timestamp-micros"}', NULL),
      ('timestamptz', '{"type":"long","logicalType":"timestamp-micros"}', NULL)) m (type, in_value, in_key) WHERE m.type = t.oid), '"string"') END;
END
$$;
COMMENT ON FUNCTION outbox._avro_type IS 'the Avro type for a type of PostgreSQL';

-- A field of the key is nullable only if its value may have to go to __overflow.
CREATE FUNCTION outbox._avro_fields(relation oid, columns text[], key text[], place text, path text) RETURNS text[]
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
BEGIN
  RETURN ARRAY(
    SELECT format('{"name":"%s","type":%s%s}', f.name,
                  CASE WHEN f.original = ANY (key) AND f.type !~ '"logicalType":"[^u]|"type":"(array|record)"' THEN f.type
                       ELSE format('["null",%s],"default":%s', f.type, 'null') END,
                  CASE WHEN f.name <> f.original THEN ',"outbox.column":' || to_json(f.original) END)
    FROM pg_attribute a, LATERAL (SELECT a.attname::text, outbox._avro_name(a.attname),
                                         outbox._avro_type(a.atttypid, a.atttypmod, place, path || '.' || outbox._avro_name(a.attname)) OFFSET 0) f (original, name, type)
    WHERE a.attrelid = relation AND a.attnum > 0 AND NOT a.attisdropped AND a.attgenerated <> 'v' AND (columns IS NULL OR a.attname = ANY (columns))
    ORDER BY CASE WHEN place = 'key' THEN array_position(key, a.attname::text) END, a.attnum);
END
$$;
COMMENT ON FUNCTION outbox._avro_fields IS 'the Avro fields for these columns of a table or a composite type, or for all if they are NULL';

-- A registry may give a schema back in another spelling. The hash in "outbox.derived" tells whether two are the same.
CREATE FUNCTION outbox._avro_schema(source regclass, part text, columns text[], key text[], topic text) RETURNS text
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
  SELECT format('{%s,"outbox.derived":"%s"}', members, left(encode(sha256(convert_to(members, 'UTF8')), 'hex'), 16))
  FROM format('"type":"record","name":"%s","namespace":"%s","fields":[%s]', CASE $2 WHEN 'key' THEN 'Key' ELSE 'Value' END,
              regexp_replace(translate($5, '-', '_') COLLATE "C", '(^|[.])(?![A-Za-z_])', E'\\1_', 'g'),
              array_to_string(CASE $2 WHEN 'key' THEN outbox._avro_fields($1, $4, $4, CASE cardinality($4) WHEN 1 THEN 'only key' ELSE 'key' END, 'Key')
                                      ELSE outbox._avro_fields($1, $3, $4, 'value', 'Value')
                                           || format('{"name":"__overflow","type":["null","string"],"default":%s}',
                                                     'null') END, ',')) members
  WHERE $2 = 'value' OR $4 <> '{}'
$$;
COMMENT ON FUNCTION outbox._avro_schema IS 'the Avro schema of the value with these columns (NULL: all), or of this key; NULL for an empty key';

CREATE FUNCTION outbox.avro_schema(source regclass, part text DEFAULT 'value') RETURNS text
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
DECLARE
  captured record;
BEGIN
  IF source IS NULL OR part IS NULL THEN
    RAISE null_value_not_allowed USING
      MESSAGE = 'source and part must not be null', DETAIL = 'They select the schema that is derived.', HINT = 'Pass a table, and ''key'' or ''value''.';
  ELSIF lower(part COLLATE "C") NOT IN ('key', 'value') THEN
    RAISE invalid_parameter_value USING
      MESSAGE = format('unknown part "%s"', part), DETAIL = 'The parts of a record are "key" and "value".', HINT = 'Omit the part to get the schema of the value.';
  ELSIF NOT EXISTS (SELECT FROM pg_class r WHERE r.oid = source AND r.relkind IN ('r', 'p')) THEN
    RAISE wrong_object_type USING
      MESSAGE = format('%s is not a table', source), DETAIL = 'A schema is derived from what outbox.capture() would publish.', HINT = 'Pass a table.';
  END IF;
  SELECT c.topic, c.key, c.columns, c.exclude INTO captured FROM outbox._captures c WHERE c.source = $1;
  RETURN outbox._avro_schema(
    source, lower(part COLLATE "C"),
    ARRAY(SELECT a.attname::text FROM pg_attribute a WHERE a.attrelid = source AND (a.attname = ANY (captured.columns)) IS NOT FALSE
            AND NOT outbox._is_excluded(a.attname, captured.exclude)),
    coalesce(captured.key, ARRAY(SELECT a.attname::text FROM pg_constraint k, unnest(k.conkey) WITH ORDINALITY c (attnum, n), pg_attribute a
                                 WHERE k.conrelid = source AND k.contype = 'p' AND (a.attrelid, a.attnum) = (source, c.attnum) ORDER BY c.n)),
    coalesce(captured.topic, outbox._default_topic(source)));
END
$$;
COMMENT ON FUNCTION outbox.avro_schema IS 'the Avro schema for the values or the keys of a table, as it is captured or would be by default; NULL for the key of a table that has none';
