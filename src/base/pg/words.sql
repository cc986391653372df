-- Words for messages, and the check of a name. The script of a source has them, too.

CREATE FUNCTION outbox._plural(n bigint, word text) RETURNS text
LANGUAGE sql IMMUTABLE SET search_path = pg_catalog, pg_temp
AS $$ SELECT $1 || ' ' || $2 || CASE WHEN $1 = 1 THEN '' ELSE 's' END $$;
COMMENT ON FUNCTION outbox._plural(bigint, text) IS 'a number with a word, in the plural but for one';

CREATE FUNCTION outbox._check_name(what text, name text) RETURNS void
LANGUAGE plpgsql IMMUTABLE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  IF coalesce(octet_length(name), 0) NOT BETWEEN 1 AND 255 THEN
    RAISE USING
      ERRCODE = CASE WHEN name IS NULL THEN 'null_value_not_allowed' ELSE 'invalid_parameter_value' END,
      MESSAGE = format('%s must not be %s', what,
                       CASE WHEN name IS NULL THEN 'null' WHEN name = '' THEN 'empty' ELSE 'so long' END),
      DETAIL = 'A name has 1 to 255 bytes.', HINT = 'For example, use the name of the service.';
  END IF;
  -- Kafka allows such a name, and somebody may be using one, so this is no error.
  IF name <> btrim(name, E' \t\r\n') THEN
    RAISE WARNING USING MESSAGE = format('%s "%s" has spaces around it', what, name),
      DETAIL = format('It is not the same name as "%s".', btrim(name, E' \t\r\n')),
      HINT = 'Leave them out, unless they are meant.';
  END IF;
END
$$;
COMMENT ON FUNCTION outbox._check_name(text, text) IS
  'an error unless this can be the name of a subscription, a group or a consumer';
