CREATE FUNCTION outbox._replay_time() RETURNS timestamptz
LANGUAGE c VOLATILE AS 'MODULE_PATHNAME', 'outbox_replay_time';
COMMENT ON FUNCTION outbox._replay_time() IS 'the present time, and another one for each call';

CREATE FUNCTION outbox._refuse_removed(message_id uuid, enqueued_at timestamptz) RETURNS bytea
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  RAISE object_not_in_prerequisite_state USING
    MESSAGE = format('the payload of message %s was removed from the log, so it cannot be replayed', message_id),
    DETAIL = format('It was enqueued at %s, and its topic had keep_payload => false. Nothing was replayed.', enqueued_at),
    HINT = 'Let the consumer read the topic again, or choose a period in which no row of outbox.messages has payload_removed.';
END
$$;
COMMENT ON FUNCTION outbox._refuse_removed IS 'the error of outbox.replay() for a message without its payload, which would go out as a tombstone';

-- It is planned for each call, so that only the segments in question are locked.
CREATE FUNCTION outbox.replay(topic text, since timestamptz, until timestamptz, target_topic text DEFAULT NULL) RETURNS bigint
LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
SET plan_cache_mode = force_custom_plan SET jit = off SET row_security = off
AS $$
DECLARE
  header jsonb := jsonb_build_object('outbox-replayed', to_char(outbox._replay_time() AT TIME ZONE 'UTC', 'YYYY-MM-DD"T"HH24:MI:SS.US"Z"'));
  first_segment integer;
  replayed bigint;
BEGIN
  IF topic IS NULL THEN
    RAISE null_value_not_allowed USING
      MESSAGE = 'topic must not be null', DETAIL = 'The messages of one topic are published again.', HINT = 'Pass the name of a topic.';
  END IF;
  PERFORM outbox._require_read_write('outbox.replay()'), outbox._check_topic(topic), outbox._check_topic(target_topic);
  since := coalesce(since, '-infinity');
  -- A segment whose last writer had ended before `since` has nothing younger. When a segment was opened says nothing: copies,
  -- resent and adopted messages have their old time.
  SELECT min(s.segment) INTO first_segment FROM outbox._log s WHERE s.quiet_at IS NULL OR s.quiet_at + interval '1 minute' >= since;
  replayed := (
    SELECT count(outbox._append(coalesce(target_topic, $1), m.key_bytes,
                                CASE WHEN m.removed_digest IS NULL THEN m.payload_bytes ELSE outbox._refuse_removed(m.message_id, m.enqueued_at) END,
                                coalesce(m.headers, '{}') - 'outbox-source' || header,
                                m.message_id, m.enqueued_at, may_be_refused => true))
    FROM (SELECT l.key_bytes, l.payload_bytes, l.headers, l.message_id, l.enqueued_at, l.removed_digest
          FROM outbox._located_message l
          WHERE l.segment >= first_segment AND l.topic = $1 AND l.enqueued_at >= since AND l.enqueued_at < coalesce(until, 'infinity')
            AND l.state = 'published' AND (l.headers ? 'outbox-replayed') IS NOT TRUE
          ORDER BY l.id) m);
  PERFORM outbox._topic_differs(coalesce(target_topic, $1), 'replayed') WHERE replayed > 0;
  RETURN replayed;
END
$$;
COMMENT ON FUNCTION outbox.replay(text, timestamptz, timestamptz, text) IS
  'publishes again what was published of a topic, enqueued from since until before until (NULL: no bound), as far as the log still has it: in order, with its message_id and the header outbox-replayed, to target_topic if given. Returns how many messages';
