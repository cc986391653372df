-- The end of the settled dead letters of a source (settled_letters.hpp).

-- A letter may go only when the source has settled its row, or the relay would fetch that again. The source has, if the
-- letter was discarded before `horizon`, or was resent before that and `with_resent` says that all of these are
-- published. Nor may a letter go while the log has its message, which would then look published.
CREATE FUNCTION outbox._forget_settled_letters(its_source text, horizon xid8, with_resent boolean,
                                               OUT more boolean, OUT next_horizon xid8)
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
SET enable_bitmapscan = off  -- It would collect all settled letters for each batch.
AS $$
DECLARE
  most constant integer := 5000;
  expired constant timestamptz := now() - nullif(current_setting('outbox.retention'), '-1')::interval;
  oldest_segment constant integer := (SELECT min(segment) FROM outbox._log);
  letters tid[];
BEGIN
  letters := ARRAY(
    SELECT ctid FROM outbox._dead_letter AS letter
    WHERE greatest(resent_at, discarded_at) < expired AND headers ->> 'outbox-source' = its_source
      AND age(xmin) > age(horizon::xid) AND (with_resent OR discarded_at IS NOT NULL)
      AND NOT EXISTS (SELECT FROM outbox._released AS released
                      WHERE released.message_id = letter.message_id
                        AND (released.segment >= oldest_segment OR letter.discarded_at IS NULL) OFFSET 0)
    LIMIT most
    FOR UPDATE SKIP LOCKED);
  DELETE FROM outbox._dead_letter WHERE ctid = ANY (letters);
  more := cardinality(letters) = most;
  IF EXISTS (SELECT FROM outbox._dead_letter
             WHERE greatest(resent_at, discarded_at) < expired AND headers ->> 'outbox-source' = its_source) THEN
    next_horizon := pg_snapshot_xmin(pg_current_snapshot());
  END IF;
END
$$;
COMMENT ON FUNCTION outbox._forget_settled_letters IS
  'deletes some of the resent and discarded dead letters of a source; next_horizon: NULL if none has expired';
