-- The tables of outcomes. ../README.md explains them.

CREATE TABLE outbox._outcome_subscription (
  name   text        COLLATE "C" PRIMARY KEY,
  topic  text        COLLATE "C" NOT NULL,
  number bigint      NOT NULL,
  since  timestamptz NOT NULL DEFAULT clock_timestamp()
);
CREATE INDEX _outcome_subscription_topic ON outbox._outcome_subscription (topic);
COMMENT ON TABLE outbox._outcome_subscription IS
  'the subscriptions of outbox.subscribe_outcomes(); number ascends in the order in which they were committed';

CREATE TABLE outbox._outcome (
  number      bigint      NOT NULL,
  id          bigint      NOT NULL,
  noted_at    timestamptz NOT NULL DEFAULT clock_timestamp(),
  message_id  uuid        NOT NULL,
  consumer    text        NOT NULL,
  outcome     text        NOT NULL,
  error_code  text,
  traceparent text,
  key         bytea,
  result      text,
  PRIMARY KEY (number, id)
) WITH (vacuum_truncate = off, toast.vacuum_truncate = off);
COMMENT ON TABLE outbox._outcome IS 'outcomes on their way into the inbox of the subscription with this number';
ALTER TABLE outbox._outcome ALTER key SET STATISTICS 0, ALTER result SET STATISTICS 0;

CREATE INDEX _missing_ack_timed ON outbox._missing_ack (topic, consumer, published_at)
WHERE published_at IS NOT NULL AND coalesce(late_at, failed_at, waived_at) IS NULL;
CREATE INDEX _missing_ack_told ON outbox._missing_ack (topic, told_up_to)
WHERE coalesce(late_at, failed_at) IS NOT NULL AND waived_at IS NULL;
