-- The topics that a source may read. It reads with the relay's login, so without this list an update of the script
-- would let it read all topics of its neighbours.

CREATE TABLE outbox._allowed_reading (
  source  text NOT NULL,
  pattern text COLLATE "C" NOT NULL,
  PRIMARY KEY (source, pattern)
);
COMMENT ON TABLE outbox._allowed_reading IS 'what outbox.allow_reading() has set';
SELECT pg_extension_config_dump('outbox._allowed_reading', '');
CREATE TRIGGER announce AFTER INSERT OR UPDATE OR DELETE ON outbox._allowed_reading
FOR EACH STATEMENT EXECUTE FUNCTION outbox._announce();
CREATE TRIGGER ignore_replicated BEFORE INSERT OR UPDATE OR DELETE ON outbox._allowed_reading
FOR EACH ROW EXECUTE FUNCTION outbox._ignore_replicated();
ALTER TABLE outbox._allowed_reading ENABLE ALWAYS TRIGGER announce, ENABLE ALWAYS TRIGGER ignore_replicated;
COMMENT ON TRIGGER announce ON outbox._allowed_reading IS 'tells maintenance and the consumer process about changes';
COMMENT ON TRIGGER ignore_replicated ON outbox._allowed_reading IS
  'leaves out what a subscription brings from another server';

CREATE FUNCTION outbox.allow_reading(source text, topics text[]) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  PERFORM outbox._require_read_write('outbox.allow_reading()');
  PERFORM FROM outbox._source WHERE name = allow_reading.source FOR UPDATE;
  IF NOT FOUND THEN
    RAISE undefined_object USING
      MESSAGE = format('source "%s" does not exist', source), DETAIL = 'outbox.add_source() has not added it.',
      HINT = 'See outbox.sources.';
  ELSIF topics IS NULL THEN
    RAISE null_value_not_allowed USING
      MESSAGE = 'topics must not be null', DETAIL = 'They replace the topics that the source may read.',
      HINT = 'With ''{}'' it may read none.';
  END IF;
  PERFORM outbox._check_pattern(pattern) FROM unnest(topics) AS pattern;
  DELETE FROM outbox._allowed_reading AS allowed WHERE allowed.source = $1;
  INSERT INTO outbox._allowed_reading SELECT DISTINCT $1, unnest(topics);
END
$$;
COMMENT ON FUNCTION outbox.allow_reading IS
  'names all topics that the subscriptions of a source may read; a name that ends in * stands for a prefix';

CREATE FUNCTION outbox._name_at_source(source text, name bytea) RETURNS text
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp
AS $$ SELECT source || '/' || left(coalesce(outbox._text(name), encode(name, 'hex')), 255) $$;
COMMENT ON FUNCTION outbox._name_at_source IS 'the name under which the relay shows a subscription of a source';

-- The name of the group depends on nothing of this relay, so that the next one has the same.
CREATE FUNCTION outbox._reading_for(source text, its_name bytea, its_topic bytea, OUT name text, OUT topic text,
                                    OUT server text, OUT consumer_group text)
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  wanted constant text COLLATE "C" := outbox._text(its_topic);
BEGIN
  name := outbox._name_at_source(source, its_name);
  IF wanted ~ '^[a-zA-Z0-9._-]{1,249}$' AND EXISTS (
       SELECT FROM outbox._allowed_reading AS allowed
       WHERE allowed.source = $1 AND (pattern = wanted OR pattern LIKE '%*' AND wanted ^@ left(pattern, -1))) THEN
    topic := wanted;
    server := coalesce(nullif(outbox._server_of(wanted), ''), outbox._default_server());
    consumer_group := format('outbox.%s.%s', left(regexp_replace(name COLLATE "C", '[^A-Za-z0-9._-]', '_', 'g'), 200),
                             left(encode(sha256(sha256(convert_to(source, 'UTF8')) || its_name), 'hex'), 12));
  END IF;
END
$$;
COMMENT ON FUNCTION outbox._reading_for IS
  'how a subscription that a source has listed is read; topic is NULL if the source may not read it';
