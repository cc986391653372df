-- Reports what happens to the topics of captured tables outside of a migration (../events.sql).

-- The relay passes the difference of a source's table on to the source (src/managed/relay/captures.sql).
CREATE FUNCTION outbox._topic_differs(topic text, cause text) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
DECLARE
  fed record;
BEGIN
  FOR fed IN
    SELECT * FROM outbox._topic_tables AS its WHERE its.topic = _topic_differs.topic COLLATE "C" AND its.has_key
  LOOP
    IF fed.source IS NULL THEN
      PERFORM outbox._note_difference(topic, fed.name, cause);
    ELSE
      PERFORM outbox._differs(fed.source, cause);
    END IF;
  END LOOP;
END
$$;
COMMENT ON FUNCTION outbox._topic_differs IS 'stores a difference for the tables that feed a topic and have a key';

-- A backup of the files is older than the topics. A dump or pg_upgrade mostly moves a database that has stopped, and
-- then nothing differs.
CREATE FUNCTION outbox._after_restore(is_of_files boolean) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  IF is_of_files THEN
    PERFORM outbox._differs(source, 'restored') FROM outbox._captures WHERE key <> '{}';
  ELSIF EXISTS (SELECT FROM outbox._captures WHERE key <> '{}') THEN
    RAISE WARNING USING
      MESSAGE = 'the topics of captured tables have any changes that the original made after it was copied',
      HINT = 'Unless it had stopped before, call outbox.repair() with deletes => true '
             'for each table in outbox.captures.';
  END IF;
  PERFORM outbox._rebind_followed_tables(), outbox._convert_kept_keys();
END
$$;
COMMENT ON FUNCTION outbox._after_restore IS 'what outbox.adopt() means for captured and followed tables';

CREATE FUNCTION outbox._note_trouble() RETURNS trigger
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  unknown_topic constant jsonb := '3';  -- Kafka's error code
BEGIN
  IF TG_TABLE_NAME = '_overtaken' OR (outbox._rule(NEW.topic)).order_on_failure = 'lax' THEN
    PERFORM outbox._note_difference(topic, name, 'overtaken')
    FROM outbox._topic_tables
    WHERE topic = NEW.topic AND has_key;
  END IF;
  -- The counters begin with the server, so an earlier loss is not known.
  IF TG_TABLE_NAME = '_held_topic' AND to_jsonb(NEW) -> 'error_code' = unknown_topic THEN
    PERFORM outbox._note_difference(capture.topic, capture.name, 'topic_deleted')
    FROM outbox._captures AS capture
    JOIN outbox._topic_counters() AS counted ON counted.topic = capture.topic
    WHERE capture.topic = NEW.topic AND capture.key <> '{}' AND counted.published > 0;
  END IF;
  RETURN NULL;
END
$$;
COMMENT ON FUNCTION outbox._note_trouble() IS
  'stores a difference when messages of a captured table may be published out of order, or their topic is lost';
CREATE TRIGGER note_trouble AFTER INSERT ON outbox._held_topic FOR EACH ROW EXECUTE FUNCTION outbox._note_trouble();
CREATE TRIGGER note_trouble AFTER INSERT OR UPDATE ON outbox._overtaken
FOR EACH ROW EXECUTE FUNCTION outbox._note_trouble();
ALTER TABLE outbox._held_topic ENABLE ALWAYS TRIGGER note_trouble;
ALTER TABLE outbox._overtaken ENABLE ALWAYS TRIGGER note_trouble;
COMMENT ON TRIGGER note_trouble ON outbox._held_topic IS
  'the topic may have been deleted; with order_on_failure = lax, later messages pass the parked ones';
COMMENT ON TRIGGER note_trouble ON outbox._overtaken IS 'a message that was overtaken may overwrite a newer row';
