-- These functions decide which topics lose their payloads in a drained segment. payload_removal.hpp removes them.

-- ANALYZE would copy payloads into the catalogs, where they would outlast their removal. A segment gets this when it is opened.
ALTER TABLE outbox._message ALTER payload SET STATISTICS 0;
ALTER TABLE outbox._scheduled ALTER payload SET STATISTICS 0;
ALTER TABLE outbox._parked_message ALTER payload SET STATISTICS 0;
ALTER TABLE outbox._dead_letter ALTER payload SET STATISTICS 0, ALTER original_payload SET STATISTICS 0;

CREATE FUNCTION outbox._payload_digest(payload bytea) RETURNS bigint
LANGUAGE c IMMUTABLE STRICT AS 'MODULE_PATHNAME', 'outbox_payload_digest';
COMMENT ON FUNCTION outbox._payload_digest IS 'what the log keeps of a payload that it has removed';

CREATE FUNCTION outbox._removal_rules() RETURNS integer
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
  SELECT CASE WHEN bool_and(t.keep_payload) IS NOT FALSE THEN 0
              ELSE ('x' || left(md5(string_agg(t.pattern || ' ' || t.keep_payload, ' ' ORDER BY t.pattern)), 7))::bit(28)::integer + 1 END
  FROM outbox._topic t
$$;
COMMENT ON FUNCTION outbox._removal_rules IS 'a hash of the rules that decide whose payloads are removed; 0 if all are kept';

CREATE FUNCTION outbox._topics_to_remove(segment integer, OUT names text[])
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp SET enable_seqscan = on SET max_parallel_workers_per_gather = 0 SET jit = off
AS $$
BEGIN
  EXECUTE format('SELECT array_agg(m.topic ORDER BY m.topic) FROM (SELECT DISTINCT topic FROM outbox._message_%s WHERE payload IS NOT NULL OFFSET 0) m
                  WHERE NOT (SELECT k.keep_payload FROM outbox._payload_rules k WHERE m.topic LIKE k.topics ORDER BY k.rank DESC LIMIT 1)', segment) INTO names;
END
$$;
COMMENT ON FUNCTION outbox._topics_to_remove IS 'the topics, in the order of their bytes, that have payloads in this segment and do not keep them; NULL if there are none';

CREATE FUNCTION outbox._note_removal(segment integer, rules integer, failure text) RETURNS void
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp AS $$
  DELETE FROM outbox._segment_event e WHERE e.segment = $1 AND e.event = 'archived' AND starts_with(e.note, 'payloads ');
  INSERT INTO outbox._segment_event (segment, event, at, note)
  VALUES ($1, 'archived', clock_timestamp(), coalesce('payloads not removed: ' || $3, 'payloads removed ' || $2));
$$;
COMMENT ON FUNCTION outbox._note_removal IS 'the segment has no payload that these rules remove, or else the removal has failed';
