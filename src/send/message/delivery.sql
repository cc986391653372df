-- These tables say how far consumer groups are, and who has acknowledged a message. receive/ack/ writes them.

CREATE TABLE outbox._watched_group (
  topic         text COLLATE "C" NOT NULL,
  name          text NOT NULL,
  version       uuid NOT NULL DEFAULT gen_random_uuid(),
  committed     bigint[],
  end_offset    bigint[],
  error         text,
  error_since   timestamptz,
  first_offset  bigint[],
  waiting_since timestamptz[],  -- since when records wait at this committed offset; NULL: none does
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
  late          uuid,  -- the first message that is in Kafka for longer than the timeout, and not acknowledged
  late_since    timestamptz,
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
