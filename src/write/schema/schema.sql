-- The schemas of topics. They are kept here, so that no registry is on the way of a message.

CREATE TABLE outbox._schema (
  id         integer PRIMARY KEY,
  registry   text    NOT NULL,
  type       text    NOT NULL,
  schema     bytea   NOT NULL,
  referenced bytea[]
);
COMMENT ON TABLE outbox._schema IS 'schemas of a registry, in UTF-8: those of topics, earlier ones, and those that subscriptions have met';

CREATE TABLE outbox._topic_schema (
  topic   text        COLLATE "C" NOT NULL,
  part    text        COLLATE "C" NOT NULL,
  subject text        NOT NULL,
  id      integer     NOT NULL,
  set_at  timestamptz NOT NULL,
  type    text        COLLATE "C" NOT NULL DEFAULT '',
  message text,
  ignores_ce_type boolean,  -- Only an update sets it, for a schema without a type (upgrade/0.6.sql).
  PRIMARY KEY (topic, part, type)
);
COMMENT ON TABLE outbox._topic_schema IS 'the schema with which the keys or the values of a topic are encoded; type: the header for which it holds, empty for all others';
CREATE TRIGGER announce AFTER INSERT OR UPDATE OR DELETE OR TRUNCATE ON outbox._topic_schema FOR EACH STATEMENT EXECUTE FUNCTION outbox._announce();
CREATE TRIGGER ignore_replicated BEFORE INSERT OR UPDATE OR DELETE ON outbox._topic_schema FOR EACH ROW EXECUTE FUNCTION outbox._ignore_replicated();
CREATE TRIGGER ignore_replicated BEFORE INSERT OR UPDATE OR DELETE ON outbox._schema FOR EACH ROW EXECUTE FUNCTION outbox._ignore_replicated();
ALTER TABLE outbox._topic_schema ENABLE ALWAYS TRIGGER announce, ENABLE ALWAYS TRIGGER ignore_replicated;
CREATE TRIGGER announce AFTER DELETE OR TRUNCATE ON outbox._schema FOR EACH STATEMENT EXECUTE FUNCTION outbox._announce();
ALTER TABLE outbox._schema ENABLE ALWAYS TRIGGER announce, ENABLE ALWAYS TRIGGER ignore_replicated;
COMMENT ON TRIGGER announce ON outbox._schema IS 'tells sessions about changes';
COMMENT ON TRIGGER announce ON outbox._topic_schema IS 'tells sessions about changes';
COMMENT ON TRIGGER ignore_replicated ON outbox._topic_schema IS 'leaves out what a subscription brings from another server';
COMMENT ON TRIGGER ignore_replicated ON outbox._schema IS 'leaves out what a subscription brings from another server';

CREATE VIEW outbox.schemas AS
SELECT t.topic COLLATE "default" AS topic, t.part COLLATE "default" AS part, t.subject, t.id, s.type, outbox._text(s.schema) AS schema, t.set_at,
       nullif(t.type, '') COLLATE "default" AS type_header, t.message,
       t.ignores_ce_type IS TRUE AS ignores_ce_type
FROM outbox._topic_schema t JOIN outbox._schema s USING (id);
COMMENT ON VIEW outbox.schemas IS 'the schemas that topics use';
COMMENT ON COLUMN outbox.schemas.topic IS 'see outbox.set_schema()';
COMMENT ON COLUMN outbox.schemas.part IS 'see outbox.set_schema()';
COMMENT ON COLUMN outbox.schemas.subject IS 'see outbox.set_schema()';
COMMENT ON COLUMN outbox.schemas.schema IS 'see outbox.set_schema()';
COMMENT ON COLUMN outbox.schemas.message IS 'see outbox.set_schema()';
COMMENT ON COLUMN outbox.schemas.id IS 'its id in the registry';
COMMENT ON COLUMN outbox.schemas.type IS 'AVRO, JSON or PROTOBUF';
COMMENT ON COLUMN outbox.schemas.set_at IS 'when it was set';
COMMENT ON COLUMN outbox.schemas.type_header IS
  'the value of the header "type" or "ce_type" to which it applies; NULL for all other messages';
COMMENT ON COLUMN outbox.schemas.ignores_ce_type IS
  'true if it also applies to messages that have only the header "ce_type", as before version 0.7';

-- outbox.decode() gets no more than the id, so an id means one schema here, whatever the registry.
CREATE FUNCTION outbox._store_schema(id integer, registry text, type text, schema bytea, referenced bytea[], topic text, part text) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  INSERT INTO outbox._schema AS s VALUES ($1, $2, $3, $4, $5) ON CONFLICT ON CONSTRAINT _schema_pkey DO UPDATE
  SET registry = $2, type = $3, schema = $4, referenced = $5
  WHERE (s.schema, s.referenced) IS NOT DISTINCT FROM ($4, $5)
     OR $6 IS NOT NULL AND NOT EXISTS (SELECT FROM outbox._topic_schema t WHERE t.id = $1 AND (t.topic, t.part || t.type) <> ($6, $7));
  IF NOT FOUND THEN
    RAISE duplicate_object USING
      MESSAGE = format('this database has another schema with the id %s', $1),
      DETAIL = 'The stored schema comes from another registry, or the registry was recreated. A database works with the ids of one registry.',
      HINT = 'Call outbox.reset_schema() for the topics in outbox.schemas, '
             'DELETE FROM outbox._schema WHERE true as a superuser, and set the schemas again.';
  END IF;
END
$$;
COMMENT ON FUNCTION outbox._store_schema IS 'keeps a schema of a registry; that of a topic may replace one of its id that no other topic or type has; part is followed by the type';

CREATE FUNCTION outbox._schema_part(topic text, part text) RETURNS text
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  IF topic IS NULL THEN
    RAISE null_value_not_allowed USING
      MESSAGE = 'topic must not be null', DETAIL = 'A schema belongs to one topic.', HINT = 'Pass the name of a topic.';
  ELSIF lower(part COLLATE "C") NOT IN ('key', 'value') THEN
    RAISE invalid_parameter_value USING
      MESSAGE = format('part cannot be "%s"', part), DETAIL = 'A record has a key and a value.', HINT = 'Pass ''key'' or ''value''.';
  END IF;
  PERFORM outbox._check_topic(topic);
  RETURN coalesce(lower(part COLLATE "C"), 'value');
END
$$;
COMMENT ON FUNCTION outbox._schema_part(text, text) IS 'checks a topic and a part, and returns key or value';

CREATE FUNCTION outbox._ask_registry(topic text, part text, subject text, schema text, type text, message text, kind text, is_migration boolean)
RETURNS integer
LANGUAGE c VOLATILE AS 'MODULE_PATHNAME', 'outbox_ask_registry';
COMMENT ON FUNCTION outbox._ask_registry(text, text, text, text, text, text, text, boolean) IS
  'registers a schema, or without one takes the latest of the subject; stores it, calls outbox._use_schema() and returns its id. is_migration: NULL unless the schema is derived';

CREATE FUNCTION outbox._use_schema(topic text, part text, subject text, id integer, type text DEFAULT '', message text DEFAULT NULL) RETURNS void
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
  SELECT outbox._schema_part(topic, part);  -- A source names them for the schemas that it derives.
  SELECT outbox._before_new_key_schema($1)
  WHERE $2 = 'key'
    AND NOT EXISTS (SELECT FROM outbox._topic_schema t
                    WHERE (t.topic, t.part, t.id) = ($1, 'key', $4) AND t.message IS NOT DISTINCT FROM $6);
  INSERT INTO outbox._topic_schema VALUES ($1, $2, $3, $4, clock_timestamp(), $5, $6)
  ON CONFLICT ON CONSTRAINT _topic_schema_pkey DO UPDATE SET subject = $3, id = $4, set_at = excluded.set_at, message = $6;
$$;
COMMENT ON FUNCTION outbox._use_schema IS 'the keys or values of the topic are encoded with this stored schema from now on';

CREATE FUNCTION outbox.set_schema(topic text, schema text DEFAULT NULL, subject text DEFAULT NULL,
                                  part text DEFAULT 'value', type text DEFAULT NULL, message text DEFAULT NULL,
                                  kind text DEFAULT NULL) RETURNS integer
LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  id integer;
BEGIN
  part := outbox._schema_part(topic, part);
  IF part = 'key' AND type <> '' THEN
    RAISE invalid_parameter_value USING
      MESSAGE = 'the schema of a key cannot depend on the type', HINT = 'Leave out "type".',
      DETAIL = 'The id of the schema is part of a key, so the messages of one key would go to different partitions.';
  ELSIF upper(kind COLLATE "C") NOT IN ('AVRO', 'JSON', 'PROTOBUF') THEN
    RAISE invalid_parameter_value USING
      MESSAGE = format('kind cannot be "%s"', kind), DETAIL = 'A registry has three kinds of schemas.', HINT = 'Pass ''avro'', ''json'' or ''protobuf''.';
  END IF;
  PERFORM outbox._require_read_write('outbox.set_schema()');
  id := outbox._ask_registry(topic, part, subject, schema, type, message, upper(kind COLLATE "C"), NULL);
  IF subject LIKE ':._%:%' AND subject NOT LIKE ':.:%' THEN
    RAISE WARNING USING
      MESSAGE = format('subject "%s" is in a context with ids of its own', subject),
      DETAIL = format('This database now takes the id %s for this schema, and would decode a record of another context with that id wrongly.', id),
      HINT = 'Let all topics that this database writes or reads use the same context.';
  END IF;
  IF type <> '' AND EXISTS (SELECT FROM outbox._topic_schema t WHERE t.topic = $1 AND t.ignores_ce_type) THEN
    RAISE NOTICE USING
      MESSAGE = format('the header "ce_type" does not choose a schema of topic "%s"', topic),
      DETAIL = 'The topic keeps the choice that it had before version 0.7, in which only the header "type" counts.',
      HINT = 'To change that, reset its schema without a type and set it again, in one transaction.';
  END IF;
  PERFORM outbox._after_new_value_schema(topic) WHERE part = 'value';
  PERFORM outbox._after_schema_set(concat_ws(' ', topic, part, nullif(type, '')), id);
  RETURN id;
END
$$;
COMMENT ON FUNCTION outbox.set_schema IS
  'registers a schema, or without one takes the latest of the subject (NULL: <topic>-<part>), encodes the values or '
  'keys of the topic with it from now on, and returns its id. type: only for messages with this header "type"; '
  'message: that of a Protobuf schema; kind: avro, json or protobuf (NULL: as the text parses)';

CREATE FUNCTION outbox.reset_schema(topic text, part text DEFAULT 'value', type text DEFAULT NULL) RETURNS void
LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  was_set_aside boolean;
BEGIN
  part := outbox._schema_part(topic, part);
  PERFORM outbox._require_read_write('outbox.reset_schema()');
  was_set_aside := outbox._reset_saved_rule('schema', concat_ws(' ', topic, part, nullif(type, '')));
  DELETE FROM outbox._topic_schema t WHERE t.topic = $1 AND t.part = $2 AND t.type = coalesce($3, '');
  IF NOT FOUND AND NOT was_set_aside THEN
    RAISE undefined_object USING
      MESSAGE = format('topic "%s" has no schema for its %ss%s', $1, part, ' of type "' || nullif(type, '') || '"'),
      DETAIL = 'outbox.set_schema() has not set one.', HINT = 'See outbox.schemas. The schema of a type is reset with the argument "type".';
  END IF;
  PERFORM outbox._topic_differs(topic, 'key_schema_changed') WHERE part = 'key';
END
$$;
COMMENT ON FUNCTION outbox.reset_schema IS
  'the values or keys of the topic, or those of one type, are no longer encoded with their schema; the registry is '
  'not changed';

CREATE FUNCTION outbox._encode(topic text, part text, value bytea, headers jsonb DEFAULT '{}') RETURNS bytea
LANGUAGE c STABLE STRICT AS 'MODULE_PATHNAME', 'outbox_encode';
COMMENT ON FUNCTION outbox._encode IS
  'the key or value of a dead letter as the schema wants it that its topic and its header "type" choose; what is '
  'encoded already, or is no text, stays';

CREATE FUNCTION outbox.schema_name(payload bytea) RETURNS text
LANGUAGE c STABLE STRICT AS 'MODULE_PATHNAME', 'outbox_schema_name';
COMMENT ON FUNCTION outbox.schema_name(bytea) IS 'the full name of the Avro record or Protobuf message in a key or payload, or the title of its JSON schema; NULL if it has none';

CREATE FUNCTION outbox.decode(payload bytea) RETURNS jsonb
LANGUAGE c STABLE STRICT AS 'MODULE_PATHNAME', 'outbox_decode';
COMMENT ON FUNCTION outbox.decode(bytea) IS 'a key or payload in the framing of a Schema Registry as JSON';

CREATE FUNCTION outbox._try_decode(payload bytea) RETURNS jsonb
LANGUAGE plpgsql STABLE STRICT SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  RETURN CASE WHEN length(payload) < 5 THEN NULL
              WHEN get_byte(payload, 0) = 0 THEN outbox.decode(payload) END;
EXCEPTION WHEN data_exception OR program_limit_exceeded OR undefined_object OR feature_not_supported THEN
  RETURN NULL;
END
$$;
COMMENT ON FUNCTION outbox._try_decode(bytea) IS 'outbox.decode() for the console: NULL where that fails';
