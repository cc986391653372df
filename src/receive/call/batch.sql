-- A batch (batch.hpp) locks its subscription here, and notes crashes. ../fetch/advance.sql ends it.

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
