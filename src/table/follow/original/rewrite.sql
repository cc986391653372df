-- The argument `rewrite_topics` of outbox.capture_schema(). Without the rewrite, the differences of light migrations
-- are stored all the same, and are dormant. So they are back as soon as the table leaves outbox._unrewritten_tables.

-- The first argument needs yet another type (src/table/capture/define/schema.sql). The first UPDATE lets the result
-- show the problems that are left, and the second one is for a schema's first call.
CREATE FUNCTION outbox.capture_schema(schema name, exclude text[] DEFAULT NULL, topic_prefix text DEFAULT NULL,
                                      format text DEFAULT NULL, keyless boolean DEFAULT NULL,
                                      follow boolean DEFAULT NULL, exclude_future text[] DEFAULT NULL,
                                      take_over text DEFAULT NULL, rewrite_topics boolean DEFAULT NULL,
                                      include text[] DEFAULT NULL)
RETURNS TABLE (source regclass, topic text, outcome text, detail text)
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
#variable_conflict use_variable
DECLARE
  schema_name constant name := (SELECT nspname FROM pg_namespace WHERE oid = schema::text::regnamespace);
BEGIN
  IF has_table_privilege('outbox._own_schemas'::regclass, 'UPDATE') THEN
    UPDATE outbox._own_schemas AS own SET rewrite_topics = rewrite_topics
    WHERE own.schema = schema_name AND own.rewrite_topics <> rewrite_topics;
  END IF;
  RETURN QUERY
  SELECT * FROM outbox._capture_schema(schema::text COLLATE "default", exclude, topic_prefix, format, keyless, follow,
                                       exclude_future, take_over, include);
  IF rewrite_topics IS NOT FALSE THEN
    RETURN;
  ELSIF (schema_name, 'original') NOT IN (SELECT its.schema, its.side FROM outbox.followed_schemas AS its) THEN
    RAISE invalid_parameter_value USING
      MESSAGE = 'rewrite_topics => false needs a followed schema',
      DETAIL = 'Only a followed schema has descriptions, through which its older records can be read.',
      HINT = 'Pass follow => true as well.';
  END IF;
  UPDATE outbox._own_schemas AS own SET rewrite_topics = false WHERE own.schema = schema_name AND own.rewrite_topics;
  RAISE WARNING USING
    MESSAGE = format('the topics of schema "%s" are not rewritten after light migrations', schema_name),
    DETAIL = 'Older records lack new columns, and keep the old names of renamed ones.',
    HINT = 'Following copies read them from version 0.6 on. Ordinary mirrors need the rewrite.';
END
$$;
COMMENT ON FUNCTION outbox.capture_schema(name, text[], text, text, boolean, boolean, text[], text, boolean, text[]) IS
  'the same; include lists the only tables to take; without rewrite_topics, no row is sent again after a light migration';

-- The tables are described anew, since version 0.5 may have stored differences that no description explains.
CREATE FUNCTION outbox._change_rewriting(given outbox._captured_schema) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  IF NOT given.rewrite_topics AND EXISTS (TABLE outbox._old_relay) THEN
    RAISE object_not_in_prerequisite_state USING
      MESSAGE = 'rewrite_topics => false needs a relay of version 0.6 or later',
      DETAIL = 'The comparisons of an older relay would send all rows again.',
      HINT = 'Update outbox on the relay first.';
  END IF;
  UPDATE outbox._originals SET described_version = NULL
  WHERE followed IN (SELECT topic FROM outbox._followed_schema WHERE schema = given.schema)
    AND topic IN (SELECT topic FROM outbox._difference);
  PERFORM outbox._wake_alerts();
END
$$;
COMMENT ON FUNCTION outbox._change_rewriting IS 'rewrite_topics has got another value';
