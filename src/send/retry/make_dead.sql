-- The worker makes dead letters with these functions (dead_letters.cpp). Each call is for messages of one segment, and names only that
-- segment's table: a session that waits to drop another segment would hold up whoever touches outbox._message.

-- The query `failed` gives the columns of a message, and reason, error_code, blocks, attempts and first_failed_at. A message that was
-- sent again and failed again is the same dead letter; what an operator has corrected stands in its row already.
--
-- Payloads may be large, so the columns of the copy for a dead_letter_topic are NULL unless `copies` is true. A copy is a message of
-- its own, so it loses the headers of a replay and a source, and a given partition and time. The last column is not
-- NULL where the dead letter is such a copy itself.
CREATE FUNCTION outbox._dead_letter_insert(failed text, copies boolean) RETURNS text
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp
AS $$
  SELECT format($insert$
    INSERT INTO outbox._dead_letter AS d (message_id, replayed, id, lane, topic, key, payload, headers, enqueued_at,
                                          reason, error_code, first_id, blocks, attempts, first_failed_at, last_failed_at)
    SELECT f.message_id, coalesce(f.headers ->> 'outbox-replayed', ''), f.id, $1, f.topic, f.key, f.payload, f.headers, f.enqueued_at,
           f.reason, f.error_code, f.id, f.blocks AND f.key IS NOT NULL, f.attempts, f.first_failed_at, clock_timestamp()
    FROM (%1$s) f
    ON CONFLICT (message_id, replayed) DO UPDATE
    SET id = excluded.id, lane = excluded.lane, reason = excluded.reason, error_code = excluded.error_code, blocks = excluded.blocks,
        attempts = excluded.attempts, first_failed_at = excluded.first_failed_at, last_failed_at = excluded.last_failed_at,
        resent_at = NULL
    RETURNING d.topic, d.message_id, d.reason, CASE WHEN %2$L THEN d.key END, CASE WHEN %2$L THEN d.payload END,
              CASE WHEN %2$L THEN coalesce(d.headers, '{}') - 'outbox-replayed' - 'outbox-source'
                                  - 'outbox-partition' - 'outbox-timestamp' || jsonb_build_object(
                'outbox-dead-letter-id', d.message_id::text, 'outbox-dead-letter-topic', d.topic,
                'outbox-dead-letter-reason', d.reason, 'outbox-dead-letter-error-code', d.error_code::text,
                'outbox-dead-letter-attempts', d.attempts::text) END,
              CASE WHEN %2$L THEN d.headers ->> 'outbox-dead-letter-id' END
  $insert$, failed, copies)
$$;
COMMENT ON FUNCTION outbox._dead_letter_insert(text, boolean) IS 'the statement that stores the rows of a query as dead letters of lane $1';

-- OFFSET 0 makes the planner look each message up. With the statistics of a young segment it would read all of the lane.
CREATE FUNCTION outbox._make_dead_of_refused(lane integer, segment integer, ids bigint[], xids xid8[], reasons text[],
                                             error_codes integer[], blocks boolean[], copies boolean)
RETURNS TABLE (topic text, message_id uuid, reason text, copy_key bytea, copy_payload bytea, copy_headers jsonb, copy_of text)
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  RETURN QUERY EXECUTE outbox._dead_letter_insert(format($failed$
    SELECT m.*, u.reason, u.error_code, u.blocks, 1 AS attempts, clock_timestamp() AS first_failed_at
    FROM unnest($2, $3, $4, $5, $6) u (id, xid, reason, error_code, blocks),
         LATERAL (SELECT * FROM outbox._message_%s w WHERE w.lane = $1 AND w.xid = u.xid AND w.id = u.id OFFSET 0) m
  $failed$, segment), copies)
  USING lane, ids, xids, reasons, error_codes, blocks;
END
$$;
COMMENT ON FUNCTION outbox._make_dead_of_refused(integer, integer, bigint[], xid8[], text[], integer[], boolean[], boolean) IS
  'stores messages of one segment that Kafka has refused for good as dead letters, and returns these';

-- `source` joins a parked row p with its message m. It comes from join_with_messages() in stored_in.hpp, which has locked the segment's table, and
-- by which a retry reads the same messages. `tried` is the number of attempts that outbox._held_topic has not counted.
CREATE FUNCTION outbox._make_dead_of_parked(lane integer, source text, ids bigint[], reasons text[], error_codes integer[],
                                            blocks boolean[], tried integer, copies boolean)
RETURNS TABLE (topic text, message_id uuid, reason text, copy_key bytea, copy_payload bytea, copy_headers jsonb, copy_of text)
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  RETURN QUERY EXECUTE outbox._dead_letter_insert(format($failed$
    SELECT m.*, u.reason, u.error_code, u.blocks, coalesce(h.attempts - p.since_attempt, 0) + $6 AS attempts,
           CASE WHEN h.attempts IS NULL THEN clock_timestamp() ELSE greatest(h.first_failed_at, p.parked_at) END AS first_failed_at
    FROM unnest($2, $3, $4, $5) u (id, reason, error_code, blocks)
    JOIN outbox._parked p ON p.id = u.id
    JOIN %s
    LEFT JOIN outbox._held_topic h ON h.lane = p.lane AND h.topic = p.topic
    ORDER BY p.place
  $failed$, source), copies)
  USING lane, ids, reasons, error_codes, blocks, tried;
END
$$;
COMMENT ON FUNCTION outbox._make_dead_of_parked(integer, text, bigint[], text[], integer[], boolean[], integer, boolean) IS
  'stores parked messages of one segment as dead letters, and returns these; the caller deletes the parked rows';

-- A parked row whose message somebody has deleted cannot become a dead letter. Its attempts are not counted any more, so that the worker
-- does not try to make it one again and again.
CREATE FUNCTION outbox._sort_out_parked(ids bigint[], OUT dead bigint[])
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_custom_plan
AS $$
BEGIN
  dead := ARRAY(SELECT p.id FROM outbox._parked p JOIN outbox._dead_letter d ON d.message_id = p.message_id AND d.id = p.id
                WHERE p.id = ANY (ids));
  UPDATE outbox._parked p SET since_attempt = NULL WHERE p.id = ANY (ids) AND p.id <> ALL (dead);
END
$$;
COMMENT ON FUNCTION outbox._sort_out_parked(bigint[]) IS
  'returns those of these parked messages that have become dead letters, and stops counting the attempts of the others';
