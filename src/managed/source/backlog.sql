-- outbox.backlog. Its column `version` stays a plain constant, which a relay reads from the view's definition.

-- Producers may read these codes, so they name no subscription.
CREATE VIEW outbox._relay_trouble (place, code) AS
SELECT 1, 'standby' WHERE pg_is_in_recovery()
UNION ALL
SELECT 2, coalesce(min(code COLLATE "C") COLLATE "default", 'no_relay') FROM outbox._relay_ranks
HAVING bool_or(has_source) IS NOT TRUE
UNION ALL
SELECT 3, CASE WHEN lacks_kafka THEN 'lacks_kafka' ELSE code END FROM outbox._relay_ranks
WHERE has_source AND (lacks_kafka OR code IN ('waiting_for_standby', 'standby_unseen'))
UNION ALL
SELECT 4, code FROM outbox._missing_reader WHERE EXISTS (TABLE outbox._subscription)
UNION ALL
SELECT 5, min(code COLLATE "C") COLLATE "default" FROM outbox._subscription WHERE stopped OR NOT paused
HAVING count(code) > 0
UNION ALL
SELECT 6, 'spare_unfit' FROM outbox._relay_ranks HAVING min(rank) < max(rank) FILTER (WHERE has_source)
UNION ALL
SELECT 7, code FROM outbox._relay_ranks WHERE has_source AND code IS NOT NULL;

CREATE OR REPLACE VIEW outbox.backlog AS
SELECT o.waiting + s.due AS waiting, least(o.waiting_since, s.due_since) AS waiting_since, o.dead,
       (SELECT pg_catalog.count(*) FROM outbox._scheduled_by_index) - s.due AS scheduled,
       (SELECT r.relay FROM outbox._relay r, pg_catalog.pg_locks l, pg_catalog.pg_database d
        WHERE l.locktype = 'advisory' AND l.granted AND (l.classid, l.objid, l.objsubid) = (1869968482::oid, 1::oid, 2)
          AND d.oid = l.database AND d.datname = pg_catalog.current_database() LIMIT 1) AS relay,
       '@VERSION@'::text AS version,
       (SELECT code FROM outbox._relay_trouble ORDER BY place LIMIT 1) AS code
FROM (SELECT pg_catalog.count(*) FILTER (WHERE m.dead_reason IS NULL) AS waiting,
             pg_catalog.min(m.enqueued_at) FILTER (WHERE m.dead_reason IS NULL) AS waiting_since,
             pg_catalog.count(m.dead_reason) AS dead
      FROM outbox._outgoing_by_index m) o,
     -- A message that was scheduled for the past has waited only since it was enqueued. Its id begins with that time, in milliseconds.
     (SELECT pg_catalog.count(*) AS due,
             pg_catalog.min(greatest(m.publish_at, pg_catalog.to_timestamp(
               ('x' || pg_catalog.encode(pg_catalog.uuid_send(m.message_id), 'hex'))::bit(48)::bigint::double precision / 1000)))
               AS due_since
      FROM outbox._scheduled_by_index m
      WHERE m.publish_at <= pg_catalog.statement_timestamp()) s;
COMMENT ON VIEW outbox.backlog IS 'one row that says what waits for the relay';
COMMENT ON COLUMN outbox.backlog.waiting IS 'messages that are due and not known to be in Kafka';
COMMENT ON COLUMN outbox.backlog.waiting_since IS 'when the oldest of them was enqueued or became due';
COMMENT ON COLUMN outbox.backlog.dead IS 'messages that are dead letters on the relay';
COMMENT ON COLUMN outbox.backlog.scheduled IS 'messages that are not due yet';
COMMENT ON COLUMN outbox.backlog.relay IS 'the relay that is connected, or NULL';
COMMENT ON COLUMN outbox.backlog.version IS 'the version of the script';
COMMENT ON COLUMN outbox.backlog.code IS 'what is wrong with the relays or a subscription, or NULL';
