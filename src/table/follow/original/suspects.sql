-- Reports the published columns whose names suggest secrets, since few people know the columns of the frameworks that
-- they use. A name proves nothing, so no column is left out for it. The call that begins to follow warns of those that
-- exist, and each later one raises the alert possible_secret once.

CREATE FUNCTION outbox._suspect_names() RETURNS text
LANGUAGE sql IMMUTABLE SET search_path = pg_catalog, pg_temp
AS $$ SELECT '(password|passwd|secret|token|(access|api|consumer|private|secret|session)_?key)(_?(hash|digest))?$' $$;
COMMENT ON FUNCTION outbox._suspect_names() IS 'a regular expression for the names that suggest secrets';

-- A topic outlasts a rename and a restore of its table, so it identifies the column.
CREATE FUNCTION outbox._suspect_columns(schema_name name) RETURNS TABLE (topic text, name text, id text, entry text)
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp SET jit = off AS $$
  SELECT topic, name, topic || ' ' || name, relname || '.' || name
  FROM outbox._published_columns(schema_name, outbox._suspect_names())
  WHERE (SELECT atttypid FROM pg_attribute WHERE attrelid = source AND attname = name) <> 'boolean'::regtype
$$;
COMMENT ON FUNCTION outbox._suspect_columns IS 'the published columns that look like secrets';

-- Version 0.5 has stored no suspects. The columns that it has described count as reported.
CREATE FUNCTION outbox._note_suspects(schema_name name, raises_alert boolean) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
DECLARE
  known constant jsonb := (SELECT suspects FROM outbox._captured_schema WHERE schema = schema_name);
  present jsonb;
BEGIN
  SELECT coalesce(jsonb_object_agg(id, coalesce(known -> id, jsonb_build_object('entry', entry, 'since', since))), '{}')
  INTO present
  FROM outbox._suspect_columns(schema_name) AS suspect
  LEFT JOIN LATERAL (
    SELECT now() AS since
    WHERE raises_alert
      AND (known IS NOT NULL
           OR NOT EXISTS (SELECT FROM outbox._originals
                          WHERE topic = suspect.topic AND suspect.name = ANY (used_column_names)))
  ) AS alert ON true;
  UPDATE outbox._captured_schema SET suspects = present
  WHERE schema = schema_name AND suspects IS DISTINCT FROM present;
END
$$;
COMMENT ON FUNCTION outbox._note_suspects IS 'stores the suspect columns of a schema, with the times of their alerts';

-- The call may be part of each deploy, where nobody reads a warning. So only the first one takes the alert's place.
CREATE FUNCTION outbox._warn_of_secrets(schema_name name) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
DECLARE
  entries constant text[] := ARRAY(SELECT entry FROM outbox._suspect_columns(schema_name) ORDER BY entry COLLATE "C");
BEGIN
  PERFORM outbox._note_suspects(schema, raises_alert => since <> now())
  FROM outbox._followed_schema
  WHERE schema = schema_name AND NOT is_copy;
  IF entries <> '{}' THEN
    RAISE WARNING USING
      MESSAGE = format('schema "%s" publishes columns whose names suggest secrets', schema_name),
      DETAIL = format('They are %s.', array_to_string(entries, ', ')),
      HINT = 'Unless that is wanted, roll back, and name these columns or their tables in exclude. '
             'Records that were sent stay in Kafka.';
  END IF;
END
$$;
COMMENT ON FUNCTION outbox._warn_of_secrets IS 'names the published columns of a schema that look like secrets';

CREATE VIEW outbox._new_suspects AS
SELECT (schema || '.' || suspect.entry) COLLATE "default" AS subject,
       suspect.since,
       format('the new column %s is published, and its name suggests a secret. Unless that is wanted, add it to '
              'exclude in outbox.capture_schema(). Records that were sent stay in Kafka', suspect.entry) AS text
FROM outbox._captured_schema,
     jsonb_each(suspects) AS stored,
     jsonb_to_record(stored.value) AS suspect (entry text, since timestamptz)
WHERE suspect.since > now() - interval '30 min'
  AND schema IN (SELECT schema FROM outbox._followed_schema WHERE NOT is_copy);
COMMENT ON VIEW outbox._new_suspects IS 'the alerts possible_secret, each of which ends after half an hour';
