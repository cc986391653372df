-- outbox.subscriptions. The extension and the script of a source each tell how the reader of a subscription is doing.

CREATE VIEW outbox.subscriptions WITH (security_barrier) AS
SELECT s.name, s.topic, (s.handler).function, (s.handler).role,
       CASE WHEN s.stopped THEN 'stopped' WHEN s.paused THEN 'paused'
            WHEN s.reader_state IS NOT NULL THEN s.reader_state
            WHEN s.code IS NOT NULL OR p.failing THEN 'backing_off'
            WHEN p.lag IS NULL AND outcomes.name IS NULL THEN 'starting' ELSE 'running' END AS state,
       coalesce(s.reader_code, s.code,
                CASE WHEN p.failing THEN 'record_failed' WHEN f.is_full THEN 'inbox_full' END) AS code,
       coalesce(s.reader_reason, s.reason, CASE WHEN p.failing THEN s.last_error END,
                CASE WHEN f.is_full THEN 'reading waits until records leave its inbox, see outbox.inbox' END,
                CASE WHEN p.lag > 0 THEN s.reason_of_lag END) AS reason,
       p.position,
       CASE WHEN NOT f.fresh THEN NULL WHEN outcomes.name IS NULL THEN p.lag
            ELSE (SELECT count(*) FROM outbox._outcome WHERE number = outcomes.number) END AS lag,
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
       i.waiting_since, s.ack_topic, nullif(s.consumer_group, '') AS consumer_group,
       coalesce((SELECT consumer FROM outbox._consumer_member WHERE subscription = s.name), s.name) AS consumer,
       outcomes.name IS NOT NULL AS gets_outcomes
FROM outbox._subscriptions_with_readers s
LEFT JOIN outbox._outcome_subscription AS outcomes ON outcomes.name = s.name
LEFT JOIN outbox._inbox_counts i ON i.subscription = s.name
LEFT JOIN (SELECT q.subscription, jsonb_object_agg(q.partition, q.next) AS position, bool_or(q.attempts > 0) AS failing,
                  CASE WHEN every(q.end_offset - q.next IS NOT NULL)
                       THEN sum(greatest(q.end_offset - q.next, 0))::bigint END AS lag,
                  min(q.next_attempt_at) AS next_attempt_at
           FROM outbox._position q GROUP BY q.subscription) p ON p.subscription = s.name
LEFT JOIN (SELECT r.subscription, count(*) AS records FROM outbox._dead_record r
           WHERE r.settled_at IS NULL GROUP BY r.subscription) d
  ON d.subscription = s.name,
LATERAL (SELECT s.is_read AND NOT s.stopped,
                (i.records >= s.inbox_limit OR i.bytes >= (TABLE outbox._inbox_limits))
                AND outcomes.name IS NULL) f (fresh, is_full)
WHERE 'outbox.subscriptions' IN (TABLE outbox._views_shown_whole) OR s.name IN (TABLE outbox._own_subscriptions);
COMMENT ON VIEW outbox.subscriptions IS 'a row for each subscription: how far it is, and what is in its way';
COMMENT ON COLUMN outbox.subscriptions.name IS 'name of the subscription';
COMMENT ON COLUMN outbox.subscriptions.topic IS 'Kafka topic';
COMMENT ON COLUMN outbox.subscriptions.function IS 'what is called for each record; NULL: programs take them';
COMMENT ON COLUMN outbox.subscriptions.role IS 'as whom it is called';
COMMENT ON COLUMN outbox.subscriptions.state IS
  'starting, running, backing_off, paused or stopped; or why its process does not work, as in outbox.workers';
COMMENT ON COLUMN outbox.subscriptions.code IS 'the reason in a word, for programs';
COMMENT ON COLUMN outbox.subscriptions.reason IS 'what is in its way now';
COMMENT ON COLUMN outbox.subscriptions.position IS 'the next offset of each partition';
COMMENT ON COLUMN outbox.subscriptions.lag IS
  'offsets between the positions and the ends of the partitions, also behind an open transaction; NULL: not known '
  'now, see reason';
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
COMMENT ON COLUMN outbox.subscriptions.consumer IS
  'the name under which it answers, and which outbox.receive() also takes';
COMMENT ON COLUMN outbox.subscriptions.gets_outcomes IS
  'it gets the outcomes of the messages of its topic, and reads nothing from Kafka';
