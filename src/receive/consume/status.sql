-- These views give the consumer process its work, and show its state to operators.

CREATE VIEW outbox._sources AS
SELECT s.*, coalesce(nullif(outbox._server_of(s.topic), ''), (SELECT outbox._default_server())) AS server,
       NOT s.is_group AND s.name IN (SELECT m.name FROM outbox._mirror m) AS is_mirror,
       -- A mirror that has dead records looks for a change of its table, which this does not show.
       (SELECT concat(its.xmin, ARRAY(SELECT xmin FROM outbox._position WHERE subscription = its.name))
        FROM outbox._subscription AS its
        WHERE its.version = s.version
          AND (SELECT table_version FROM outbox._mirror WHERE name = its.name) IS NULL) AS stored_state,
       (SELECT ordering FROM outbox._subscription WHERE version = s.version) AS ordering,
       (SELECT (handler).function IS NULL FROM outbox._subscription WHERE version = s.version) AS is_for_programs,
       (SELECT ack_topic IS NOT NULL FROM outbox._subscription WHERE version = s.version) AS sends_answers,
       (SELECT consumer_group FROM outbox._subscription WHERE version = s.version) AS consumer_group
FROM (SELECT version, name, topic, false AS is_group FROM outbox._subscription WHERE NOT stopped
      UNION ALL
      SELECT version, name, topic, true FROM outbox._watched_group) s;
COMMENT ON VIEW outbox._sources IS 'subscriptions and watched groups, with the foreign server of their topic';

CREATE VIEW outbox._held_subscriptions AS
SELECT subscription.name
FROM outbox._subscription AS subscription
JOIN pg_catalog.pg_locks AS lock ON lock.objid = hashtext(subscription.name)::oid
WHERE lock.classid = 'outbox._subscription'::regclass
  AND lock.database = (SELECT oid FROM pg_catalog.pg_database WHERE datname = current_database())
  AND lock.objsubid = 0
  AND lock.mode = 'ExclusiveLock'
  AND lock.granted;
COMMENT ON VIEW outbox._held_subscriptions IS 'the mirrors that a repair holds (hold.hpp)';

-- Consumer processes take over from each other, so the best of them (w) counts, except for the subscription that one is stuck in (c).
-- Maintenance asks for them, so it knows why there is none.
CREATE VIEW outbox.subscriptions WITH (security_barrier) AS
SELECT s.name, s.topic, (s.handler).function, (s.handler).role,
       CASE WHEN s.stopped THEN 'stopped' WHEN s.paused THEN 'paused' WHEN t.reason IS NOT NULL THEN 'backing_off' WHEN c.code IS NOT NULL THEN 'running'
            WHEN w.code = 'long_call' THEN 'backing_off' WHEN w.state IS NOT NULL THEN w.state
            WHEN s.code IS NOT NULL OR p.failing THEN 'backing_off' WHEN p.lag IS NULL THEN 'starting' ELSE 'running' END AS state,
       coalesce(CASE WHEN t.reason IS NOT NULL THEN 'error' END, c.code, w.code, s.code,
                CASE WHEN p.failing THEN 'record_failed' WHEN f.is_full THEN 'inbox_full' END) AS code,
       coalesce(t.reason, c.reason, w.reason, s.reason, CASE WHEN p.failing THEN s.last_error END,
                CASE WHEN f.is_full THEN 'reading waits until records leave its inbox, see outbox.inbox' END,
                CASE WHEN p.lag > 0 AND s.name IN (SELECT h.name FROM outbox._held_subscriptions h)
                     THEN 'it waits for the end of outbox.repair_mirror()' END) AS reason,
       p.position, CASE WHEN f.fresh THEN p.lag END AS lag,
       CASE WHEN f.fresh THEN round(s.rate::numeric, 1) ELSE 0 END AS rate,
       s.consumed - coalesce(i.records, 0)
         - (SELECT coalesce(sum(records), 0)::bigint FROM outbox._unconsumed WHERE subscription = s.name) AS consumed,
       coalesce(d.records, 0) + coalesce(i.dead, 0) AS dead,
       CASE WHEN i.last_failed_at > coalesce(s.last_error_at, '-infinity')
            THEN (SELECT format('partition %s, offset %s: %s', partition, "offset", reason) FROM outbox._inbox
                  WHERE subscription = s.name AND last_failed_at = i.last_failed_at LIMIT 1)
            ELSE s.last_error END AS last_error,
       greatest(s.last_error_at, i.last_failed_at) AS last_error_at,
       least(p.next_attempt_at, i.next_attempt_at) AS next_attempt_at,
       s.attempts, s.backoff, s.backoff_cap, s.batch_size, s.timeout, s.deduplicate, s.deduplicated,
       s.ordering, s.inbox_limit, coalesce(i.records - i.dead, 0) AS waiting, coalesce(i.held, 0) AS held,
       i.waiting_since, s.ack_topic, s.consumer_group,
       coalesce((SELECT consumer FROM outbox._consumer_member WHERE subscription = s.name), s.name) AS consumer
FROM outbox._subscription s
LEFT JOIN outbox._inbox_counts i ON i.subscription = s.name
LEFT JOIN (SELECT q.subscription, jsonb_object_agg(q.partition, q.next) AS position, bool_or(q.attempts > 0) AS failing,
                  CASE WHEN every(q.end_offset - q.next IS NOT NULL) THEN sum(greatest(q.end_offset - q.next, 0))::bigint END AS lag,
                  min(q.next_attempt_at) AS next_attempt_at
           FROM outbox._position q GROUP BY q.subscription) p ON p.subscription = s.name
LEFT JOIN (SELECT r.subscription, count(*) AS records FROM outbox._dead_record r WHERE r.settled_at IS NULL GROUP BY r.subscription) d
  ON d.subscription = s.name
LEFT JOIN outbox._mirrors_without_table t ON t.name = s.name AND NOT s.stopped
LEFT JOIN (SELECT * FROM outbox._workers() v WHERE v.process IN ('outbox consumer', 'outbox maintenance')
           ORDER BY v.process, v.state <> 'running', v.code IS NOT NULL LIMIT 1) w
  ON (w.state NOT IN ('running', 'idle') OR w.code = 'long_call') AND NOT s.stopped
LEFT JOIN (SELECT DISTINCT v.code, v.reason FROM outbox._workers() v WHERE v.code = 'long_call') c
  ON starts_with(c.reason, format('subscription "%s" has been ', s.name)),
LATERAL (SELECT w.state IS NULL AND c.code IS NULL AND NOT s.stopped,
                i.records >= s.inbox_limit OR i.bytes >= (TABLE outbox._inbox_limits)) f (fresh, is_full)
WHERE 'outbox.subscriptions' IN (TABLE outbox._views_shown_whole) OR s.name IN (TABLE outbox._own_subscriptions);
COMMENT ON VIEW outbox.subscriptions IS 'a row for each subscription: how far it is, and what is in its way';
COMMENT ON COLUMN outbox.subscriptions.name IS 'name of the subscription';
COMMENT ON COLUMN outbox.subscriptions.topic IS 'Kafka topic';
COMMENT ON COLUMN outbox.subscriptions.function IS 'what is called for each record; NULL: programs take them';
COMMENT ON COLUMN outbox.subscriptions.role IS 'as whom it is called';
COMMENT ON COLUMN outbox.subscriptions.state IS 'starting, running, backing_off, paused or stopped; or why its process does not work, as in outbox.workers';
COMMENT ON COLUMN outbox.subscriptions.code IS 'the reason in a word, for programs';
COMMENT ON COLUMN outbox.subscriptions.reason IS 'what is in its way now';
COMMENT ON COLUMN outbox.subscriptions.position IS 'the next offset of each partition';
COMMENT ON COLUMN outbox.subscriptions.lag IS 'offsets between the positions and the ends of the partitions, also behind an open transaction; NULL: not known now, see reason';
COMMENT ON COLUMN outbox.subscriptions.rate IS 'records read a second, in the last second or two';
COMMENT ON COLUMN outbox.subscriptions.consumed IS 'records that were finished with success';
COMMENT ON COLUMN outbox.subscriptions.dead IS 'its rows in outbox.dead_records';
COMMENT ON COLUMN outbox.subscriptions.last_error IS 'the newest error of its function';
COMMENT ON COLUMN outbox.subscriptions.last_error_at IS 'when that was';
COMMENT ON COLUMN outbox.subscriptions.next_attempt_at IS 'when a record that has failed is tried again';
COMMENT ON COLUMN outbox.subscriptions.attempts IS 'how often a record is tried';
COMMENT ON COLUMN outbox.subscriptions.backoff IS 'the pause after the first attempt; it doubles with each';
COMMENT ON COLUMN outbox.subscriptions.backoff_cap IS 'the longest pause';
COMMENT ON COLUMN outbox.subscriptions.batch_size IS 'the most records in one transaction';
COMMENT ON COLUMN outbox.subscriptions.timeout IS 'how long one call may take';
COMMENT ON COLUMN outbox.subscriptions.deduplicate IS 'whether a record with a repeated header id is left out';
COMMENT ON COLUMN outbox.subscriptions.deduplicated IS 'records that were left out for that';
COMMENT ON COLUMN outbox.subscriptions.ordering IS 'what a record that fails holds up: key, none or partition';
COMMENT ON COLUMN outbox.subscriptions.inbox_limit IS 'reading waits while it has so many rows in outbox.inbox';
COMMENT ON COLUMN outbox.subscriptions.waiting IS 'its rows in outbox.inbox that are not dead';
COMMENT ON COLUMN outbox.subscriptions.held IS 'those of them that wait behind a failed or dead record';
COMMENT ON COLUMN outbox.subscriptions.waiting_since IS 'when the oldest of them was read';
COMMENT ON COLUMN outbox.subscriptions.ack_topic IS 'where outbox answers its records; NULL: nowhere';
COMMENT ON COLUMN outbox.subscriptions.consumer_group IS 'under which its progress is committed, with report_offsets';
COMMENT ON COLUMN outbox.subscriptions.consumer IS 'the name under which it answers, and which outbox.receive() also takes';

-- The second column: a change of it is one that our processes must hear of.
DO $$
DECLARE
  its record;
BEGIN
  FOR its IN SELECT * FROM (VALUES ('_subscription', 'version'), ('_watched_group', 'version'), ('_expected_ack', 'timeout'), ('_position', NULL),
                                   ('_consumed_id', NULL), ('_dead_record', NULL), ('_ack', NULL), ('_consumer_member', NULL),
                                   ('_ack_handler', NULL), ('_missing_ack', NULL), ('_missing_ack_handler', 'since'))
    t (name, announced) LOOP
    PERFORM pg_extension_config_dump(format('outbox.%s', its.name)::regclass, '');
    EXECUTE format(
      'CREATE TRIGGER ignore_replicated BEFORE INSERT OR UPDATE OR DELETE ON outbox.%1$s FOR EACH ROW EXECUTE FUNCTION outbox._ignore_replicated();
       CREATE TRIGGER guard_truncate BEFORE TRUNCATE ON outbox.%1$s FOR EACH STATEMENT EXECUTE FUNCTION outbox._guard_change();
       ALTER TABLE outbox.%1$s ENABLE ALWAYS TRIGGER ignore_replicated, ENABLE ALWAYS TRIGGER guard_truncate;
       COMMENT ON TRIGGER ignore_replicated ON outbox.%1$s IS ''leaves out what logical replication brings from another server'';
       COMMENT ON TRIGGER guard_truncate ON outbox.%1$s IS ''refuses TRUNCATE'';', its.name);
    CONTINUE WHEN its.announced IS NULL;
    EXECUTE format(
      'CREATE TRIGGER announce AFTER INSERT OR UPDATE OF %2$s OR DELETE ON outbox.%1$s FOR EACH STATEMENT EXECUTE FUNCTION outbox._announce();
       ALTER TABLE outbox.%1$s ENABLE ALWAYS TRIGGER announce;
       COMMENT ON TRIGGER announce ON outbox.%1$s IS ''tells maintenance and the consumer process about changes'';', its.name, its.announced);
  END LOOP;
END
$$;
