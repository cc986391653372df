-- The tables of expected answers. A source keeps no message that Kafka has, so it has no log to walk. Instead, each
-- expected answer has a row from its enqueue on, and the lock of that row decides between the answer and its timeout.

IF installed IS NULL THEN
  CREATE TABLE outbox._expected_ack (
    topic         text  COLLATE "C" NOT NULL,
    consumer      text  NOT NULL,
    timeout       interval,
    headers       jsonb NOT NULL,
    any_of        jsonb[],  -- the elements of headers, if that is an array
    timeout_since timestamptz,
    awaited       uuid,  -- The shared files name these two, which only the extension uses.
    awaited_since timestamptz,
    PRIMARY KEY (topic, consumer)
  );
  COMMENT ON TABLE outbox._expected_ack IS 'what outbox.expect_ack() has set';

  CREATE TABLE outbox._missing_ack (
    message_id   uuid        NOT NULL,
    id           bigint      NOT NULL,  -- in outbox._outgoing
    enqueued_at  timestamptz NOT NULL,
    told_up_to   bigint      NOT NULL DEFAULT 0,
    published_at timestamptz,  -- NULL: Kafka is not known to have the message
    consumer     text        NOT NULL,
    topic        text        COLLATE "C" NOT NULL,
    key          bytea,
    traceparent  text,
    late_at      timestamptz,
    failed_at    timestamptz,
    error_code   text,
    answered_by  text,  -- a consumer that has answered the message, and was not expected to
    waived_at    timestamptz,
    waived_by    text,
    reason       text,
    acked_at     timestamptz,  -- Only a waived row outlasts its acknowledgement.
    call_at      timestamptz,  -- The shared files name these three, which only the extension uses.
    called_at    timestamptz,
    last_error   text,
    PRIMARY KEY (message_id, consumer)
  ) WITH (vacuum_truncate = off, autovacuum_vacuum_scale_factor = 0.05,
          toast.vacuum_truncate = off, toast.autovacuum_vacuum_scale_factor = 0.05);
  COMMENT ON TABLE outbox._missing_ack IS 'the expected answers that have not come, or were waived';
  ALTER TABLE outbox._missing_ack ALTER key SET STATISTICS 0;

  CREATE TABLE outbox._settled_message (
    message_id   uuid    NOT NULL,
    is_discarded boolean NOT NULL
  ) WITH (vacuum_truncate = off);
  COMMENT ON TABLE outbox._settled_message IS 'messages that have left while a row of their answers was locked';
  ALTER TABLE outbox._settled_message REPLICA IDENTITY FULL;

  CREATE SEQUENCE outbox._ignored_answers;
  COMMENT ON SEQUENCE outbox._ignored_answers IS 'counts the answers from Kafka for whose message nobody waits';

@INCLUDE src/receive/ack/outcome/tables.sql
END IF;

-- enqueue reads these two. They are too small for autovacuum, and without statistics it would take their indexes.
BEGIN
  ANALYZE outbox.settings, outbox._expected_ack;
EXCEPTION WHEN lock_not_available THEN
  NULL;  -- The first run has done it.
END;
