-- outbox.messages as version 0.6 defines it.

CREATE VIEW located_of_0_6 AS
SELECT m.segment, m.id, m.message_id, m.topic, outbox._text(m.key) AS key, outbox._text(b.payload) AS payload,
       m.key AS key_bytes, b.payload AS payload_bytes,
       CASE WHEN m.headers ? 'outbox-removed' THEN nullif(m.headers - 'outbox-removed', '{}')
         ELSE m.headers END AS headers, m.enqueued_at, m.lane,
       CASE WHEN p.id IS NOT NULL THEN 'parked'
            WHEN d.message_id IS NOT NULL AND d.resent_at IS NULL THEN 'dead'
            ELSE outbox._message_state(m.segment, m.lane, m.xid, m.id) END AS state,
       CASE WHEN p.id IS NULL AND (d.message_id IS NULL OR d.resent_at IS NOT NULL)
            THEN outbox._kafka_partition(m.segment, m.lane, m.xid, m.id) END AS kafka_partition,
       CASE WHEN p.id IS NULL AND (d.message_id IS NULL OR d.resent_at IS NOT NULL)
            THEN outbox._kafka_offset(m.segment, m.lane, m.xid, m.id) END AS kafka_offset,
       m.xid, CASE WHEN p.id IS NULL AND (d.message_id IS NULL OR d.resent_at IS NOT NULL)
         THEN (m.headers ->> 'outbox-removed')::bigint END AS removed_digest
FROM outbox._message m
LEFT JOIN outbox._dead_letter d
  ON d.message_id = m.message_id AND d.replayed = coalesce(m.headers ->> 'outbox-replayed', '')
LEFT JOIN outbox._parked p ON p.id = m.id AND p.segment = m.segment
CROSS JOIN LATERAL (
  SELECT CASE WHEN (m.headers ? 'outbox-removed') IS NOT TRUE THEN m.payload
              WHEN p.id IS NOT NULL THEN (SELECT s.payload FROM outbox._parked_message s WHERE s.id = m.id)
              WHEN d.resent_at IS NULL THEN d.payload END) b (payload)
WHERE (d.message_id IS NULL OR d.id = m.id)
  AND ((m.headers ? 'outbox-source') IS NOT TRUE
       OR EXISTS (SELECT FROM outbox._released r WHERE r.message_id = m.message_id AND r.id = m.id OFFSET 0))
  AND outbox._message_state(m.segment, m.lane, m.xid, m.id) IS NOT NULL
UNION ALL
SELECT m.segment, m.id, m.message_id, m.topic, outbox._text(m.key), outbox._text(m.payload), m.key, m.payload,
  m.headers,
       m.enqueued_at, m.lane, 'parked', NULL, NULL, m.xid, NULL
FROM outbox._parked_message m
WHERE to_regclass(format('outbox._message_%s', m.segment)) IS NULL;

CREATE VIEW tracked_of_0_6 AS
SELECT l.segment, l.id, l.xid, l.message_id, l.topic, l.key, l.payload, l.key_bytes, l.payload_bytes, l.headers,
  l.enqueued_at, l.lane,
       CASE WHEN e.topic IS NULL AND g.topic IS NULL OR l.state <> 'published' THEN l.state
            WHEN e.topic IS NOT NULL AND (
              SELECT every(EXISTS (SELECT FROM outbox._ack a
                WHERE a.message_id = l.message_id AND a.consumer = x.consumer OFFSET 0))
              FROM outbox._expected_ack x WHERE x.topic = l.topic AND coalesce(l.headers, '{}') @> x.headers)
                THEN 'acked'
            WHEN g.topic IS NOT NULL AND l.kafka_offset < g.committed[l.kafka_partition + 1] THEN 'delivered'
            ELSE 'published' END AS state,
       l.kafka_partition, l.kafka_offset, l.removed_digest IS NOT NULL AS payload_removed
FROM located_of_0_6 l
LEFT JOIN (SELECT DISTINCT x.topic FROM outbox._expected_ack x) e ON e.topic = l.topic
LEFT JOIN (SELECT p.topic, array_agg(p.committed ORDER BY p.n) AS committed
           FROM (SELECT x.topic, o.n, min(coalesce(y.committed[o.n], 0)) AS committed
                 FROM outbox._watched_group x JOIN outbox._watched_group y USING (topic),
                   unnest(x.committed) WITH ORDINALITY o (committed, n)
                 GROUP BY x.topic, o.n) p
           GROUP BY p.topic) g ON g.topic = l.topic;

CREATE VIEW messages_of_0_6 AS
SELECT m.message_id, m.topic, m.key, m.payload, CASE WHEN r.may_read THEN m.key_bytes END AS key_bytes,
       CASE WHEN r.may_read THEN m.payload_bytes END AS payload_bytes, CASE WHEN r.may_read
         THEN m.headers END AS headers,
       m.enqueued_at, m.lane, m.state, m.kafka_partition, m.kafka_offset, m.payload_removed
FROM (SELECT l.message_id, l.topic, l.key, l.payload, l.key_bytes, l.payload_bytes, l.headers, l.enqueued_at, l.lane,
  l.state,
             l.kafka_partition, l.kafka_offset, l.payload_removed
      FROM tracked_of_0_6 l
      UNION ALL
      SELECT s.message_id, s.topic, s.key, s.payload, s.key_bytes, s.payload_bytes, s.headers, s.enqueued_at, NULL,
        'scheduled', NULL, NULL, false
      FROM outbox.scheduled_messages s) m,
     (SELECT CASE WHEN has_function_privilege('outbox._headers_in'::regproc, 'EXECUTE')
                  THEN has_table_privilege('outbox.messages'::text, 'SELECT')
                  ELSE has_function_privilege('outbox._message_state'::regproc, 'EXECUTE') END) r (may_read)
WHERE r.may_read;
