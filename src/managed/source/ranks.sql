-- What relays keep here to choose the one that works, and to end each other's alerts (src/managed/relay/meeting.hpp).

IF installed IS NULL THEN
  CREATE TABLE outbox._saved_alert (
    id       uuid  PRIMARY KEY,
    saved_by text  NOT NULL,
    alert    jsonb NOT NULL
  );
  COMMENT ON TABLE outbox._saved_alert IS 'the open alerts of the relays that keep their rules here';
END IF;

-- `changes` has alerts by their ids, and null for those that are over. The result has all saved ids, with null for
-- those of other relays. Each caller holds a lock for its name, so a relay whose lock is free is gone.
CREATE FUNCTION outbox._swap_alerts(relay text, changes jsonb, inherits boolean) RETURNS text
LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lock_timeout = '1s'
AS $$
DECLARE
  lock_of_names constant integer := 1869968486;
BEGIN
  PERFORM outbox._require_role('relay'), set_config('synchronous_commit', 'local', true),
          pg_try_advisory_lock_shared(lock_of_names, hashtext(relay));
  DELETE FROM outbox._saved_alert WHERE saved_by = relay AND changes -> id::text = 'null';
  INSERT INTO outbox._saved_alert SELECT key::uuid, relay, value FROM jsonb_each(changes) WHERE value <> 'null'
  ON CONFLICT DO NOTHING;
  -- After a restart of this server, the other relays need some seconds to connect.
  inherits := inherits AND (current_setting('outbox_source.is_handed_over', true) = 'true'
                            OR pg_postmaster_start_time() < now() - (SELECT timeout FROM outbox._relay));
  UPDATE outbox._saved_alert SET saved_by = relay
  WHERE CASE WHEN inherits AND saved_by <> relay THEN pg_try_advisory_xact_lock(lock_of_names, hashtext(saved_by)) END;
  RETURN (SELECT coalesce(jsonb_object_agg(id, CASE WHEN saved_by = relay THEN alert END), '{}')
          FROM (TABLE outbox._saved_alert ORDER BY id LIMIT 1000) AS saved);
END
$$;

-- A larger rank is that of a fitter relay. Its highest digit says whether the relay reaches Kafka. The codes
-- are numbered as in meeting.cpp.
CREATE VIEW outbox._relay_ranks AS
SELECT bool_or((classid, objid) = (1869968482::oid, 1::oid)) AS has_source,
       max(objid::bigint) FILTER (WHERE classid = 1869968483::oid) AS rank,
       max(objid::bigint) FILTER (WHERE classid = 1869968483::oid) / 100000000 = 1 AS lacks_kafka,
       ('{copy, other_cluster, waiting_for_standby, standby_gone, standby_unseen}'::text[])
         [min(objid::integer) FILTER (WHERE classid = 1869968487::oid)] AS code
FROM pg_locks
WHERE locktype = 'advisory' AND granted AND objsubid = 2
  AND classid IN (1869968482::oid, 1869968483::oid, 1869968487::oid)
  AND database = (SELECT oid FROM pg_database WHERE datname = current_database())
GROUP BY pid;
