-- The tables of subscriptions, inboxes and expected answers, as 1.0 has them.

IF installed < '{0,9}' THEN
  CREATE TYPE outbox._handler AS (function text, role text, owner text, search_path text);
  COMMENT ON TYPE outbox._handler IS
    'a function, the role that it runs as, who owned it when it was registered, and the search_path at that time';

  CREATE TYPE outbox._answer AS (partition integer, first_offset bigint, end_offset bigint,
                                 at_time bigint, committed bigint);
  COMMENT ON TYPE outbox._answer IS 'what Kafka has told of a partition';

  CREATE TABLE outbox._subscription (
    name          text        COLLATE "C" PRIMARY KEY WITH (deduplicate_items = off),
    topic         text        NOT NULL,
    handler       outbox._handler NOT NULL,
    start_at      timestamptz NOT NULL,
    attempts      integer     NOT NULL,
    backoff       interval    NOT NULL,
    backoff_cap   interval    NOT NULL,
    batch_size    integer     NOT NULL,
    timeout       interval    NOT NULL,
    deduplicate   boolean     NOT NULL,
    version       uuid        NOT NULL DEFAULT gen_random_uuid(),
    paused        boolean     NOT NULL DEFAULT false,
    stopped       boolean     NOT NULL DEFAULT false,
    code          text,
    reason        text,
    since         timestamptz,
    last_error    text,
    last_error_at timestamptz,
    consumed      bigint      NOT NULL DEFAULT 0,
    rate          real        NOT NULL DEFAULT 0,
    rated         bigint      NOT NULL DEFAULT 0,
    rated_at      timestamptz,
    role_id       text,
    deduplicated  bigint      NOT NULL DEFAULT 0,
    ordering      text        NOT NULL DEFAULT 'partition',
    inbox_limit   integer     NOT NULL DEFAULT 100000,
    front         timestamptz,
    front_since   timestamptz,
    ack_topic     text,
    consumer_group text,
    skips_expired boolean     NOT NULL DEFAULT false
  ) WITH (fillfactor = 20);
  CREATE INDEX _subscription_version ON outbox._subscription (version) WITH (deduplicate_items = off);
  COMMENT ON TABLE outbox._subscription IS
    'what outbox.subscribe() has set, and how it goes. start_at: -infinity is earliest, infinity latest; code, reason, '
    'since: its trouble with Kafka or its function; rated: consumed at rated_at';

  CREATE TABLE outbox._position (
    subscription    text    COLLATE "C" NOT NULL,
    partition       integer NOT NULL,
    next            bigint,
    start_at        timestamptz,
    end_offset      bigint,
    began_before_ms bigint,
    attempts        integer NOT NULL DEFAULT 0,
    first_failed_at timestamptz,
    next_attempt_at timestamptz,
    last_offset      bigint,
    last_fingerprint bigint,
    last_ms          bigint,
    waiting_since    timestamptz,
    crashed_at       bigint,
    read_in_this_log bigint,
    keys_have_moved  boolean NOT NULL DEFAULT false,
    PRIMARY KEY (subscription, partition) WITH (deduplicate_items = off)
  ) WITH (fillfactor = 20);
  COMMENT ON TABLE outbox._position IS
    'the next offset of each partition, NULL until Kafka has told where start_at is, and the failed attempts of its '
    'record';

  CREATE TABLE outbox._consumer_member (
    subscription text COLLATE "C" PRIMARY KEY,
    consumer     text COLLATE "C" NOT NULL
  );
  CREATE INDEX _consumer_member_consumer ON outbox._consumer_member (consumer);
  COMMENT ON TABLE outbox._consumer_member IS 'the subscriptions whose consumer has another name than they have';

  CREATE TABLE outbox._consumed_id (
    consumed_at  timestamptz NOT NULL,
    "offset"     bigint      NOT NULL,
    partition    integer     NOT NULL,
    subscription text        COLLATE "C" NOT NULL,
    id           bytea       NOT NULL,
    PRIMARY KEY (subscription, id)
  ) WITH (vacuum_truncate = off, autovacuum_vacuum_scale_factor = 0.02);
  CREATE INDEX _consumed_id_oldest ON outbox._consumed_id (consumed_at);
  COMMENT ON TABLE outbox._consumed_id IS
    'the headers id that each subscription has consumed, and where; for outbox.inbox_retention';

  CREATE TABLE outbox._dead_record (
    subscription    text        COLLATE "C" NOT NULL,
    topic           text        NOT NULL,
    partition       integer     NOT NULL,
    "offset"        bigint      NOT NULL,
    key             bytea,
    payload         bytea,
    headers         jsonb       NOT NULL,
    "timestamp"     timestamptz,
    error_code      text        NOT NULL,
    reason          text        NOT NULL,
    attempts        integer     NOT NULL,
    first_failed_at timestamptz NOT NULL,
    last_failed_at  timestamptz NOT NULL DEFAULT now(),
    record_id       uuid        PRIMARY KEY DEFAULT gen_random_uuid(),
    settled_at      timestamptz,
    settled_by      text,
    discard_reason  text
  );
  COMMENT ON TABLE outbox._dead_record IS
    'records that have used up their attempts; settled_at: when an operator has resent or discarded it';
  ALTER TABLE outbox._dead_record
    ALTER key SET STATISTICS 0, ALTER payload SET STATISTICS 0, ALTER headers SET STATISTICS 0,
    ALTER reason SET STATISTICS 0;
  CREATE SEQUENCE outbox._inbox_id AS bigint;
  COMMENT ON SEQUENCE outbox._inbox_id IS 'the order in which records have entered the inbox';

  CREATE TABLE outbox._inbox (
    record_id       uuid        PRIMARY KEY DEFAULT gen_random_uuid(),
    id              bigint      NOT NULL,
    due_at          timestamptz,
    subscription    text        COLLATE "C" NOT NULL,
    state           text        COLLATE "C" NOT NULL,
    key_hash        bytea,
    lease           text,
    is_rewound      boolean     NOT NULL DEFAULT false,
    leases          integer     NOT NULL DEFAULT 0,
    attempts        integer     NOT NULL DEFAULT 0,
    bytes           integer     NOT NULL,
    partition       integer     NOT NULL,
    "offset"        bigint      NOT NULL,
    fingerprint     bigint,
    read_at         timestamptz NOT NULL DEFAULT now(),
    "timestamp"     timestamptz,
    due_before_seek timestamptz,
    first_failed_at timestamptz,
    last_failed_at  timestamptz,
    error_code      text,
    reason          text,
    key             bytea,
    payload         bytea,
    headers         jsonb       NOT NULL
  ) WITH (vacuum_truncate = off, toast.vacuum_truncate = off, autovacuum_vacuum_scale_factor = 0.02);
  CREATE INDEX _inbox_due ON outbox._inbox (subscription, due_at) WHERE due_at IS NOT NULL;
  CREATE INDEX _inbox_key ON outbox._inbox (subscription, key_hash, id);
  CREATE INDEX _inbox_rewound ON outbox._inbox (subscription, partition, "offset") WHERE is_rewound;
  COMMENT ON TABLE outbox._inbox IS 'the records that subscriptions have read and not finished';
  ALTER TABLE outbox._inbox
    ALTER key SET STATISTICS 0, ALTER key_hash SET STATISTICS 0, ALTER payload SET STATISTICS 0,
    ALTER headers SET STATISTICS 0, ALTER reason SET STATISTICS 0;

  DO $$
  BEGIN
    IF 'lz4' IN (SELECT unnest(enumvals) FROM pg_settings WHERE name = 'default_toast_compression') THEN
      ALTER TABLE outbox._inbox ALTER payload SET COMPRESSION lz4;
    END IF;
  END
  $$;

  CREATE TABLE outbox._key_note (
    subscription text        COLLATE "C" NOT NULL,
    key_hash     bytea       NOT NULL,
    after_id     bigint      NOT NULL,
    noted_at     timestamptz NOT NULL DEFAULT clock_timestamp(),
    xid          xid8        NOT NULL DEFAULT pg_current_xact_id()
  ) WITH (vacuum_truncate = off, autovacuum_vacuum_scale_factor = 0.02);
  CREATE INDEX _key_note_oldest ON outbox._key_note (subscription, noted_at);
  COMMENT ON TABLE outbox._key_note IS 'keys whose first record in the inbox may still be queued';
  ALTER TABLE outbox._key_note REPLICA IDENTITY FULL, ALTER key_hash SET STATISTICS 0;

  CREATE TABLE outbox._unconsumed (
    subscription text   COLLATE "C" NOT NULL,
    records      bigint NOT NULL
  ) WITH (vacuum_truncate = off);
  COMMENT ON TABLE outbox._unconsumed IS
    'records that have left the inbox without effect, until they are subtracted from outbox._subscription.consumed';
  ALTER TABLE outbox._unconsumed REPLICA IDENTITY FULL;

  ALTER SEQUENCE outbox._inbox_id OWNED BY outbox._inbox.id;

  ALTER TABLE outbox._inbox SET (toast.autovacuum_vacuum_scale_factor = 0.02);
  ALTER TABLE outbox._key_note SET (toast.vacuum_truncate = off, toast.autovacuum_vacuum_scale_factor = 0.02);
  ALTER TABLE outbox._consumed_id SET (toast.vacuum_truncate = off, toast.autovacuum_vacuum_scale_factor = 0.02);
  ALTER TABLE outbox._unconsumed SET (toast.vacuum_truncate = off);

  CREATE TABLE outbox._inbox_visit (
    one_row   boolean PRIMARY KEY DEFAULT true CHECK (one_row),
    life      text    NOT NULL,
    addresses text[]  NOT NULL,
    clusters  text[]  NOT NULL
  );
  COMMENT ON TABLE outbox._inbox_visit IS
    'one row once a relay has read Kafka for this database; life: that in which it was last visited or adopted; '
    'addresses: by which relays have reached it; clusters: the ids of the Kafka clusters that they have read';

  CREATE TABLE outbox._test_database (one_row boolean PRIMARY KEY DEFAULT true CHECK (one_row));
  COMMENT ON TABLE outbox._test_database IS 'one row after outbox.allow_data_loss(true)';

  CREATE TABLE outbox._expected_ack (
    topic         text  COLLATE "C" NOT NULL,
    consumer      text  NOT NULL,
    timeout       interval,
    headers       jsonb NOT NULL,
    any_of        jsonb[],
    timeout_since timestamptz,
    awaited       uuid,
    awaited_since timestamptz,
    PRIMARY KEY (topic, consumer)
  );
  COMMENT ON TABLE outbox._expected_ack IS 'what outbox.expect_ack() has set';

  CREATE TABLE outbox._missing_ack (
    message_id   uuid        NOT NULL,
    id           bigint      NOT NULL,
    enqueued_at  timestamptz NOT NULL,
    told_up_to   bigint      NOT NULL DEFAULT 0,
    published_at timestamptz,
    consumer     text        NOT NULL,
    topic        text        COLLATE "C" NOT NULL,
    key          bytea,
    traceparent  text,
    late_at      timestamptz,
    failed_at    timestamptz,
    error_code   text,
    answered_by  text,
    waived_at    timestamptz,
    waived_by    text,
    reason       text,
    acked_at     timestamptz,
    call_at      timestamptz,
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
END IF;

IF installed < '{1,0}' THEN
  CREATE SEQUENCE outbox._ignored_answers;
  COMMENT ON SEQUENCE outbox._ignored_answers IS 'counts the answers from Kafka for whose message nobody waits';

  CREATE TABLE outbox._given_answer (
    given_at     timestamptz NOT NULL DEFAULT clock_timestamp(),
    subscription text        COLLATE "C" NOT NULL,
    key_hash     bytea,
    key          text        NOT NULL,
    payload      text,
    headers      jsonb       NOT NULL
  ) WITH (vacuum_truncate = off, toast.vacuum_truncate = off, autovacuum_vacuum_scale_factor = 0.02,
          toast.autovacuum_vacuum_scale_factor = 0.02);
  CREATE INDEX _given_answer_oldest ON outbox._given_answer (subscription, given_at);
  COMMENT ON TABLE outbox._given_answer IS 'the answers of subscriptions, for inbox_retention of outbox.settings';
  ALTER TABLE outbox._given_answer
    REPLICA IDENTITY FULL, ALTER key_hash SET STATISTICS 0, ALTER payload SET STATISTICS 0,
    ALTER headers SET STATISTICS 0;

  CREATE TABLE outbox._answers_kept (
    one_row boolean     PRIMARY KEY DEFAULT true CHECK (one_row),
    since   timestamptz NOT NULL
  ) WITH (vacuum_truncate = off);
  COMMENT ON TABLE outbox._answers_kept IS 'one row once answers were removed, or given by a script that kept none';
  INSERT INTO outbox._answers_kept (since)
  SELECT clock_timestamp() WHERE EXISTS (SELECT FROM outbox._subscription WHERE ack_topic IS NOT NULL);
END IF;
