-- The views below outbox.messages. send/search/ finds the pages that they have to read.

-- A dead letter stands for the row with its id, and hides the earlier rows of a message that was resent. A message of a
-- source that is not in outbox._released has lapsed. outbox.adopt() has copied the rows that have no state, and those
-- are only in segments of earlier generations. Where a row has lost its payload (operate/maintain/payload_removal.hpp),
-- a parked or dead message shows that of its copy.
CREATE VIEW outbox._logged_message AS
SELECT m.segment, m.id, m.xid, m.lane, m.message_id, m.topic, m.key,
       CASE WHEN (m.headers ? 'outbox-removed') IS NOT TRUE THEN m.payload
            WHEN parked.id IS NOT NULL THEN (SELECT payload FROM outbox._parked_message AS saved WHERE saved.id = m.id)
            WHEN letter.resent_at IS NULL THEN letter.payload END AS payload,
       CASE WHEN m.headers ? 'outbox-removed' THEN nullif(m.headers - 'outbox-removed', '{}')
            ELSE m.headers END AS headers,
       m.enqueued_at,
       CASE WHEN letter.message_id IS NOT NULL AND letter.resent_at IS NULL THEN 'dead'
            WHEN parked.id IS NOT NULL THEN 'parked'
            ELSE outbox._message_state(m.segment, m.lane, m.xid, m.id) END AS state,
       parked.id IS NOT NULL OR letter.message_id IS NOT NULL AND letter.resent_at IS NULL AS has_failed,
       (m.headers ->> 'outbox-removed')::bigint AS digest
FROM outbox._message AS m
LEFT JOIN outbox._dead_letter AS letter
  ON letter.message_id = m.message_id AND letter.replayed = coalesce(m.headers ->> 'outbox-replayed', '')
LEFT JOIN outbox._parked AS parked ON parked.id = m.id AND parked.segment = m.segment
WHERE (letter.message_id IS NULL OR letter.id = m.id)
  AND ((m.headers ? 'outbox-source') IS NOT TRUE
       OR EXISTS (SELECT FROM outbox._released r WHERE r.message_id = m.message_id AND r.id = m.id OFFSET 0))
  AND (m.segment > (SELECT coalesce(max(segment), 0) FROM outbox._segment
                    WHERE generation < (SELECT max(generation) FROM outbox._segment))
       OR outbox._message_state(m.segment, m.lane, m.xid, m.id) IS NOT NULL);
COMMENT ON VIEW outbox._logged_message IS 'the rows of the log that stand for messages, with their states';

CREATE VIEW outbox._saved_message AS
SELECT * FROM outbox._parked_message WHERE to_regclass(format('outbox._message_%s', segment)) IS NULL;
COMMENT ON VIEW outbox._saved_message IS 'the parked messages whose segment is gone';

-- Parked and dead messages have no receipt, so it is not looked for.
CREATE VIEW outbox._located_message AS
SELECT segment, id, message_id, topic, outbox._text(key) AS key, outbox._text(payload) AS payload,
       key AS key_bytes, payload AS payload_bytes, headers, enqueued_at, lane, state,
       CASE WHEN NOT has_failed THEN outbox._kafka_partition(segment, lane, xid, id) END AS kafka_partition,
       CASE WHEN NOT has_failed THEN outbox._kafka_offset(segment, lane, xid, id) END AS kafka_offset,
       xid, CASE WHEN NOT has_failed THEN digest END AS removed_digest
FROM outbox._logged_message
UNION ALL
SELECT segment, id, message_id, topic, outbox._text(key), outbox._text(payload), key, payload, headers, enqueued_at,
       lane, 'parked', NULL, NULL, xid, NULL
FROM outbox._saved_message;
COMMENT ON VIEW outbox._located_message IS 'messages with the place of their row';

-- Acknowledgements and offsets are looked up for each message, and only in topics that ask for them: a join would read
-- all of them. NULLIF changes nothing, but marks the state for send/search/conditions.cpp.
CREATE VIEW outbox._message_parts AS
SELECT m.segment, m.id, m.xid, m.lane, m.message_id, m.topic, m.key, m.payload, m.headers, m.enqueued_at,
       nullif(CASE
         WHEN m.topic <> ALL (ARRAY(SELECT topic FROM outbox._expected_ack
                                    UNION SELECT topic FROM outbox._watched_group)) THEN m.state
         WHEN m.state <> 'published' THEN m.state
         WHEN (SELECT every(EXISTS (SELECT FROM outbox._ack AS ack
                                    WHERE ack.message_id = m.message_id AND ack.consumer = expected.consumer OFFSET 0))
               FROM outbox._expected_ack AS expected
               WHERE expected.topic = m.topic
                 AND coalesce(m.headers, '{}') @> ANY (coalesce(any_of, ARRAY[expected.headers]))) THEN 'acked'
         WHEN (SELECT every(coalesce(outbox._kafka_offset(m.segment, m.lane, m.xid, m.id)
                                     < watched.committed[outbox._kafka_partition(m.segment, m.lane, m.xid, m.id) + 1],
                                     false))
               FROM outbox._watched_group AS watched
               WHERE watched.topic = m.topic) THEN 'delivered'
         ELSE 'published' END, 'outbox state') AS state,
       NOT m.has_failed AS may_have_receipt, NOT m.has_failed AND m.digest IS NOT NULL AS payload_removed
FROM outbox._logged_message AS m
UNION ALL
SELECT segment, id, xid, lane, message_id, topic, key, payload, headers, enqueued_at, 'parked', false, false
FROM outbox._saved_message
UNION ALL
SELECT NULL, NULL, NULL, NULL, message_id, topic, key, payload, headers, enqueued_at, 'scheduled', false, false
FROM outbox._scheduled;
COMMENT ON VIEW outbox._message_parts IS
  'all messages, with the states beyond published: delivered to all watched groups, acked by all who are expected to';

-- The costly columns stand above the UNION, where the planner can leave them until after a sort.
CREATE VIEW outbox._tracked_message AS
SELECT segment, id, xid, message_id, topic, outbox._text(key) AS key, outbox._text(payload) AS payload,
       key AS key_bytes, payload AS payload_bytes, headers, enqueued_at, lane, state,
       CASE WHEN may_have_receipt THEN outbox._kafka_partition(segment, lane, xid, id) END AS kafka_partition,
       CASE WHEN may_have_receipt THEN outbox._kafka_offset(segment, lane, xid, id) END AS kafka_offset,
       payload_removed
FROM outbox._message_parts;
COMMENT ON VIEW outbox._tracked_message IS
  'outbox.messages without its check of rights, and with the place of each row';
