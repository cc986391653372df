-- What has changed since 0.8, other than functions and views.

DROP FUNCTION IF EXISTS outbox._warn_of_other_relays();
DROP FUNCTION IF EXISTS outbox._way_on;

CREATE TABLE outbox._rule_keeping (
  one_row       boolean PRIMARY KEY DEFAULT true CHECK (one_row),
  source        text,
  base          jsonb,
  offered       jsonb,
  saved_version text,
  unsaved_since timestamptz,
  problem       text
);
COMMENT ON TABLE outbox._rule_keeping IS
  'one row once outbox.keep_rules_in() was called; base: the revision from which the present rules derive; offered: '
  'one that the source may have stored since; saved_version: outbox._rule_version when the source had the same rules';
SELECT pg_extension_config_dump('outbox._rule_keeping', '');
CREATE TRIGGER announce AFTER INSERT OR UPDATE OF source OR DELETE ON outbox._rule_keeping
FOR EACH STATEMENT EXECUTE FUNCTION outbox._announce();
CREATE TRIGGER ignore_replicated BEFORE INSERT OR UPDATE OR DELETE ON outbox._rule_keeping
FOR EACH ROW EXECUTE FUNCTION outbox._ignore_replicated();
ALTER TABLE outbox._rule_keeping ENABLE ALWAYS TRIGGER announce, ENABLE ALWAYS TRIGGER ignore_replicated;
COMMENT ON TRIGGER announce ON outbox._rule_keeping IS 'tells the relay process about changes';
COMMENT ON TRIGGER ignore_replicated ON outbox._rule_keeping IS
  'leaves out what a subscription brings from another server';

CREATE TABLE outbox._source_topic (
  source   text        NOT NULL,
  topic    text        COLLATE "C" NOT NULL,
  needs    text[]      NOT NULL,
  noted_by text,
  lacks    text[]      NOT NULL,
  since    timestamptz NOT NULL DEFAULT clock_timestamp(),
  PRIMARY KEY (source, topic)
);
COMMENT ON TABLE outbox._source_topic IS
  'a copy of outbox._guarded_topic of each source; lacks: the needs that this relay has never met';
SELECT pg_extension_config_dump('outbox._source_topic', '');
CREATE TRIGGER announce AFTER UPDATE ON outbox._source_topic
FOR EACH ROW WHEN (OLD.lacks <> NEW.lacks) EXECUTE FUNCTION outbox._announce();
CREATE TRIGGER ignore_replicated BEFORE INSERT OR UPDATE OR DELETE ON outbox._source_topic
FOR EACH ROW EXECUTE FUNCTION outbox._ignore_replicated();
ALTER TABLE outbox._source_topic ENABLE ALWAYS TRIGGER announce, ENABLE ALWAYS TRIGGER ignore_replicated;
COMMENT ON TRIGGER announce ON outbox._source_topic IS 'tells the relay process that a topic may go on';
COMMENT ON TRIGGER ignore_replicated ON outbox._source_topic IS
  'leaves out what a subscription brings from another server';

CREATE TABLE outbox._held_at_source (
  source text        NOT NULL,
  topic  text        COLLATE "C" NOT NULL,
  since  timestamptz NOT NULL DEFAULT clock_timestamp(),
  PRIMARY KEY (source, topic)
);
COMMENT ON TABLE outbox._held_at_source IS 'the topics of which the relay has left messages at a source';
SELECT pg_extension_config_dump('outbox._held_at_source', '');
CREATE TRIGGER ignore_replicated BEFORE INSERT OR UPDATE OR DELETE ON outbox._held_at_source
FOR EACH ROW EXECUTE FUNCTION outbox._ignore_replicated();
ALTER TABLE outbox._held_at_source ENABLE ALWAYS TRIGGER ignore_replicated;
COMMENT ON TRIGGER ignore_replicated ON outbox._held_at_source IS
  'leaves out what a subscription brings from another server';

ALTER INDEX outbox._subscription_pkey SET (deduplicate_items = off);
ALTER INDEX outbox._subscription_version SET (deduplicate_items = off);
ALTER INDEX outbox._position_pkey SET (deduplicate_items = off);

CREATE TABLE outbox._consumer_member (
  subscription text COLLATE "C" PRIMARY KEY,
  consumer     text COLLATE "C" NOT NULL
);
CREATE INDEX _consumer_member_consumer ON outbox._consumer_member (consumer);
COMMENT ON TABLE outbox._consumer_member IS 'the subscriptions whose consumer has another name than they have';
SELECT pg_extension_config_dump('outbox._consumer_member', '');
CREATE TRIGGER ignore_replicated BEFORE INSERT OR UPDATE OR DELETE ON outbox._consumer_member
FOR EACH ROW EXECUTE FUNCTION outbox._ignore_replicated();
CREATE TRIGGER guard_truncate BEFORE TRUNCATE ON outbox._consumer_member
FOR EACH STATEMENT EXECUTE FUNCTION outbox._guard_change();
ALTER TABLE outbox._consumer_member ENABLE ALWAYS TRIGGER ignore_replicated, ENABLE ALWAYS TRIGGER guard_truncate;
COMMENT ON TRIGGER ignore_replicated ON outbox._consumer_member IS
  'leaves out what logical replication brings from another server';
COMMENT ON TRIGGER guard_truncate ON outbox._consumer_member IS 'refuses TRUNCATE';

ALTER TABLE outbox._ack ADD came_after text;
ALTER TABLE outbox._missing_ack ADD traceparent text, ADD late_at timestamptz, ADD told_up_to bigint NOT NULL DEFAULT 0;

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

DO $$
DECLARE
  name text;
BEGIN
  FOREACH name IN ARRAY ARRAY['outbox._outcome', 'outbox._outcome_subscription'] LOOP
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

CREATE TABLE outbox._allowed_reading (
  source  text NOT NULL,
  pattern text COLLATE "C" NOT NULL,
  PRIMARY KEY (source, pattern)
);
COMMENT ON TABLE outbox._allowed_reading IS 'what outbox.allow_reading() has set';
SELECT pg_extension_config_dump('outbox._allowed_reading', '');
CREATE TRIGGER announce AFTER INSERT OR UPDATE OR DELETE ON outbox._allowed_reading
FOR EACH STATEMENT EXECUTE FUNCTION outbox._announce();
CREATE TRIGGER ignore_replicated BEFORE INSERT OR UPDATE OR DELETE ON outbox._allowed_reading
FOR EACH ROW EXECUTE FUNCTION outbox._ignore_replicated();
ALTER TABLE outbox._allowed_reading ENABLE ALWAYS TRIGGER announce, ENABLE ALWAYS TRIGGER ignore_replicated;
COMMENT ON TRIGGER announce ON outbox._allowed_reading IS 'tells maintenance and the consumer process about changes';
COMMENT ON TRIGGER ignore_replicated ON outbox._allowed_reading IS
  'leaves out what a subscription brings from another server';

CREATE TABLE outbox._source_inbox (
  source        text        NOT NULL,
  name          text        NOT NULL,
  seen_at       timestamptz NOT NULL,
  consumed      bigint,
  deduplicated  bigint,
  lag           bigint,
  waiting       bigint,
  held          bigint,
  dead          bigint,
  waiting_since timestamptz,
  PRIMARY KEY (source, name)
);
COMMENT ON TABLE outbox._source_inbox IS 'the figures of outbox.subscriptions at each source';

CREATE TABLE outbox._source_inbox_problem (
  source   text        NOT NULL,
  name     text        NOT NULL,
  code     text        NOT NULL,
  since    timestamptz NOT NULL,
  worse_at timestamptz,
  text     text        NOT NULL,
  PRIMARY KEY (source, name, code)
);
COMMENT ON TABLE outbox._source_inbox_problem IS
  'the problems of the subscriptions at each source, and under its own name why it cannot be read for';

CREATE TABLE outbox._source_in_need (source text PRIMARY KEY);
COMMENT ON TABLE outbox._source_in_need IS 'the sources that have subscriptions or expect answers';
CREATE TRIGGER announce AFTER INSERT OR DELETE ON outbox._source_in_need
FOR EACH ROW EXECUTE FUNCTION outbox._announce();
ALTER TABLE outbox._source_in_need ENABLE ALWAYS TRIGGER announce;
COMMENT ON TRIGGER announce ON outbox._source_in_need IS 'tells maintenance and the consumer process about changes';

CREATE TABLE outbox._source_answer (
  source       text        NOT NULL,
  topic        text        COLLATE "C" NOT NULL,
  consumer     text        NOT NULL,
  seen_at      timestamptz NOT NULL,
  late         bigint,
  failed       bigint,
  has_outcomes boolean,
  PRIMARY KEY (source, topic, consumer)
);
COMMENT ON TABLE outbox._source_answer IS 'the figures of outbox.expected_acks at each source';

DO $$
DECLARE
  name text;
BEGIN
  FOREACH name IN ARRAY ARRAY['outbox._source_inbox', 'outbox._source_inbox_problem', 'outbox._source_answer',
                              'outbox._source_in_need'] LOOP
    PERFORM pg_extension_config_dump(name::regclass, 'WHERE false');
    EXECUTE format(
      'CREATE TRIGGER ignore_replicated BEFORE INSERT OR UPDATE OR DELETE ON %1$s
       FOR EACH ROW EXECUTE FUNCTION outbox._ignore_replicated();
       ALTER TABLE %1$s ENABLE ALWAYS TRIGGER ignore_replicated;
       COMMENT ON TRIGGER ignore_replicated ON %1$s IS ''leaves out what logical replication brings'';', name);
  END LOOP;
END
$$;

-- ==== after functions and views

CREATE TRIGGER needs_disk AFTER INSERT ON outbox._subscription
FOR EACH ROW EXECUTE FUNCTION outbox._needs_disk('subscriptions');
CREATE TRIGGER needs_disk AFTER INSERT ON outbox._expected_ack
FOR EACH ROW EXECUTE FUNCTION outbox._needs_disk('expected answers');
COMMENT ON TRIGGER needs_disk ON outbox._subscription IS 'warns on a relay with saved rules';
COMMENT ON TRIGGER needs_disk ON outbox._expected_ack IS 'warns on a relay with saved rules';
