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
  void_commit   bigint[],  -- a committed offset that was beyond the end, for as long as it stays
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
  walked_id     bigint,  -- see walk.sql
  late          uuid,  -- unused, like the next one: older dumps name them
  late_since    timestamptz,
  any_of        jsonb[],  -- the elements of headers, if that is an array
  timeout_since timestamptz,  -- A shorter timeout makes answers late at this time, and not in the past.
  checked_id    bigint NOT NULL DEFAULT 0,  -- see walk.sql
  PRIMARY KEY (topic, consumer)
) WITH (fillfactor = 50);
COMMENT ON TABLE outbox._expected_ack IS 'what outbox.expect_ack() has set, and how far the log was searched for it';

CREATE TABLE outbox._ack (
  acked_at   timestamptz NOT NULL,
  message_id uuid        NOT NULL,
  segment    integer     NOT NULL,
  consumer   text        NOT NULL,
  result     jsonb,
  came_after text,  -- 'failed' or 'late', if the answer was missing in that way before
  PRIMARY KEY (message_id, consumer)
);
CREATE INDEX _ack_segment ON outbox._ack (segment);
COMMENT ON TABLE outbox._ack IS 'the first acknowledgement of each message and consumer; kept as long as the segment of the message';

CREATE TABLE outbox._missing_ack (
  message_id   uuid        NOT NULL,
  consumer     text        NOT NULL,
  topic        text        COLLATE "C" NOT NULL,
  key          bytea,
  enqueued_at  timestamptz NOT NULL,
  segment      integer     NOT NULL,
  lane         integer     NOT NULL,
  xid          xid8        NOT NULL,
  id           bigint      NOT NULL,
  published_at timestamptz,  -- NULL: Kafka is not known to have the message
  call_at      timestamptz,  -- when the function of outbox.on_missing_ack() is due
  failed_at    timestamptz,
  error_code   text,
  called_at    timestamptz,
  attempts     integer     NOT NULL DEFAULT 0,
  last_error   text,
  waived_at    timestamptz,
  waived_by    text,
  reason       text,  -- of the waiver; NULL once an operator has deleted that
  acked_at     timestamptz,  -- Only a waived row outlasts its acknowledgement.
  traceparent  text,  -- This column and the next two are for outcomes (receive/ack/outcome/note.sql).
  late_at      timestamptz,
  told_up_to   bigint      NOT NULL DEFAULT 0,
  PRIMARY KEY (message_id, consumer)
) WITH (vacuum_truncate = off);
CREATE INDEX _missing_ack_open ON outbox._missing_ack (topic, consumer, id) WHERE waived_at IS NULL;
CREATE INDEX _missing_ack_held ON outbox._missing_ack (topic, consumer, id) WHERE published_at IS NULL;
CREATE INDEX _missing_ack_call ON outbox._missing_ack (topic, call_at) WHERE call_at IS NOT NULL;
COMMENT ON TABLE outbox._missing_ack IS
  'acknowledgements that are late, failed or waived, or whose message is held up or has left the log';
ALTER TABLE outbox._missing_ack ALTER key SET STATISTICS 0, ALTER last_error SET STATISTICS 0;

-- An acknowledgement cannot delete a row that is inserted at the same time, so the row alone proves nothing.
CREATE VIEW outbox._open_acks AS
SELECT message_id, consumer, topic, key, enqueued_at, segment, lane, xid, id, published_at, call_at, failed_at,
       error_code, called_at, attempts, last_error, waived_at, waived_by, reason, acked_at,
       least(published_at + timeout, late_at) AS due_at,
       CASE WHEN failed_at IS NOT NULL THEN 'failed'
            WHEN late_at IS NOT NULL OR published_at + timeout <= statement_timestamp() THEN 'late'
            ELSE 'waiting' END AS state
FROM outbox._missing_ack AS missing
JOIN outbox._expected_ack USING (topic, consumer)
WHERE waived_at IS NULL
  AND NOT EXISTS (SELECT FROM outbox._ack
                  WHERE message_id = missing.message_id AND consumer = missing.consumer OFFSET 0);
COMMENT ON VIEW outbox._open_acks IS 'the rows of outbox._missing_ack that are still waited for';
