-- The answers that a subscription has given are in the log, so the extension stores nothing more to send them again.

CREATE FUNCTION outbox._keep_answer(name text, record_key bytea, key text, payload text, headers jsonb) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp AS 'BEGIN END';
COMMENT ON FUNCTION outbox._keep_answer IS 'does nothing here, since the log has the answer';

-- An answer names its consumer, and not its subscription. So those of the consumer's other subscriptions are told apart
-- by the ids that they have consumed. A relay's log also has the answers of its sources, which are not ours. An answer
-- that is a dead letter may have been withdrawn on purpose.
--
-- It is planned for each call, so that only the segments in question are locked.
CREATE FUNCTION outbox._given_answers(its outbox._subscription, since timestamptz)
RETURNS TABLE (given_at timestamptz, key text, payload text, headers jsonb)
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
SET plan_cache_mode = force_custom_plan SET jit = off SET row_security = off
AS $$
DECLARE
  consumer constant text := outbox._consumer_of(its.name);
  others constant text[] := ARRAY(SELECT name FROM outbox._subscriptions_of(consumer) WHERE name <> its.name);
  first_segment constant integer := outbox._first_segment_since(since);
BEGIN
  RETURN QUERY
  SELECT answer.enqueued_at, answer.key,
         CASE WHEN answer.state NOT IN ('pending', 'parked', 'published') THEN NULL
              WHEN answer.removed_digest = outbox._payload_digest('') THEN ''
              ELSE answer.payload END,
         (SELECT jsonb_object_agg(name, answer.headers -> name)
          FROM unnest('{consumer, ack_status, error_code, traceparent}'::text[]) AS name
          WHERE answer.headers ? name)
  FROM outbox._located_message AS answer,
       LATERAL (SELECT substr(key_bytes, CASE answer.headers ->> 'ack_status' WHEN 'failed' THEN 8 ELSE 1 END))
         AS answered (id)
  WHERE answer.segment >= first_segment AND answer.topic = its.ack_topic AND answer.enqueued_at >= since
    AND answer.headers ->> 'consumer' IN (consumer, its.name) AND answer.key IS NOT NULL
    AND answer.headers ? 'ack_status' AND NOT answer.headers ? 'outbox-source'
    AND (SELECT bool_or(subscription = its.name) FROM outbox._consumed_id AS consumed
         WHERE subscription = ANY (others || its.name) AND consumed.id = answered.id AND others <> '{}') IS NOT FALSE;
END
$$;
COMMENT ON FUNCTION outbox._given_answers IS
  'the answers of a subscription since a time; payload is NULL if it is lost';

CREATE FUNCTION outbox._limits_of_answers(OUT since timestamptz, OUT why_not_earlier text, OUT why_no_result text)
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
  SELECT outbox._log_is_complete_since(), 'Older messages have left the log after outbox.retention.',
         'They are dead letters, or their results are not in the log as text, as after keep_payload => false.'
$$;
COMMENT ON FUNCTION outbox._limits_of_answers IS 'since when all answers are kept, and why others are not';
