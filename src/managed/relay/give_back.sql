-- Which parked messages a relay may give back to their source (give_back.cpp).

-- The worker sends no message again while a letter of its key blocks. So one that was parked together with the letter,
-- or later, is not with librdkafka, and the lock on the letter keeps it so. The worker writes both, one transaction
-- after the other, so their xmin tells the order. During a pause they stay, so that a withdrawal reaches them.
-- So does a message before a further letter of its key, since that letter could be resent before it has come again.
CREATE FUNCTION outbox._lock_returnable(message_ids uuid[]) RETURNS TABLE (place bigint, id bigint)
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp SET jit = off
SET enable_hashjoin = on  -- A nested loop would compare each message with each letter.
AS $$
  WITH given AS MATERIALIZED (
    SELECT wanted.place, parked.*
    FROM unnest(message_ids) WITH ORDINALITY AS wanted (message_id, place),
         LATERAL (SELECT id, topic, key, age(xmin) AS parked_ago FROM outbox._parked
                  WHERE id = (SELECT id FROM outbox._released WHERE message_id = wanted.message_id)
                  OFFSET 0) AS parked),
  letter AS MATERIALIZED (
    SELECT waiting.*, earliest.written_ago,
           (SELECT max(first_id + 0) FROM outbox._dead_letter
            WHERE key = waiting.key AND topic = waiting.topic AND blocks) AS last_id
    FROM (SELECT DISTINCT topic, key FROM given) AS waiting,
         LATERAL (SELECT age(xmin) AS written_ago FROM outbox._dead_letter
                  WHERE key = waiting.key AND topic = waiting.topic AND blocks AND attempts > 0 AND resent_at IS NULL
                  ORDER BY first_id + 0
                  LIMIT 1
                  FOR SHARE SKIP LOCKED) AS earliest
    WHERE NOT outbox._is_topic_paused(waiting.topic))
  SELECT place, id FROM given JOIN letter USING (topic, key) WHERE id > last_id AND parked_ago <= written_ago
$$;
COMMENT ON FUNCTION outbox._lock_returnable IS
  'those of these fetched messages that are parked behind a dead letter and may lapse, with their place in the array';
