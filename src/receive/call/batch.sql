-- A batch (batch.hpp) locks its subscription and moves the positions here. This file also keeps the consumed ids, and notes crashes.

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

CREATE FUNCTION outbox._begin_batch(version uuid)
RETURNS TABLE (handler outbox._handler, timeout_ms integer, deduplicate boolean, batch_size integer, partition integer, next bigint)
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  its outbox._subscription := outbox._lock_subscription(version);
BEGIN
  IF its.name IS NULL THEN
    RETURN;
  END IF;
  PERFORM outbox._check_role((its.handler).role, its.role_id, (its.handler).function, 'outbox.subscribe()');
  RETURN QUERY
  SELECT its.handler, (extract(epoch FROM its.timeout) * 1000)::integer, its.deduplicate,
         CASE WHEN place.next <= place.crashed_at THEN 1 ELSE its.batch_size END, place.partition, place.next
  FROM outbox._positions_of(its.name) AS place
  WHERE place.next IS NOT NULL;
END
$$;
COMMENT ON FUNCTION outbox._begin_batch IS 'locks a subscription and returns its positions; none where it is being changed, or was';

CREATE FUNCTION outbox._find_consumed_ids(name text, ids bytea[]) RETURNS TABLE (n bigint, partition integer, "offset" bigint)
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET plan_cache_mode = force_generic_plan
AS $$
BEGIN
  -- A record at its stored offset acts again, as a seek asks. That offset may be a coincidence in a replaced log.
  RETURN QUERY
  SELECT u.n, c.partition,
         CASE WHEN c."offset" >= (SELECT p.read_in_this_log FROM outbox._position AS p
                                  WHERE p.subscription = name AND p.partition = c.partition) THEN -1 ELSE c."offset" END
  FROM unnest(ids) WITH ORDINALITY u (id, n), LATERAL (SELECT * FROM outbox._consumed_id i WHERE i.subscription = $1 AND i.id = u.id OFFSET 0) c;
END
$$;
COMMENT ON FUNCTION outbox._find_consumed_ids IS 'which of these ids, by their place in the array, a subscription has consumed, and where';

-- Compaction and Kafka's transactions leave gaps between offsets. A last offset of -1: only such a gap was passed.
CREATE FUNCTION outbox._end_batch(name text, partitions integer[], nexts bigint[], calls bigint, left_out bigint,
                                  last_offsets bigint[], last_fingerprints bigint[], last_times bigint[]) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan
SET enable_seqscan = off SET enable_sort = off SET jit = off
AS $$
DECLARE
  places constant tid[] := outbox._lock_positions(name, partitions);
BEGIN
  UPDATE outbox._position p
  SET next = u.next, attempts = 0, first_failed_at = NULL, next_attempt_at = NULL, waiting_since = NULL,
      read_in_this_log = CASE WHEN p.read_in_this_log < u.next THEN u.next ELSE p.read_in_this_log END,
      keys_have_moved = false,
      start_at = coalesce(p.start_at, CASE WHEN u.ms BETWEEN 0 AND 1e14 THEN to_timestamp(u.ms / 1000.0) END),
      last_offset = CASE WHEN u.last < 0 THEN p.last_offset ELSE u.last END,
      last_fingerprint = CASE WHEN u.last < 0 THEN p.last_fingerprint ELSE u.fingerprint END,
      last_ms = CASE WHEN u.last < 0 THEN p.last_ms ELSE u.ms END
  FROM unnest(places, nexts, last_offsets, last_fingerprints, last_times) u (place, next, last, fingerprint, ms)
  WHERE p.ctid = u.place AND p.next < u.next;
  UPDATE outbox._subscription s SET consumed = s.consumed + calls, deduplicated = s.deduplicated + left_out
  WHERE calls + left_out > 0 AND s.ctid = (SELECT outbox._place_of_subscription($1));
END
$$;
COMMENT ON FUNCTION outbox._end_batch IS 'moves the positions, in the transaction of the calls';

-- Anything can kill a process once. So up to that record the subscription goes on record by record, and only a second death in the call
-- for the same record stops it. The commit is flushed, because the next crash may follow at once.
CREATE FUNCTION outbox._note_crash(version text, partition integer, "offset" bigint) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  name text := (SELECT s.name FROM outbox._subscription s WHERE s.version::text = $1 FOR NO KEY UPDATE);
  record text := format('partition %s, offset %s', $2, $3);
  skip text;
BEGIN
  PERFORM set_config('synchronous_commit', 'local', true);
  IF EXISTS (SELECT FROM outbox._position p WHERE p.subscription = name AND p.partition = $2 AND p.crashed_at = $3) THEN
    skip := coalesce((SELECT format('outbox.discard_record(%L, ''it crashes'') before you resume', i.record_id)
                      FROM outbox._inbox i
                      WHERE (i.subscription, i.partition, i."offset") = (name, $2, $3) AND NOT i.is_rewound LIMIT 1),
                     format('outbox.seek(%L, %s, %s)', name, $3 + 1, $2));
    PERFORM outbox._stop_subscription(name, 'function_crashed', format(
      'its process has died twice in the call for %s; fix the function and call outbox.resume_subscription(%L), '
      'or skip the record: %s', record, name, skip));
  END IF;
  UPDATE outbox._position p SET crashed_at = $3 WHERE p.subscription = name AND p.partition = $2;
  UPDATE outbox._subscription s SET last_error = record || ': the process has died in the call', last_error_at = now() WHERE s.version::text = $1;
END
$$;
COMMENT ON FUNCTION outbox._note_crash IS 'notes that a consumer process has died in the call for a record; the second time it stops the subscription';

CREATE FUNCTION outbox._forget_consumed(OUT more boolean)
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET jit = off
AS $$
DECLARE
  most constant integer := 10000;
  forgotten constant text := 'its text was removed after outbox.inbox_retention';
  oldest tid[] := ARRAY(SELECT i.ctid FROM outbox._consumed_id i WHERE i.consumed_at < now() - current_setting('outbox.inbox_retention')::interval
                        ORDER BY i.consumed_at LIMIT most FOR UPDATE SKIP LOCKED);
BEGIN
  PERFORM outbox._keep_waiting_ids(oldest) WHERE oldest <> '{}';  -- Their rows get other ctids.
  DELETE FROM outbox._consumed_id i WHERE i.ctid = ANY (oldest);
  more := cardinality(oldest) = most;
  -- An error can quote a value of its record.
  UPDATE outbox._subscription SET last_error = forgotten
  WHERE name = ANY (ARRAY(SELECT name FROM outbox._subscription
                          WHERE last_error_at < now() - current_setting('outbox.inbox_retention')::interval
                            AND last_error <> forgotten
                          FOR NO KEY UPDATE SKIP LOCKED));
END
$$;
COMMENT ON FUNCTION outbox._forget_consumed() IS 'deletes some ids and errors older than outbox.inbox_retention';
