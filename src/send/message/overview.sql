-- A topic's pending and latest messages, for the console and for warnings. The log has no index on topics, so these
-- functions bound their work instead.

-- Each query reads only what the lane's cursor had not passed, in the index that publishing uses. Lane -1 has what
-- waits for outbox.adopt().
CREATE VIEW outbox._pending_parts AS
SELECT log.segment, lanes.lane, lanes.server,
       format($query$
         SELECT * FROM (SELECT * FROM outbox._message_%1$s WHERE lane = %2$s AND xid = ANY (%3$L)
                        UNION ALL
                        SELECT * FROM outbox._message_%1$s WHERE lane = %2$s AND xid >= %4$L) AS unpassed
         WHERE outbox._message_state(segment, lane, xid, id) = 'pending'
           AND NOT EXISTS (SELECT FROM outbox._withdrawn AS withdrawn WHERE withdrawn.id = unpassed.id OFFSET 0)
       $query$, log.segment, lanes.lane, ARRAY(SELECT pg_snapshot_xip(cursor.completed)),
       coalesce(pg_snapshot_xmax(cursor.completed), '0')) AS query
FROM outbox._log AS log
CROSS JOIN LATERAL (SELECT unnest(layout.lanes), layout.server FROM outbox._layout AS layout
                    WHERE layout.layout = log.layout
                    UNION ALL
                    SELECT -1, NULL) AS lanes (lane, server)
LEFT JOIN outbox._cursors() AS cursor
  ON (cursor.generation, cursor.layout, cursor.lane) = (log.generation, log.layout, lanes.lane)
WHERE log.state <> 'drained';
COMMENT ON VIEW outbox._pending_parts IS 'for each lane of each segment, a query for its pending messages';

CREATE FUNCTION outbox._pending_by_topic(of_server text) RETURNS TABLE (topic text, pending bigint, is_complete boolean)
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off
AS $$
DECLARE
  most constant integer := 100000;
  query text;
  of_part text[];
  topics text[] := '{}';
BEGIN
  is_complete := true;
  FOR query IN
    SELECT part.query FROM outbox._pending_parts AS part
    WHERE part.server = coalesce(of_server, part.server)
    ORDER BY part.segment
  LOOP
    EXECUTE format('SELECT ARRAY(SELECT topic FROM (%s) AS pending LIMIT $1)', query)
    INTO of_part USING most - cardinality(topics);
    topics := topics || of_part;
    is_complete := cardinality(topics) < most;
    EXIT WHEN NOT is_complete;
  END LOOP;
  RETURN QUERY SELECT t.name, count(*), is_complete FROM unnest(topics) t (name) GROUP BY t.name;
END
$$;
COMMENT ON FUNCTION outbox._pending_by_topic IS
  'outbox._topic_backlog() for one Kafka server, which is named as in outbox._layout; NULL: for all';

CREATE FUNCTION outbox._topic_backlog() RETURNS TABLE (topic text, pending bigint, is_complete boolean)
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$ SELECT * FROM outbox._pending_by_topic(NULL) $$;
COMMENT ON FUNCTION outbox._topic_backlog() IS 'pending messages by topic; is_complete is false where only the first 100,000 were counted';

CREATE FUNCTION outbox._waiting_for(of_server text)
RETURNS TABLE (topic text, is_parked boolean, messages bigint, is_complete boolean)
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp
AS $$
  SELECT backlog.topic, false, backlog.pending, backlog.is_complete
  FROM outbox._pending_by_topic(of_server) AS backlog
  UNION ALL
  SELECT parked.topic COLLATE "default", true, count(*), true
  FROM outbox._parked AS parked
  JOIN outbox._layout AS layout ON layout.layout = parked.layout AND parked.lane = ANY (layout.lanes)
  WHERE layout.server = of_server
  GROUP BY parked.topic
$$;
COMMENT ON FUNCTION outbox._waiting_for IS 'the pending and the parked messages of one Kafka server, by topic';

-- It goes back through the ids in growing steps, for which the BRIN index finds the pages, until it has enough or a second is over.
CREATE FUNCTION outbox._latest_messages(topic text) RETURNS SETOF outbox.messages
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_custom_plan SET jit = off
SET enable_seqscan = off SET enable_indexscan = off SET max_parallel_workers_per_gather = 0
AS $$
DECLARE
  until timestamptz := clock_timestamp() + interval '1 s';
  to_id bigint := (SELECT s.last_value FROM outbox._message_id s);
  step bigint := 1000;
  wanted integer := 20;
  place record;
BEGIN
  WHILE to_id > 0 AND wanted > 0 AND clock_timestamp() < until LOOP
    FOR place IN
      SELECT m.segment, m.lane, m.xid, m.id FROM outbox._message m
      WHERE m.id > to_id - step AND m.id <= to_id AND m.topic = $1 ORDER BY m.id DESC LIMIT wanted
    LOOP
      wanted := wanted - 1;
      RETURN QUERY SELECT * FROM outbox._message_at(place.segment, place.lane, place.xid, place.id);
    END LOOP;
    to_id := to_id - step;
    step := least(step * 4, 500000);
  END LOOP;
END
$$;
COMMENT ON FUNCTION outbox._latest_messages(text) IS 'the newest 20 messages of a topic, as far as a search of a second finds them';
