-- These tables say how far consumer groups are, and who has acknowledged a message. consume/ writes them.

CREATE TABLE outbox._watched_group (
  topic      text COLLATE "C" NOT NULL,
  name       text NOT NULL,
  version    uuid NOT NULL DEFAULT gen_random_uuid(),
  committed  bigint[],
  end_offset bigint[],
  error      text,
  PRIMARY KEY (topic, name)
) WITH (fillfactor = 50);
COMMENT ON TABLE outbox._watched_group IS 'what outbox.watch_group() has set, with the offsets that Kafka told last; element 1 is partition 0';

CREATE TABLE outbox._expected_ack (
  topic         text COLLATE "C" NOT NULL,
  consumer      text NOT NULL,
  timeout       interval,
  from_id       bigint NOT NULL,
  awaited       uuid,
  awaited_since timestamptz,
  settled_id    bigint NOT NULL,
  drawn_id      bigint NOT NULL,
  drawn_at      timestamptz NOT NULL,
  headers       jsonb NOT NULL DEFAULT '{}',  -- only of messages that have these
  walked_id     bigint,  -- see late_ack.sql
  PRIMARY KEY (topic, consumer)
) WITH (fillfactor = 50);
COMMENT ON TABLE outbox._expected_ack IS 'what outbox.expect_ack() has set. Messages before from_id need no acknowledgement any more; awaited is the first that does. No message up to settled_id can still be committed; drawn_id was the newest id at drawn_at';

CREATE TABLE outbox._ack (
  acked_at   timestamptz NOT NULL,
  message_id uuid        NOT NULL,
  segment    integer     NOT NULL,
  consumer   text        NOT NULL,
  result     jsonb,
  PRIMARY KEY (message_id, consumer)
);
CREATE INDEX _ack_segment ON outbox._ack (segment);
COMMENT ON TABLE outbox._ack IS 'the first acknowledgement of each message and consumer; kept as long as the segment of the message';

CREATE VIEW outbox.consumer_groups AS
SELECT g.topic COLLATE "default" AS topic, g.name AS "group", (o.n - 1)::integer AS partition, o.committed AS committed_offset, o.end_offset,
       o.end_offset - o.committed AS lag, g.error AS last_error
FROM outbox._watched_group g LEFT JOIN LATERAL unnest(g.committed, g.end_offset) WITH ORDINALITY o (committed, end_offset, n) ON true;
COMMENT ON VIEW outbox.consumer_groups IS 'a row for each partition of the groups of outbox.watch_group(); Kafka is asked about once a second';
COMMENT ON COLUMN outbox.consumer_groups.topic IS 'Kafka topic';
COMMENT ON COLUMN outbox.consumer_groups."group" IS 'group.id of the consumers';
COMMENT ON COLUMN outbox.consumer_groups.partition IS 'NULL until Kafka has answered';
COMMENT ON COLUMN outbox.consumer_groups.committed_offset IS 'the next offset that the group reads; NULL: it has committed none';
COMMENT ON COLUMN outbox.consumer_groups.end_offset IS 'the next offset that is written';
COMMENT ON COLUMN outbox.consumer_groups.lag IS 'end_offset less committed_offset, as kafka-consumer-groups.sh shows it';
COMMENT ON COLUMN outbox.consumer_groups.last_error IS 'why the offsets are not current; NULL: Kafka has answered';
