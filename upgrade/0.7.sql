-- What has changed since 0.7, other than functions and views.

ALTER TABLE outbox._topic_schema ADD ignores_ce_type boolean;

ALTER TABLE outbox._subscription
  ADD ordering text NOT NULL DEFAULT 'partition', ADD inbox_limit integer NOT NULL DEFAULT 100000,
  ADD front timestamptz, ADD front_since timestamptz, ADD ack_topic text, ADD consumer_group text,
  ADD skips_expired boolean NOT NULL DEFAULT false;
ALTER TABLE outbox._position ADD read_in_this_log bigint, ADD keys_have_moved boolean NOT NULL DEFAULT false;

CREATE SEQUENCE outbox._inbox_id AS bigint;
COMMENT ON SEQUENCE outbox._inbox_id IS 'the order in which records have entered the inbox';
SELECT pg_extension_config_dump('outbox._inbox_id', '');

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

DO $$
DECLARE
  name text;
BEGIN
  FOREACH name IN ARRAY ARRAY['outbox._inbox', 'outbox._key_note', 'outbox._unconsumed'] LOOP
    PERFORM pg_extension_config_dump(name::regclass, '');
    EXECUTE format(
      'CREATE TRIGGER ignore_replicated BEFORE INSERT OR UPDATE OR DELETE ON %1$s
       FOR EACH ROW EXECUTE FUNCTION outbox._ignore_replicated();
       CREATE TRIGGER guard_truncate BEFORE TRUNCATE ON %1$s FOR EACH STATEMENT EXECUTE FUNCTION outbox._guard_change();
       ALTER TABLE %1$s ENABLE ALWAYS TRIGGER ignore_replicated, ENABLE ALWAYS TRIGGER guard_truncate;
       COMMENT ON TRIGGER ignore_replicated ON %1$s IS ''leaves out what logical replication brings'';
       COMMENT ON TRIGGER guard_truncate ON %1$s IS ''refuses TRUNCATE'';', name);
  END LOOP;
END
$$;

DROP FUNCTION IF EXISTS outbox._call_handler, outbox._first_unacked, outbox._first_late, outbox._next_dead_letters;

ALTER TABLE outbox._watched_group ADD void_commit bigint[];
ALTER TABLE outbox._expected_ack
  ADD any_of jsonb[], ADD timeout_since timestamptz, ADD checked_id bigint NOT NULL DEFAULT 0;
COMMENT ON TABLE outbox._expected_ack IS 'what outbox.expect_ack() has set, and how far the log was searched for it';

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
  published_at timestamptz,
  call_at      timestamptz,
  failed_at    timestamptz,
  error_code   text,
  called_at    timestamptz,
  attempts     integer     NOT NULL DEFAULT 0,
  last_error   text,
  waived_at    timestamptz,
  waived_by    text,
  reason       text,
  acked_at     timestamptz,
  PRIMARY KEY (message_id, consumer)
) WITH (vacuum_truncate = off);
CREATE INDEX _missing_ack_open ON outbox._missing_ack (topic, consumer, id) WHERE waived_at IS NULL;
CREATE INDEX _missing_ack_held ON outbox._missing_ack (topic, consumer, id) WHERE published_at IS NULL;
CREATE INDEX _missing_ack_call ON outbox._missing_ack (topic, call_at) WHERE call_at IS NOT NULL;
COMMENT ON TABLE outbox._missing_ack IS
  'acknowledgements that are late, failed or waived, or whose message is held up or has left the log';
ALTER TABLE outbox._missing_ack ALTER key SET STATISTICS 0, ALTER last_error SET STATISTICS 0;

CREATE TABLE outbox._missing_ack_handler (
  topic   text COLLATE "C" PRIMARY KEY,
  handler outbox._handler NOT NULL,
  role_id text,
  since   timestamptz NOT NULL DEFAULT clock_timestamp()
);
COMMENT ON TABLE outbox._missing_ack_handler IS 'what outbox.on_missing_ack() has set';

DO $$
DECLARE
  name text;
BEGIN
  FOREACH name IN ARRAY ARRAY['outbox._missing_ack', 'outbox._missing_ack_handler'] LOOP
    PERFORM pg_extension_config_dump(name::regclass, '');
    EXECUTE format(
      'CREATE TRIGGER ignore_replicated BEFORE INSERT OR UPDATE OR DELETE ON %1$s
       FOR EACH ROW EXECUTE FUNCTION outbox._ignore_replicated();
       CREATE TRIGGER guard_truncate BEFORE TRUNCATE ON %1$s FOR EACH STATEMENT EXECUTE FUNCTION outbox._guard_change();
       ALTER TABLE %1$s ENABLE ALWAYS TRIGGER ignore_replicated, ENABLE ALWAYS TRIGGER guard_truncate;
       COMMENT ON TRIGGER ignore_replicated ON %1$s IS
         ''leaves out what logical replication brings from another server'';
       COMMENT ON TRIGGER guard_truncate ON %1$s IS ''refuses TRUNCATE'';', name);
  END LOOP;
END
$$;
CREATE TRIGGER announce AFTER INSERT OR UPDATE OF since OR DELETE ON outbox._missing_ack_handler
FOR EACH STATEMENT EXECUTE FUNCTION outbox._announce();
ALTER TABLE outbox._missing_ack_handler ENABLE ALWAYS TRIGGER announce;
COMMENT ON TRIGGER announce ON outbox._missing_ack_handler IS
  'tells maintenance and the consumer process about changes';

-- ==== after functions and views

CREATE TRIGGER delete_waiver INSTEAD OF DELETE ON outbox.waived_acks
FOR EACH ROW EXECUTE FUNCTION outbox._delete_waiver();
COMMENT ON TRIGGER delete_waiver ON outbox.waived_acks IS 'lets an operator delete a waiver';
