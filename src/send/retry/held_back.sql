-- outbox.dead_letters, with the messages that each letter holds back. Those are parked, or a relay has left them at
-- their source (src/managed/relay/blocked_keys.hpp).

CREATE TABLE outbox._left_behind (
  message_id uuid   PRIMARY KEY,
  source     text   NOT NULL,
  messages   bigint NOT NULL
);
COMMENT ON TABLE outbox._left_behind IS 'how many messages a relay has left at a source behind a dead letter';
SELECT pg_extension_config_dump('outbox._left_behind', '');
CREATE TRIGGER ignore_replicated BEFORE INSERT OR UPDATE OR DELETE ON outbox._left_behind
FOR EACH ROW EXECUTE FUNCTION outbox._ignore_replicated();
ALTER TABLE outbox._left_behind ENABLE ALWAYS TRIGGER ignore_replicated;
COMMENT ON TRIGGER ignore_replicated ON outbox._left_behind IS 'leaves out what logical replication brings';

CREATE FUNCTION outbox._note_left_behind(its_source text, letters uuid[], counts bigint[]) RETURNS void
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
  DELETE FROM outbox._left_behind
  WHERE message_id IN (SELECT message_id FROM outbox._left_behind WHERE source = its_source
                       EXCEPT SELECT unnest(letters));
  INSERT INTO outbox._left_behind AS before
  SELECT letter, its_source, messages FROM unnest(letters, counts) AS counted (letter, messages)
  ON CONFLICT (message_id) DO UPDATE SET source = excluded.source, messages = excluded.messages
  WHERE before <> excluded;
$$;
COMMENT ON FUNCTION outbox._note_left_behind IS 'replaces the counts of a source';

CREATE VIEW outbox._left_behind_letter AS
SELECT source, topic, messages
FROM outbox._left_behind
JOIN outbox._dead_letter USING (message_id)
WHERE replayed = '';
COMMENT ON VIEW outbox._left_behind_letter IS 'outbox._left_behind with the topic of each letter';

-- It counts for an alert, so it stops at a number that costs little. The index of parked messages begins with the lane.
CREATE FUNCTION outbox._held_back_text(its_topic text) RETURNS text
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET jit = off
AS $$
  SELECT format(', holding back %s%s', CASE WHEN looked_at = 100000 THEN 'at least ' END,
                outbox._plural((parked + at_sources)::bigint, 'later message'))
  FROM (SELECT count(*) AS looked_at,
               count(*) FILTER (WHERE (SELECT true FROM outbox._blocking_letter AS letter
                                       WHERE letter.key = oldest.key AND letter.topic = its_topic COLLATE "C"
                                         AND letter.first_id < oldest.id AND letter.resent_at IS NULL
                                       LIMIT 1)) AS parked
        FROM (SELECT id, key FROM outbox._parked
              WHERE lane = ANY (ARRAY(SELECT lane FROM outbox._lane)) AND topic = its_topic COLLATE "C"
              LIMIT 100000) AS oldest) AS here,
       (SELECT coalesce(sum(messages), 0) AS at_sources
        FROM outbox._left_behind_letter WHERE topic = its_topic COLLATE "C") AS there
  WHERE parked + at_sources > 0
$$;
COMMENT ON FUNCTION outbox._held_back_text IS 'how many messages wait behind the dead letters of a topic, or NULL';

-- The counts are a map, which is made once. Before the first ANALYZE the planner expects one letter, and would count
-- anew for each row of a join.
CREATE VIEW outbox.dead_letters AS
SELECT d.message_id, d.topic, outbox._text(d.key) AS key, outbox._text(d.payload) AS payload,
       d.key AS key_bytes, d.payload AS payload_bytes, d.headers, d.enqueued_at,
       d.reason, d.error_code, d.attempts, d.first_failed_at, d.last_failed_at, d.resends, d.blocks AS blocks_key,
       d.corrected, d.original_topic, d.original_key AS original_key_bytes,
       d.original_payload AS original_payload_bytes,
       CASE WHEN d.blocks
            THEN coalesce(((SELECT jsonb_object_agg(first_id, messages)
                            FROM (SELECT letter.first_id, count(*) AS messages
                                  FROM outbox._blocking_letter AS letter
                                  JOIN outbox._parked AS behind USING (topic, key)
                                  WHERE behind.id > letter.first_id
                                  GROUP BY letter.first_id) AS parked) ->> d.first_id::text)::bigint, 0)
                 + coalesce(at_source.messages, 0)
            ELSE 0 END AS held_back,
       d.first_id AS log_position
FROM outbox._dead_letter d
LEFT JOIN outbox._left_behind AS at_source ON at_source.message_id = d.message_id AND d.replayed = ''
WHERE d.resent_at IS NULL AND d.discarded_at IS NULL;
COMMENT ON VIEW outbox.dead_letters IS
  'the messages that have failed for good or were withdrawn, until they are resent or discarded';
COMMENT ON COLUMN outbox.dead_letters.message_id IS 'the id of the message';
COMMENT ON COLUMN outbox.dead_letters.topic IS 'the Kafka topic';
COMMENT ON COLUMN outbox.dead_letters.key IS 'as text, or NULL if the bytes are not text';
COMMENT ON COLUMN outbox.dead_letters.payload IS 'as text, or NULL if the bytes are not text';
COMMENT ON COLUMN outbox.dead_letters.key_bytes IS 'the key as bytes';
COMMENT ON COLUMN outbox.dead_letters.payload_bytes IS 'the payload as bytes; NULL is a tombstone';
COMMENT ON COLUMN outbox.dead_letters.headers IS
  'as given, with the topic''s constant headers; outbox may add some that begin with "outbox-"';
COMMENT ON COLUMN outbox.dead_letters.enqueued_at IS
  'when it was enqueued, or when a scheduled message entered the log';
COMMENT ON COLUMN outbox.dead_letters.reason IS
  'Kafka''s error; -1000 means withdrawn, and other negative codes are librdkafka''s';
COMMENT ON COLUMN outbox.dead_letters.error_code IS
  'Kafka''s error; -1000 means withdrawn, and other negative codes are librdkafka''s';
COMMENT ON COLUMN outbox.dead_letters.attempts IS 'its failures since it was enqueued or resent';
COMMENT ON COLUMN outbox.dead_letters.first_failed_at IS 'its failures since it was enqueued or resent';
COMMENT ON COLUMN outbox.dead_letters.last_failed_at IS 'its failures since it was enqueued or resent';
COMMENT ON COLUMN outbox.dead_letters.resends IS 'how often it was resent, and whether with corrections';
COMMENT ON COLUMN outbox.dead_letters.corrected IS 'how often it was resent, and whether with corrections';
COMMENT ON COLUMN outbox.dead_letters.original_topic IS 'the message before corrections';
COMMENT ON COLUMN outbox.dead_letters.original_key_bytes IS 'the message before corrections';
COMMENT ON COLUMN outbox.dead_letters.original_payload_bytes IS 'the message before corrections';
COMMENT ON COLUMN outbox.dead_letters.blocks_key IS 'whether later messages of its key wait for it';
COMMENT ON COLUMN outbox.dead_letters.held_back IS
  'how many messages wait for it, including those that a relay has last counted at their source';
COMMENT ON COLUMN outbox.dead_letters.log_position IS
  'its place in the log when it first failed; this, and not enqueued_at, is the order of a key''s messages';
