-- outbox.read_topic(): records of any topic as rows.

CREATE FUNCTION outbox._check_reading(topic text, start text, partition integer, max_records integer,
                                      OUT is_latest boolean, OUT from_offset bigint, OUT from_ms bigint)
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  start_at timestamptz;
  wrong text;
BEGIN
  PERFORM outbox._check_topic(topic);
  from_offset := substring(start FROM '^[0-9]{1,18}$');
  BEGIN
    start_at := CASE WHEN from_offset IS NULL THEN outbox._start_at(start) END;
  EXCEPTION WHEN invalid_parameter_value THEN
    wrong := format('"start" is ''latest'', ''earliest'', a time or an offset, and not %L.', start);
  END;
  wrong := coalesce(wrong, CASE WHEN topic IS NULL THEN 'The topic must not be null.'
                                WHEN from_offset IS NOT NULL AND $3 IS NULL THEN 'An offset needs a partition. A number of records is given as max_records => 10.'
                                WHEN (max_records BETWEEN 1 AND 10000) IS NOT TRUE THEN '"max_records" is from 1 to 10000.' END);
  IF wrong IS NOT NULL THEN
    RAISE invalid_parameter_value USING
      MESSAGE = format('cannot read topic "%s"', topic), DETAIL = wrong,
      HINT = 'Call it as outbox.read_topic(topic, start, partition, max_records). To get more records, call it again from the next offset.';
  END IF;
  is_latest := start_at = 'infinity';
  from_ms := CASE WHEN isfinite(start_at) THEN floor(extract(epoch FROM start_at) * 1000) END;
END
$$;
COMMENT ON FUNCTION outbox._check_reading IS 'checks the arguments of outbox.read_topic(), and tells where it starts; all NULL or false for earliest';

CREATE FUNCTION outbox._read_topic(topic text, start text, partition integer, max_records integer)
RETURNS TABLE (topic text, partition integer, "offset" bigint, key bytea, payload bytea, headers jsonb, "timestamp" timestamptz)
LANGUAGE c VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp ROWS 100 AS 'MODULE_PATHNAME', 'outbox_read_topic';
COMMENT ON FUNCTION outbox._read_topic IS 'outbox.read_topic() with its start as text';

-- As in outbox.seek(), the start becomes text with the caller's rights: to_json() runs casts that the caller may have written.
CREATE FUNCTION outbox.read_topic(topic text, start anycompatible DEFAULT 'latest'::text, partition integer DEFAULT NULL,
                                  max_records integer DEFAULT 100)
RETURNS TABLE (topic text, partition integer, "offset" bigint, key bytea, payload bytea, headers jsonb, "timestamp" timestamptz)
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp ROWS 100
AS $$ SELECT * FROM outbox._read_topic($1, to_json($2) #>> '{}', $3, $4) $$;
COMMENT ON FUNCTION outbox.read_topic IS
  'records of a topic, or of one partition, oldest first: the newest ones, or those from earliest, a time or an offset; 10000 records and 64 MB at most';
