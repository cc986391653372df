-- The usual round of a relay while messages come: a window of a few small rows, and no held topic. This does for it
-- what outbox._open_window() and outbox._fetch() would, with one round trip and one scan.
--
-- The rows come in any order. A further row that has a `window_end` says that they are the whole window.
-- Without it, the relay drops them and opens the window.
CREATE FUNCTION outbox._poll(relay text, seen pg_snapshot)
RETURNS TABLE (window_end text, moment timestamptz, id bigint, message_id uuid, enqueued_at timestamptz,
               is_text boolean, topic bytea, key bytea, payload bytea, headers bytea, dead_reason bytea)
LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lock_timeout = '1s' SET jit = off
SET enable_seqscan = off SET plan_cache_mode = force_generic_plan
AS $$
DECLARE
  latest pg_snapshot := pg_current_snapshot();
  mode text := outbox._begin_call(relay);  -- After the snapshot, to tell of each rule that is older than a row.
  room bigint := 1000000;
  bytes integer;
BEGIN
  IF coalesce(outbox._held_above(), outbox._held_for_tables()) IS NOT NULL THEN
    RETURN;
  END IF;
  FOR id, message_id, enqueued_at, is_text, topic, key, payload, headers, dead_reason, bytes IN
    SELECT m.id, m.message_id, m.enqueued_at, m.is_text, textsend(m.topic), m.key, m.payload, textsend(m.headers::text),
           textsend(m.dead_reason), m.size
    FROM outbox._outgoing AS m
    WHERE (xid = ANY (ARRAY(SELECT x FROM pg_snapshot_xip(seen) AS x WHERE pg_visible_in_snapshot(x, latest)))
           OR xid >= pg_snapshot_xmax(seen) AND xid < pg_snapshot_xmax(latest))
      AND pg_visible_in_snapshot(xid, latest)
  LOOP
    room := room - greatest(bytes, 2000);
    IF room < 0 THEN
      RETURN;
    END IF;
    RETURN NEXT;
  END LOOP;
  IF FOUND THEN
    PERFORM outbox._flush_fetched();
  END IF;
  key := NULL;
  payload := NULL;
  headers := NULL;
  window_end := latest;
  moment := clock_timestamp();
  RETURN NEXT;
END
$$;
