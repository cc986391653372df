-- outbox.set_record_format(): the partitioner of a topic, the header of the message id, and constant headers. A message
-- gets them when it enters the log (write/enqueue/record_format.hpp).

-- This table stands apart from outbox._topic, where a row for a name would hide the whole rule of its prefix.
CREATE TABLE outbox._record_format (
  pattern     text COLLATE "C" PRIMARY KEY,
  partitioner text COLLATE "C",
  id_header   text COLLATE "C",
  headers     jsonb
);
COMMENT ON TABLE outbox._record_format IS
  'what the records of topics look like, by name or by prefix with a "*" at its end; NULL: inherited from a prefix';

CREATE TRIGGER announce AFTER INSERT OR UPDATE OR DELETE OR TRUNCATE ON outbox._record_format
FOR EACH STATEMENT EXECUTE FUNCTION outbox._announce();
CREATE TRIGGER ignore_replicated BEFORE INSERT OR UPDATE OR DELETE ON outbox._record_format
FOR EACH ROW EXECUTE FUNCTION outbox._ignore_replicated();
ALTER TABLE outbox._record_format ENABLE ALWAYS TRIGGER announce, ENABLE ALWAYS TRIGGER ignore_replicated;
COMMENT ON TRIGGER announce ON outbox._record_format IS 'tells sessions and the worker about changes';
COMMENT ON TRIGGER ignore_replicated ON outbox._record_format IS
  'leaves out what a subscription brings from another server';

CREATE VIEW outbox._record_formats AS
SELECT replace(replace(pattern, '_', E'\\_'), '*', '%') AS topics,
       2 * length(rtrim(pattern, '*')) + (pattern NOT LIKE '%*')::integer AS rank,
       partitioner, id_header, headers
FROM outbox._record_format;
COMMENT ON VIEW outbox._record_formats IS 'topics is a pattern for LIKE, and for each value the highest rank counts';

CREATE FUNCTION outbox._format_of(topic text) RETURNS outbox._record_format
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
  WITH matching AS (SELECT * FROM outbox._record_formats WHERE topic LIKE topics)
  SELECT topic,
         coalesce((SELECT partitioner FROM matching WHERE partitioner IS NOT NULL ORDER BY rank DESC LIMIT 1),
                  'murmur2_random'),
         coalesce((SELECT id_header FROM matching WHERE id_header IS NOT NULL ORDER BY rank DESC LIMIT 1), 'id'),
         (SELECT headers FROM matching WHERE headers IS NOT NULL ORDER BY rank DESC LIMIT 1)
$$;
COMMENT ON FUNCTION outbox._format_of IS 'the values that a name or prefix has or inherits';

-- The log has a topic's constant headers among a message's own, which would win over the format of another topic.
CREATE FUNCTION outbox._replaced_constants(source text, target text) RETURNS jsonb
LANGUAGE sql STABLE STRICT SET search_path = pg_catalog, pg_temp
AS $$
  SELECT jsonb_object_agg(key, value)
  FROM jsonb_each((outbox._format_of(source)).headers), outbox._format_of(target) AS new
  WHERE source <> target AND (new.headers -> key <> value OR new.id_header = key)
$$;
COMMENT ON FUNCTION outbox._replaced_constants IS 'the constant headers of a topic that another one sets differently';

CREATE FUNCTION outbox._without_constants(headers jsonb, constants jsonb) RETURNS jsonb
LANGUAGE sql IMMUTABLE SET search_path = pg_catalog, pg_temp
AS $$ SELECT headers - ARRAY(SELECT key FROM jsonb_each(constants) WHERE headers -> key = value) $$;
COMMENT ON FUNCTION outbox._without_constants IS 'headers without those that have these names and values';

CREATE FUNCTION outbox._size_of_headers(headers jsonb) RETURNS bigint
LANGUAGE c STABLE STRICT AS 'MODULE_PATHNAME', 'outbox_size_of_headers';
COMMENT ON FUNCTION outbox._size_of_headers IS 'the bytes that headers count for; the errors of outbox.enqueue()';

CREATE FUNCTION outbox._check_format(given outbox._record_format) RETURNS void
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  unchanged constant text := format('The record format of "%s" is not changed.', given.pattern);
BEGIN
  IF given.partitioner NOT IN ('murmur2_random', 'consistent_random', 'fnv1a_random') THEN
    PERFORM outbox._refuse_setting(format('partitioner cannot be "%s"', left(given.partitioner, 100)), unchanged,
      'partitioner is murmur2_random (Java), consistent_random (librdkafka) or fnv1a_random (Sarama).');
  ELSIF octet_length(given.id_header) > 255 OR given.id_header !~ '^[!-~]+$'
        OR starts_with(given.id_header, 'outbox-') AND given.id_header <> 'outbox-id' THEN
    PERFORM outbox._refuse_setting(format('id_header cannot be "%s"', left(given.id_header, 255)), unchanged,
      'id_header has 1 to 255 ASCII characters, and no blank. Of the names that start with "outbox-" only "outbox-id" '
      'is allowed.');
  ELSIF outbox._size_of_headers(given.headers) > 4096 THEN
    RAISE program_limit_exceeded USING
      MESSAGE = 'the constant headers are too large',
      DETAIL = 'Names and values together may have 4096 bytes.',
      HINT = 'Put large data into the payload.';
  ELSIF given.headers ?| '{outbox-partition, outbox-timestamp}' THEN
    PERFORM outbox._refuse_setting('outbox-partition and outbox-timestamp cannot be constant headers', unchanged,
      'Pass them to outbox.enqueue() with each message.');
  ELSIF given.headers ? 'op' OR given.id_header = 'op' THEN
    PERFORM outbox._refuse_setting('a record format cannot set the header "op"', unchanged,
      'It marks the changes of captured tables. Choose another name, or pass it to outbox.enqueue().');
  END IF;
END
$$;
COMMENT ON FUNCTION outbox._check_format IS 'an error if a value of the format is out of range';

-- Compaction works within a partition. A key that moves would keep an old state of its row in the topic for ever.
CREATE FUNCTION outbox._refuse_moved_tables(partitioners_before jsonb) RETURNS void
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  moved record;
BEGIN
  SELECT key AS topic, partitioners_before ->> key AS partitioner INTO moved
  FROM jsonb_each_text(outbox._partitioners_of_tables())
  WHERE value <> partitioners_before ->> key
  LIMIT 1;
  IF FOUND THEN
    RAISE feature_not_supported USING
      MESSAGE = format('cannot change the partitioner of topic "%s"', moved.topic),
      DETAIL = 'A table is captured to it, and the old partitions would keep old states of its rows.',
      HINT = format('Capture the table to a new topic instead. To exempt this one from a prefix, first call '
                    'outbox.set_record_format(%L, partitioner => %L).', moved.topic, moved.partitioner);
  END IF;
END
$$;
COMMENT ON FUNCTION outbox._refuse_moved_tables IS 'an error if the topic of a captured table has another partitioner';

CREATE FUNCTION outbox._warn_of_format(before outbox._record_format, after outbox._record_format) RETURNS void
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  IF after.partitioner <> before.partitioner THEN
    RAISE WARNING USING
      MESSAGE = format('keys of "%s" will move to other partitions', after.pattern),
      DETAIL = format('New messages are placed by %s instead of %s. Those that are enqueued already are not moved.',
                      after.partitioner, before.partitioner),
      HINT = 'If outbox has sent to these topics before, keep the order of keys by stopping the writers until '
             'outbox.drain() has returned and the consumers have caught up.';
  END IF;
  IF after.id_header <> before.id_header AND before.id_header <> 'outbox-id'
     OR after.id_header = 'id' AND before.id_header <> 'id' THEN
    RAISE WARNING USING
      MESSAGE = format('consumers of "%s" will no longer find the header "%s"', after.pattern, before.id_header),
      DETAIL = format('New records have the message id in "%s".', after.id_header),
      HINT = format('Let all consumers that use the id read "%s".', after.id_header);
  END IF;
END
$$;
COMMENT ON FUNCTION outbox._warn_of_format IS 'warnings for the changes of a format that consumers notice';

-- The first lock makes changes take turns, since each is checked against what all other patterns have. The second one
-- does the same with outbox.capture(), whose first records would otherwise get another partitioner than the later ones.
CREATE FUNCTION outbox._change_format(given outbox._record_format, removes boolean) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  before outbox._record_format;
  after outbox._record_format;
  partitioners_before jsonb;
BEGIN
  LOCK TABLE outbox._record_format IN SHARE ROW EXCLUSIVE MODE;
  PERFORM outbox._lock_captures() WHERE given.partitioner IS NOT NULL;
  before := outbox._format_of(given.pattern);
  partitioners_before := outbox._partitioners_of_tables();
  IF removes THEN
    DELETE FROM outbox._record_format WHERE pattern = given.pattern;
  ELSE
    INSERT INTO outbox._record_format AS stored VALUES (given.*)
    ON CONFLICT (pattern) DO UPDATE
    SET partitioner = coalesce(given.partitioner, stored.partitioner),
        id_header = coalesce(given.id_header, stored.id_header),
        headers = coalesce(given.headers, stored.headers);
  END IF;
  after := outbox._format_of(given.pattern);
  IF after.headers ? after.id_header AND NOT removes THEN
    PERFORM outbox._refuse_setting(
      format('header "%s" cannot both be constant and have the message id', after.id_header),
      format('The record format of "%s" is not changed.', given.pattern),
      'Leave it out of headers, or choose another id_header.');
  END IF;
  PERFORM outbox._refuse_moved_tables(partitioners_before), outbox._warn_of_format(before, after);
END
$$;
COMMENT ON FUNCTION outbox._change_format IS 'stores the values of a checked format that are not NULL, or removes it';

CREATE FUNCTION outbox.set_record_format(name_or_prefix text, partitioner text DEFAULT NULL,
                                         id_header text DEFAULT NULL, headers jsonb DEFAULT NULL) RETURNS void
LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  given constant outbox._record_format :=
    ROW(name_or_prefix, lower(partitioner COLLATE "C"), id_header, nullif(headers, 'null'));
BEGIN
  PERFORM outbox._check_pattern(name_or_prefix), outbox._require_read_write('outbox.set_record_format()');
  PERFORM outbox._check_format(given), outbox._change_format(given, removes => false);
  PERFORM outbox._after_rule_set('record format', name_or_prefix, to_jsonb(given));
END
$$;
COMMENT ON FUNCTION outbox.set_record_format(text, text, text, jsonb) IS
  'sets what the new records of a topic, or of all topics with a prefix that ends in "*", look like; an argument that '
  'is NULL leaves what was set before, and a value that is not set is inherited from the longest prefix that has it';

CREATE FUNCTION outbox.reset_record_format(name_or_prefix text) RETURNS void
LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  stored outbox._record_format;
  was_set_aside boolean;
BEGIN
  PERFORM outbox._check_pattern(name_or_prefix), outbox._require_read_write('outbox.reset_record_format()');
  was_set_aside := outbox._reset_saved_rule('record format', name_or_prefix);
  SELECT * INTO stored FROM outbox._record_format WHERE pattern = name_or_prefix;
  IF FOUND THEN
    PERFORM outbox._change_format(stored, removes => true);
  ELSIF NOT was_set_aside THEN
    RAISE undefined_object USING
      MESSAGE = format('there is no record format for "%s"', name_or_prefix),
      DETAIL = 'outbox.set_record_format() was not called for just this name or prefix.',
      HINT = 'The topic may inherit its format from a prefix in outbox.topics.';
  END IF;
END
$$;
COMMENT ON FUNCTION outbox.reset_record_format(text) IS
  'removes what outbox.set_record_format() has set for this name or prefix';
