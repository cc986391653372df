-- The argument `rewrite_topics` of outbox.capture_schema(). Without the rewrite, the differences of light migrations
-- are stored all the same, and are dormant. So they are back as soon as the table leaves outbox._unrewritten_tables.

CREATE FUNCTION outbox._end_rewriting(schema_name name) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
BEGIN
  IF (schema_name, 'original') NOT IN (SELECT its.schema, its.side FROM outbox.followed_schemas AS its) THEN
    RAISE invalid_parameter_value USING
      MESSAGE = 'rewrite_topics => false needs a followed schema',
      DETAIL = 'Only a followed schema has descriptions, through which its older records can be read.',
      HINT = 'Pass follow => true as well.';
  END IF;
  UPDATE outbox._own_schemas AS own SET rewrite_topics = false WHERE own.schema = schema_name AND own.rewrite_topics;
  RAISE WARNING USING
    MESSAGE = format('the topics of schema "%s" are not rewritten after light migrations', schema_name),
    DETAIL = 'Older records lack new columns, and keep the old names of renamed ones.',
    HINT = 'Following copies can read them. Ordinary mirrors need the rewrite.';
END
$$;
COMMENT ON FUNCTION outbox._end_rewriting IS 'the last step of a call with rewrite_topics => false';

-- The tables are described anew, since version 0.5 may have stored differences that no description explains.
CREATE FUNCTION outbox._change_rewriting(given outbox._captured_schema) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  UPDATE outbox._originals SET described_version = NULL
  WHERE followed IN (SELECT topic FROM outbox._followed_schema WHERE schema = given.schema)
    AND topic IN (SELECT topic FROM outbox._difference);
  PERFORM outbox._wake_alerts();
END
$$;
COMMENT ON FUNCTION outbox._change_rewriting IS 'rewrite_topics has got another value';
