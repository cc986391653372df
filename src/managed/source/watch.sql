-- How a relay watches a source: it waits here for the next message, and it counts those that have not left.

-- Opens windows until one has rows or `wait_ms` are over, and returns the last one, as _open_window() would. So the polling of an idle
-- source does not cross the network, and writers pay nothing for it, as they would for NOTIFY. The earlier windows were empty, so the
-- last one has the same rows as one that begins at `seen`.
--
-- The procedure commits around each sleep, so it keeps no lock and no old snapshot. A procedure that commits cannot have the owner's
-- rights or settings of its own. It relies on the search_path that the relay has set for its session.
CREATE OR REPLACE PROCEDURE outbox._await_window(relay text, seen pg_snapshot, wait_ms integer, step_ms integer, OUT window_end text,
                                                 OUT after_id bigint, OUT last_id bigint, OUT few boolean, OUT moment timestamptz)
LANGUAGE plpgsql
AS $$
DECLARE
  step constant interval := step_ms * interval '1 ms';
  step_seconds constant double precision := step_ms / 1000.0;
  deadline timestamptz := pg_catalog.clock_timestamp()
    + least(wait_ms * interval '1 ms', nullif(pg_catalog.current_setting('statement_timeout'), '0')::interval / 2);
  tidy_at timestamptz := '-infinity';
  done text;
BEGIN
  -- With this setting a wait ends when the relay is gone, which frees the source. It takes effect with the next call.
  IF pg_catalog.current_setting('client_connection_check_interval') <> '200ms' AND pg_catalog.version() ~ 'linux' THEN
    SET client_connection_check_interval = '200ms';
    wait_ms := 0;
  END IF;
  -- The number of steps is limited too, since the clock may be set back.
  FOR steps_left IN REVERSE wait_ms / step_ms .. 0 LOOP
    moment := pg_catalog.clock_timestamp();
    IF moment >= tidy_at THEN
      done := outbox._tidy(relay, false);
      COMMIT;
      tidy_at := moment + 5 * greatest(step, pg_catalog.clock_timestamp() - moment);
    END IF;
    IF pg_catalog.pg_current_snapshot()::text IS DISTINCT FROM window_end THEN
      SELECT * INTO window_end, after_id, last_id, few, moment FROM outbox._open_window(relay, coalesce(window_end::pg_snapshot, seen));
      EXIT WHEN after_id < last_id;
      COMMIT;
    END IF;
    EXIT WHEN steps_left = 0 OR moment + step >= deadline;
    done := pg_catalog.pg_sleep(step_seconds);
    COMMIT;
  END LOOP;
END
$$;

-- As `waiting` and `waiting_since` of outbox.backlog, from the first 20,000 rows of each table. Each id above those counts as a message.
CREATE OR REPLACE FUNCTION outbox._count_waiting(OUT waiting bigint, OUT waiting_since timestamptz, OUT moment timestamptz)
LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lock_timeout = '1s' SET jit = off
SET enable_seqscan = off SET enable_bitmapscan = off SET plan_cache_mode = force_generic_plan SET max_parallel_workers_per_gather = 0
AS $$
DECLARE
  most constant integer := 20000;
BEGIN
  PERFORM outbox._require_role('relay');
  SELECT o.counted + o.further + s.counted, least(o.since, s.since), clock_timestamp() INTO waiting, waiting_since, moment
  FROM (SELECT count(*), min(m.enqueued_at),
               CASE WHEN count(*) = most THEN (SELECT max(l.id) FROM outbox._outgoing l) - max(m.id) ELSE 0 END
        FROM (SELECT f.id, f.enqueued_at FROM outbox._outgoing f WHERE f.dead_reason IS NULL ORDER BY f.id LIMIT most) m) o (counted, since, further),
       (SELECT count(*), min(m.publish_at)
        FROM (SELECT f.publish_at FROM outbox._scheduled f WHERE f.publish_at <= now() ORDER BY f.publish_at LIMIT most) m) s (counted, since);
END
$$;
