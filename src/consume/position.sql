-- The consumer process keeps the positions of subscriptions here: where partitions start, whether their positions still exist, and how a
-- batch moves them.
--
-- librdkafka 2.0 knows no topic ids, so a topic that was deleted and created again is told by time. began_before_ms is a time at which
-- the partition had a record already: asked for the first record since then, Kafka can answer offset 0 only for another topic.

CREATE TABLE outbox._consumed_id (
  consumed_at  timestamptz NOT NULL,
  "offset"     bigint      NOT NULL,
  partition    integer     NOT NULL,
  subscription text        COLLATE "C" NOT NULL,
  id           bytea       NOT NULL,
  PRIMARY KEY (subscription, id)
) WITH (vacuum_truncate = off, autovacuum_vacuum_scale_factor = 0.02);
CREATE INDEX _consumed_id_oldest ON outbox._consumed_id (consumed_at);
COMMENT ON TABLE outbox._consumed_id IS 'the headers id that each subscription has consumed, and where; for outbox.inbox_retention';

CREATE VIEW outbox._question AS
SELECT p.subscription, p.partition, p.next, p.began_before_ms IS NOT NULL AS had_begun,
       CASE WHEN p.next IS NULL AND isfinite(p.start_at) THEN greatest(floor(extract(epoch FROM p.start_at) * 1000), 0)
            ELSE coalesce(p.began_before_ms, floor(extract(epoch FROM now()) * 1000)) END::bigint AS time_ms
FROM outbox._position p;
COMMENT ON VIEW outbox._question IS 'the time for which Kafka is asked an offset, with the position before the question';

CREATE TYPE outbox._answer AS (partition integer, first_offset bigint, end_offset bigint, at_time bigint, committed bigint);
COMMENT ON TYPE outbox._answer IS 'what Kafka has told of a partition';

-- Batches go on while Kafka is asked. So the end is held against the position before, and the beginning against the present one.
CREATE FUNCTION outbox._lost_position(name text, asked jsonb, answer jsonb, OUT code text, OUT reason text)
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  SELECT CASE WHEN x.anew THEN 'topic_recreated' ELSE 'offsets_expired' END,
         CASE WHEN x.anew THEN format('partition %s is not the one that was read up to offset %s: the topic was made anew or has lost its end; '
                                      'outbox.seek(%L, ''earliest'') reads all of the topic', p.partition, q.next, $1)
              ELSE format('Kafka has deleted offsets %s to %s of partition %s before they were consumed; '
                          'outbox.seek(%L, ''earliest'', %3$s) goes on without them', p.next, a.first_offset - 1, p.partition, $1) END
  INTO code, reason
  FROM outbox._position p JOIN jsonb_populate_recordset(NULL::outbox._question, asked) q USING (subscription, partition)
  LEFT JOIN jsonb_populate_recordset(NULL::outbox._answer, answer) a USING (partition),
  LATERAL (SELECT q.next > a.end_offset OR q.had_begun AND (a.at_time = 0 OR a.partition IS NULL)) x (anew)
  WHERE p.subscription = $1 AND answer <> '[]' AND (x.anew OR p.next < a.first_offset)
  ORDER BY p.partition LIMIT 1;
END
$$;
COMMENT ON FUNCTION outbox._lost_position IS 'why a subscription cannot go on without leaving records out; NULL: it can';

-- All of a partition that was added later is new to the subscription, whatever its start was.
CREATE FUNCTION outbox._place_partitions(name text, start_at timestamptz, asked jsonb, answer jsonb, OUT any_new boolean)
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  INSERT INTO outbox._position (subscription, partition, start_at)
  SELECT $1, n, CASE WHEN asked = '[]' THEN $2 ELSE '-infinity' END
  FROM generate_series(jsonb_array_length(asked), jsonb_array_length(answer) - 1) n;
  any_new := FOUND;
  -- A topic that was made anew may have fewer.
  DELETE FROM outbox._position p
  WHERE p.subscription = $1 AND p.partition >= nullif(jsonb_array_length(answer), 0) AND EXISTS (
    SELECT FROM outbox._position o WHERE o.subscription = $1 HAVING every(o.next IS NULL));
  UPDATE outbox._position p
  SET end_offset = a.end_offset,
      next = coalesce(p.next, CASE p.start_at WHEN '-infinity' THEN a.first_offset WHEN 'infinity' THEN a.end_offset ELSE a.at_time END),
      began_before_ms = coalesce(p.began_before_ms, CASE WHEN a.at_time > 0 AND q.next IS NOT NULL THEN q.time_ms END)
  FROM jsonb_populate_recordset(NULL::outbox._answer, answer) a
  LEFT JOIN jsonb_populate_recordset(NULL::outbox._question, asked) q USING (partition)
  WHERE p.subscription = $1 AND p.partition = a.partition AND a.end_offset IS NOT NULL
    AND (p.next IS NULL OR p.end_offset IS DISTINCT FROM a.end_offset OR p.began_before_ms IS NULL AND a.at_time > 0);
END
$$;
COMMENT ON FUNCTION outbox._place_partitions IS 'gives new partitions a position, and notes the ends';

-- Nothing is written while nothing changes, not even the lock of a row.
CREATE FUNCTION outbox._note_offsets(version uuid, asked jsonb, answer jsonb, code text, reason text, OUT checked boolean, OUT ask_again boolean)
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
DECLARE
  its outbox._subscription := (SELECT s FROM outbox._subscription s WHERE s.version = $1 AND NOT s.stopped);
  lost record := outbox._lost_position(its.name, asked, answer);
BEGIN
  -- Not at once: a broker that has just started may not know the topic yet.
  IF code = 'topic_missing' AND its.code = code AND its.since < now() - interval '30 s' AND asked @? '$[*] ? (@.next > 0)' THEN
    lost.code := 'topic_deleted';
    lost.reason := format('the topic was deleted; outbox.seek(%L, ''earliest'') reads all of a new one', its.name);
  END IF;
  checked := its.name IS NOT NULL AND answer <> '[]' AND lost.code IS NULL;
  code := coalesce(lost.code, nullif(code, ''));
  reason := coalesce(lost.reason, nullif(reason, ''));
  IF its.reason IS NOT DISTINCT FROM reason AND its.rated = its.consumed AND its.rate = 0 AND NOT EXISTS (
    SELECT FROM jsonb_populate_recordset(NULL::outbox._answer, answer) a
    LEFT JOIN outbox._position p ON p.subscription = its.name AND p.partition = a.partition
    WHERE p.next IS NULL OR p.end_offset IS DISTINCT FROM a.end_offset OR p.began_before_ms IS NULL AND a.at_time > 0) THEN
    RETURN;
  END IF;
  PERFORM FROM outbox._subscription s WHERE s.version = $1 AND NOT s.stopped FOR NO KEY UPDATE SKIP LOCKED;
  IF NOT FOUND THEN
    RETURN;
  ELSIF lost.code IS NULL THEN
    ask_again := outbox._place_partitions(its.name, its.start_at, asked, answer);
  ELSE
    RAISE WARNING 'outbox: subscription "%" is stopped: %', its.name, reason;
    PERFORM outbox._change_subscription(its.name);
  END IF;
  UPDATE outbox._subscription s
  SET stopped = lost.code IS NOT NULL, code = $4, reason = $5,
      since = CASE WHEN $4 = 'topic_missing' AND s.code <> $4 THEN now() WHEN $4 IS NOT NULL THEN coalesce(s.since, now()) END,
      start_at = CASE WHEN $4 = 'topic_missing' AND s.start_at = 'infinity' THEN '-infinity' ELSE s.start_at END,
      rate = (s.consumed - s.rated) / greatest(extract(epoch FROM now() - s.rated_at), 1),
      rated = s.consumed, rated_at = CASE WHEN s.consumed > s.rated THEN now() END
  WHERE s.name = its.name;
END
$$;
COMMENT ON FUNCTION outbox._note_offsets IS 'takes Kafka''s answer and the trouble of the client; checked: the positions exist; ask_again: there are new partitions';

-- A time beyond the longest back-off comes from a clock that was set back.
CREATE VIEW outbox._to_fetch AS
SELECT s.version, p.partition, p.next,
       CASE WHEN p.next_attempt_at <= now() + s.backoff_cap THEN ceil(extract(epoch FROM p.next_attempt_at - now()) * 1000)::bigint END AS wait_ms
FROM outbox._subscription s JOIN outbox._position p ON p.subscription = s.name
WHERE p.next IS NOT NULL AND NOT s.paused;
COMMENT ON VIEW outbox._to_fetch IS 'from where partitions are fetched, and after how long where a record has failed';

CREATE FUNCTION outbox._begin_batch(version uuid)
RETURNS TABLE (handler outbox._handler, timeout_ms integer, deduplicate boolean, batch_size integer, partition integer, next bigint)
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  PERFORM outbox._check_role((s.handler).role, s.role_id, (s.handler).function, 'outbox.subscribe()')
  FROM outbox._subscription s WHERE s.version = $1;
  RETURN QUERY
  SELECT s.handler, (extract(epoch FROM s.timeout) * 1000)::integer, s.deduplicate, s.batch_size, p.partition, p.next
  FROM outbox._subscription s JOIN outbox._position p ON p.subscription = s.name
  WHERE s.version = $1 AND p.next IS NOT NULL FOR NO KEY UPDATE OF s SKIP LOCKED;
END
$$;
COMMENT ON FUNCTION outbox._begin_batch IS 'locks a subscription and returns its positions; none where it is being changed, or was';

CREATE FUNCTION outbox._find_consumed_ids(name text, ids bytea[]) RETURNS TABLE (n bigint, partition integer, "offset" bigint)
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET plan_cache_mode = force_generic_plan
AS $$
BEGIN
  RETURN QUERY
  SELECT u.n, c.partition, c."offset"
  FROM unnest(ids) WITH ORDINALITY u (id, n), LATERAL (SELECT * FROM outbox._consumed_id i WHERE i.subscription = $1 AND i.id = u.id OFFSET 0) c;
END
$$;
COMMENT ON FUNCTION outbox._find_consumed_ids IS 'which of these ids, by their place in the array, a subscription has consumed, and where';

CREATE FUNCTION outbox._note_first_record(name text, partition integer, timestamp_ms bigint) RETURNS void
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$ UPDATE outbox._position p SET began_before_ms = $3 + 1 WHERE p.subscription = $1 AND p.partition = $2 AND $3 BETWEEN 0 AND 1e18 $$;
COMMENT ON FUNCTION outbox._note_first_record IS 'notes the time of offset 0';

-- Compaction and Kafka's transactions leave gaps between offsets.
CREATE FUNCTION outbox._end_batch(name text, partitions integer[], nexts bigint[], calls bigint) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan
AS $$
BEGIN
  UPDATE outbox._position p SET next = u.next, attempts = 0, first_failed_at = NULL, next_attempt_at = NULL
  FROM unnest(partitions, nexts) u (partition, next) WHERE p.subscription = $1 AND p.partition = u.partition AND p.next < u.next;
  UPDATE outbox._subscription s SET consumed = s.consumed + calls WHERE s.name = $1 AND calls > 0;
END
$$;
COMMENT ON FUNCTION outbox._end_batch IS 'moves the positions, in the transaction of the calls';

CREATE FUNCTION outbox._forget_consumed(OUT more boolean)
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp SET enable_seqscan = off
AS $$
DECLARE
  most constant integer := 10000;
  oldest tid[] := ARRAY(SELECT i.ctid FROM outbox._consumed_id i WHERE i.consumed_at < now() - current_setting('outbox.inbox_retention')::interval
                        ORDER BY i.consumed_at LIMIT most FOR UPDATE SKIP LOCKED);
BEGIN
  DELETE FROM outbox._consumed_id i WHERE i.ctid = ANY (oldest);
  more := cardinality(oldest) = most;
END
$$;
COMMENT ON FUNCTION outbox._forget_consumed() IS 'deletes some ids that are older than outbox.inbox_retention';
