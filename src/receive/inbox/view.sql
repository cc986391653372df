-- What waits in the inbox, for people, metrics and alerts.

CREATE VIEW outbox.inbox WITH (security_barrier) AS
SELECT record.record_id, record.subscription, its.topic, record.partition, record."offset",
       outbox._text(record.key) AS key, outbox._text(record.payload) AS payload,
       record.key AS key_bytes, record.payload AS payload_bytes, record.headers, record."timestamp",
       coalesce(record.headers #>> '{id, -1}', record.headers ->> 'id') AS message_id,
       CASE WHEN record.state = 'dead' THEN 'dead'
            WHEN record.is_rewound THEN 'rewound'
            WHEN record.state = 'failed' THEN 'failed'
            WHEN record.state IN ('leased', 'snoozed') AND record.due_at > statement_timestamp()
              THEN record.state COLLATE "default"
            WHEN first.has_failed AND first.record_id <> record.record_id THEN 'held'
            ELSE 'waiting' END AS state,
       record.attempts, record.error_code, record.reason AS last_error, record.last_failed_at AS last_error_at,
       record.due_at AS next_attempt_at, nullif(first.record_id, record.record_id) AS waits_behind, record.read_at
FROM outbox._inbox AS record
JOIN outbox._subscription AS its ON its.name = record.subscription
LEFT JOIN LATERAL (SELECT record_id, first_failed_at IS NOT NULL AS has_failed FROM outbox._inbox
                   WHERE record.state = 'queued' AND subscription = record.subscription AND key_hash = record.key_hash
                   ORDER BY id LIMIT 1) AS first ON true
WHERE 'outbox.inbox' IN (TABLE outbox._views_shown_whole) OR its.name IN (TABLE outbox._own_subscriptions);
COMMENT ON VIEW outbox.inbox IS 'the records that subscriptions have read and not finished';
COMMENT ON COLUMN outbox.inbox.record_id IS 'what outbox.discard_record() takes';
COMMENT ON COLUMN outbox.inbox.subscription IS 'name of the subscription';
COMMENT ON COLUMN outbox.inbox.topic IS 'Kafka topic';
COMMENT ON COLUMN outbox.inbox.partition IS 'partition of the record';
COMMENT ON COLUMN outbox.inbox."offset" IS 'offset of the record';
COMMENT ON COLUMN outbox.inbox.key IS 'key as text, NULL where it is not text';
COMMENT ON COLUMN outbox.inbox.payload IS 'payload as text, NULL where it is not text';
COMMENT ON COLUMN outbox.inbox.key_bytes IS 'key byte for byte';
COMMENT ON COLUMN outbox.inbox.payload_bytes IS 'payload byte for byte; NULL is a tombstone';
COMMENT ON COLUMN outbox.inbox.headers IS 'headers as a function gets them';
COMMENT ON COLUMN outbox.inbox."timestamp" IS 'timestamp of the record';
COMMENT ON COLUMN outbox.inbox.message_id IS 'its header id';
COMMENT ON COLUMN outbox.inbox.state IS 'waiting, leased, snoozed, failed, held, dead or rewound';
COMMENT ON COLUMN outbox.inbox.attempts IS 'how often it was tried';
COMMENT ON COLUMN outbox.inbox.error_code IS 'code of the last error';
COMMENT ON COLUMN outbox.inbox.last_error IS 'the last error, in words';
COMMENT ON COLUMN outbox.inbox.last_error_at IS 'when that was';
COMMENT ON COLUMN outbox.inbox.next_attempt_at IS 'from when it can be taken; NULL while it has no time yet';
COMMENT ON COLUMN outbox.inbox.waits_behind IS 'record_id of the first record of its key, if that is another';
COMMENT ON COLUMN outbox.inbox.read_at IS 'when the subscription has read it from Kafka';

-- Only the first record of a key can have failed. Those behind it are held.
CREATE VIEW outbox._inbox_counts AS
SELECT subscription, sum(records)::bigint AS records, sum(bytes) AS bytes, sum(dead)::bigint AS dead,
       coalesce(sum(records - failed) FILTER (WHERE is_held), 0)::bigint AS held,
       sum(CASE WHEN is_held THEN records ELSE failed END) AS stuck,
       sum(CASE WHEN is_held THEN bytes ELSE failed_bytes END) AS stuck_bytes,
       min(waiting_since) AS waiting_since, min(failing_since) AS failing_since,
       max(last_failed_at) AS last_failed_at, min(next_attempt_at) AS next_attempt_at
FROM (SELECT subscription, count(*) AS records, sum(bytes) AS bytes, count(first_failed_at) AS failed,
             key_hash IS NOT NULL AND count(first_failed_at) > 0 AS is_held,
             sum(bytes) FILTER (WHERE first_failed_at IS NOT NULL) AS failed_bytes,
             count(*) FILTER (WHERE state = 'dead') AS dead,
             min(read_at) FILTER (WHERE state <> 'dead') AS waiting_since,
             min(first_failed_at) FILTER (WHERE state NOT IN ('dead', 'snoozed')) AS failing_since,
             min(due_at) FILTER (WHERE state = 'failed') AS next_attempt_at,
             max(last_failed_at) AS last_failed_at
      FROM outbox._inbox
      GROUP BY subscription, key_hash) AS of_key
GROUP BY subscription;
COMMENT ON VIEW outbox._inbox_counts IS 'the figures of each inbox; stuck: failed, dead and held records together';

-- The last records that can still be finished trickle through a nearly full inbox, so nine tenths count as full.
CREATE VIEW outbox._inbox_problems AS
SELECT problem.code, its.name COLLATE "default" AS subject, problem.since, problem.text,
       CASE WHEN problem.code <> 'subscription_failing' THEN 'inbox ' || its.name COLLATE "default" END AS broken
FROM outbox._subscription AS its
JOIN outbox._inbox_counts AS inbox ON inbox.subscription = its.name,
     LATERAL (SELECT 'inbox_full', inbox.last_failed_at,
                     format('%s failed, dead and held records fill its inbox, see outbox.inbox', inbox.stuck)
              WHERE inbox.stuck >= 0.9 * its.inbox_limit OR inbox.stuck_bytes >= 0.9 * (TABLE outbox._inbox_limits)
              UNION ALL
              SELECT 'inbox_unattended', its.front_since, 'no program takes its next record'
              WHERE (its.handler).function IS NULL
                AND its.front_since NOT BETWEEN now() - interval '2 s' AND clock_timestamp()
                AND NOT its.stopped
              UNION ALL
              SELECT 'subscription_failing', inbox.failing_since, 'a record keeps failing, see outbox.inbox'
              WHERE inbox.failing_since IS NOT NULL AND its.since IS NULL) AS problem (code, since, text)
WHERE NOT its.paused;
COMMENT ON VIEW outbox._inbox_problems IS 'the rows of outbox._consumer_problems about inboxes';
