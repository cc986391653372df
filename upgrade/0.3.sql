-- What has changed since 0.3, other than functions and views.

-- This changes nothing, and takes the lock that the view needs later. Taken after those of outbox._topic and outbox._topic_schema, it would wait
-- for an INSERT that waits for these.
ALTER VIEW outbox.messages ALTER COLUMN lane DROP DEFAULT;

-- The alert of a misfit quoted its value, and pg_monitor reads alerts for 30 days after their end.
UPDATE outbox._alert SET text = regexp_replace(text, '(does not fit the schema of its topic):.*', E'\\1')
WHERE code = 'dead_letters' AND text LIKE '%does not fit the schema of its topic:%';

CREATE UNLOGGED TABLE outbox._requested_ends (
  version uuid  PRIMARY KEY,
  request xid8  NOT NULL,
  answer  jsonb NOT NULL
);
COMMENT ON TABLE outbox._requested_ends IS 'for outbox.wait_consumed(): the offsets of a subscription''s topic, asked for after the id in request was assigned';

CREATE TABLE outbox._captured (
  source         oid     PRIMARY KEY,
  schema         name    NOT NULL,
  relname        name    NOT NULL,
  arguments      bytea   NOT NULL,
  condition      text,
  former_columns text[]  NOT NULL DEFAULT '{}',
  shares_topic   boolean NOT NULL DEFAULT false,
  keeps_keys     boolean NOT NULL DEFAULT false,
  is_successor   boolean NOT NULL DEFAULT false
);
COMMENT ON TABLE outbox._captured IS 'what the triggers of a capture cannot remember: the definition if they are dropped, the name under which the table was captured, the names of columns that were published, and what its owner has accepted: other tables on its topic, and keys without a row. is_successor: the table has taken the name of the captured one, which was dropped';

CREATE TABLE outbox._difference (
  id           uuid        PRIMARY KEY DEFAULT gen_random_uuid(),
  topic        text        COLLATE "C" NOT NULL,
  name         text        COLLATE "C" NOT NULL,
  cause        text        COLLATE "C" NOT NULL,
  needs_repair boolean     NOT NULL,
  partition    oid,
  since        timestamptz NOT NULL DEFAULT clock_timestamp(),
  noted_in     xid8        NOT NULL DEFAULT pg_current_xact_id(),
  claimed_at   timestamptz
);
CREATE INDEX _difference_topic ON outbox._difference (topic);
COMMENT ON TABLE outbox._difference IS 'events after which a topic may differ from the table of that name; needs_repair: a backfill is not enough; partition: its backfill is; claimed_at: a repair or backfill has begun since';
CREATE TRIGGER ignore_replicated BEFORE INSERT OR UPDATE OR DELETE ON outbox._captured FOR EACH ROW EXECUTE FUNCTION outbox._ignore_replicated();
ALTER TABLE outbox._captured ENABLE ALWAYS TRIGGER ignore_replicated;
COMMENT ON TRIGGER ignore_replicated ON outbox._captured IS 'leaves out what a subscription brings from another server';

SELECT pg_extension_config_dump('outbox._captured', 'WHERE false');
SELECT pg_extension_config_dump('outbox._difference', '');

COMMENT ON TABLE outbox._released IS 'the id in the log of messages whose message_id does not hold it: it was given, or they were scheduled or fetched from a source; lane and xid: of the last; kept as long as the message';
COMMENT ON TABLE outbox._seen IS 'kind d: a topic (scope) and a dedup_key, with the message that has them, or no scope and a given message_id, with a hash of its topic; kind c: a consumer (scope) and the id of a message that it has consumed';
CREATE TABLE outbox._captured_schema (
  schema       name    PRIMARY KEY,
  exclude      text[]  NOT NULL,
  topic_prefix text    NOT NULL,
  format       text    NOT NULL,
  keyless      boolean NOT NULL,
  hidden       oid[]   NOT NULL
);
COMMENT ON TABLE outbox._captured_schema IS 'the arguments of the last outbox.capture_schema() for each schema; hidden: the tables that were excluded, also under an earlier name';
CREATE TRIGGER ignore_replicated BEFORE INSERT OR UPDATE OR DELETE ON outbox._captured_schema FOR EACH ROW EXECUTE FUNCTION outbox._ignore_replicated();
ALTER TABLE outbox._captured_schema ENABLE ALWAYS TRIGGER ignore_replicated;
COMMENT ON TRIGGER ignore_replicated ON outbox._captured_schema IS 'leaves out what a subscription brings from another server';
SELECT pg_extension_config_dump('outbox._captured_schema', '');

CREATE TABLE outbox._ended_capture (
  schema    name  NOT NULL,
  relname   name  NOT NULL,
  arguments bytea NOT NULL,
  PRIMARY KEY (schema, relname)
);
COMMENT ON TABLE outbox._ended_capture IS 'ended captures that had excluded columns, which the next capture of a table with this name inherits';
CREATE TRIGGER ignore_replicated BEFORE INSERT OR UPDATE OR DELETE ON outbox._ended_capture FOR EACH ROW EXECUTE FUNCTION outbox._ignore_replicated();
ALTER TABLE outbox._ended_capture ENABLE ALWAYS TRIGGER ignore_replicated;
COMMENT ON TRIGGER ignore_replicated ON outbox._ended_capture IS 'leaves out what a subscription brings from another server';
SELECT pg_extension_config_dump('outbox._ended_capture', '');

CREATE TABLE outbox._source_capture (
  source   text    NOT NULL,
  relation bigint  NOT NULL,
  name     text    NOT NULL,
  topic    text    COLLATE "C" NOT NULL,
  has_key  boolean NOT NULL,
  is_lost  boolean NOT NULL DEFAULT false,
  problem  text,
  since    timestamptz,
  PRIMARY KEY (source, relation)
);
COMMENT ON TABLE outbox._source_capture IS 'the captured tables of sources, as the relay has seen them last; relation: the OID there; is_lost: its topic was created anew, and the source does not know yet';
CREATE TRIGGER announce AFTER INSERT OR UPDATE OF topic, has_key OR DELETE ON outbox._source_capture FOR EACH ROW EXECUTE FUNCTION outbox._announce();
CREATE TRIGGER ignore_replicated BEFORE INSERT OR UPDATE OR DELETE ON outbox._source_capture FOR EACH ROW EXECUTE FUNCTION outbox._ignore_replicated();
ALTER TABLE outbox._source_capture ENABLE ALWAYS TRIGGER announce, ENABLE ALWAYS TRIGGER ignore_replicated;
COMMENT ON TRIGGER announce ON outbox._source_capture IS 'tells the worker that a topic may have to be created';
COMMENT ON TRIGGER ignore_replicated ON outbox._source_capture IS 'leaves out what a subscription brings from another server';
SELECT pg_extension_config_dump('outbox._source_capture', '');

ALTER TABLE outbox._held_topic ADD COLUMN given_up_place bigint;
COMMENT ON TABLE outbox._held_topic IS 'topics that refuse everything for now: how often a lane has tried, when it tries next, and why. Messages up to given_up_place get only one more attempt';
ALTER TABLE outbox._topic ADD COLUMN create_with jsonb, ADD COLUMN keep_payload boolean;
-- These locks wait for no enqueuer.
ALTER TABLE ONLY outbox._message ALTER payload SET STATISTICS 0;
ALTER TABLE outbox._scheduled ALTER payload SET STATISTICS 0;
ALTER TABLE outbox._parked_message ALTER payload SET STATISTICS 0;
ALTER TABLE outbox._dead_letter ALTER payload SET STATISTICS 0, ALTER original_payload SET STATISTICS 0;
DELETE FROM pg_statistic s USING pg_attribute a, pg_class c
WHERE (s.starelid, s.staattnum, c.oid) = (a.attrelid, a.attnum, a.attrelid) AND c.relnamespace = 'outbox'::regnamespace AND a.attstattarget = 0 AND a.attname LIKE '%payload';

CREATE TABLE outbox._found_topic (
  topic     text        COLLATE "C" PRIMARY KEY,
  since     timestamptz NOT NULL DEFAULT clock_timestamp(),
  retention text
);
COMMENT ON TABLE outbox._found_topic IS 'the topics of captured tables that a worker has found in Kafka; retention: the setting by which Kafka deletes their old records, if one is known';
CREATE TRIGGER ignore_replicated BEFORE INSERT OR UPDATE OR DELETE ON outbox._found_topic FOR EACH ROW EXECUTE FUNCTION outbox._ignore_replicated();
ALTER TABLE outbox._found_topic ENABLE ALWAYS TRIGGER ignore_replicated;
COMMENT ON TRIGGER ignore_replicated ON outbox._found_topic IS 'leaves out what a subscription brings from another server';
SELECT pg_extension_config_dump('outbox._found_topic', '');

CREATE TRIGGER announce AFTER INSERT OR UPDATE OF arguments OR DELETE ON outbox._captured FOR EACH ROW EXECUTE FUNCTION outbox._announce();
ALTER TABLE outbox._captured ENABLE ALWAYS TRIGGER announce;
COMMENT ON TRIGGER announce ON outbox._captured IS 'tells the worker that a topic may have to be created';

CREATE INDEX _dead_letter_key ON outbox._dead_letter (topic, pg_catalog.sha256(key)) WHERE resent_at IS NULL AND discarded_at IS NULL;

CREATE TABLE outbox._mirror (
  name           text   COLLATE "C" PRIMARY KEY,
  target         regclass UNIQUE,
  key            text[] NOT NULL,
  version_column text,
  column_names   text[],
  names_of       text,
  former_names   jsonb  NOT NULL DEFAULT '{}',
  left_out       text[] NOT NULL DEFAULT '{}',
  exclude        text[],
  topic_prefix   text
);
COMMENT ON TABLE outbox._mirror IS 'the subscriptions that are mirrors. target: NULL if it was dropped; key: empty in the mode insert; former_names: the present name for each earlier one; exclude, topic_prefix: of the last outbox.mirror_schema()';

CREATE TABLE outbox._mirror_dead (
  record_id   uuid    PRIMARY KEY,
  mirror      text    COLLATE "C" NOT NULL,
  key_hash    bytea,
  version     bytea,
  columns     text[],
  overwritten text[],
  is_conflict boolean NOT NULL
);
CREATE INDEX _mirror_dead_key ON outbox._mirror_dead (mirror, key_hash);
CREATE INDEX _mirror_dead_conflicts ON outbox._mirror_dead (mirror) WHERE is_conflict;
COMMENT ON TABLE outbox._mirror_dead IS 'the unsettled dead records of mirrors that have a key. key_hash: NULL if the key is not known; columns: those that the record has, NULL for a delete or if they are not known; overwritten: those that later records have written; is_conflict: a unique index has refused it';

CREATE TABLE outbox._derived_schema (
  topic   text    COLLATE "C" NOT NULL,
  part    text    COLLATE "C" NOT NULL,
  id      integer NOT NULL,
  schema  text    NOT NULL,
  columns text[]  COLLATE "C",
  PRIMARY KEY (topic, part)
);
COMMENT ON TABLE outbox._derived_schema IS 'the schemas that were last registered for captures in format avro, as they were derived; columns: those of outbox._typed_columns that a schema is known to fit';
CREATE TRIGGER ignore_replicated BEFORE INSERT OR UPDATE OR DELETE ON outbox._derived_schema FOR EACH ROW EXECUTE FUNCTION outbox._ignore_replicated();
ALTER TABLE outbox._derived_schema ENABLE ALWAYS TRIGGER ignore_replicated;
COMMENT ON TRIGGER ignore_replicated ON outbox._derived_schema IS 'leaves out what a subscription brings from another server';
SELECT pg_extension_config_dump('outbox._derived_schema', '');

-- This function gets more columns. It is made anew, and the old one goes when no view uses it any more.
DO $$
BEGIN
  IF pg_catalog.to_regprocedure('outbox._source_states()') IS NOT NULL THEN
    ALTER FUNCTION outbox._source_states() RENAME TO _source_states_0_3;
  END IF;
END
$$;

ALTER TABLE outbox._topic_schema ADD COLUMN type text COLLATE "C" NOT NULL DEFAULT '', ADD COLUMN message text,
  DROP CONSTRAINT _topic_schema_pkey, ADD PRIMARY KEY (topic, part, type);
COMMENT ON TABLE outbox._topic_schema IS 'the schema with which the keys or the values of a topic are encoded; type: the header for which it holds, empty for all others';

-- ==== after functions and views

DROP FUNCTION IF EXISTS outbox._source_states_0_3();

CREATE TRIGGER note_trouble AFTER INSERT ON outbox._held_topic FOR EACH ROW EXECUTE FUNCTION outbox._note_trouble();
CREATE TRIGGER note_trouble AFTER INSERT OR UPDATE ON outbox._overtaken FOR EACH ROW EXECUTE FUNCTION outbox._note_trouble();
ALTER TABLE outbox._held_topic ENABLE ALWAYS TRIGGER note_trouble;
ALTER TABLE outbox._overtaken ENABLE ALWAYS TRIGGER note_trouble;
COMMENT ON TRIGGER note_trouble ON outbox._held_topic IS 'the topic may have been deleted; with order_on_failure = lax, later messages pass the parked ones';
COMMENT ON TRIGGER note_trouble ON outbox._overtaken IS 'a message that was overtaken may overwrite a newer row';

-- The topic of an earlier backfill has existed, unless its messages are still parked.
INSERT INTO outbox._found_topic (topic, since)
SELECT c.topic, min(b.started_at) FROM outbox._captures c JOIN outbox._backfill b USING (source, trigger)
WHERE NOT EXISTS (SELECT FROM outbox._held_topic h WHERE h.topic = c.topic) GROUP BY c.topic;

CREATE EVENT TRIGGER outbox_guard_grant ON ddl_command_end WHEN TAG IN ('GRANT') EXECUTE FUNCTION outbox._guard_grant();
ALTER EVENT TRIGGER outbox_guard_grant ENABLE ALWAYS;
COMMENT ON EVENT TRIGGER outbox_guard_grant IS 'keeps a GRANT from opening the private functions of outbox';

DO $$
DECLARE
  name text;
BEGIN
  FOREACH name IN ARRAY ARRAY['outbox._mirror', 'outbox._mirror_dead'] LOOP
    PERFORM pg_catalog.pg_extension_config_dump(name::regclass, '');
    EXECUTE format(
      'CREATE TRIGGER ignore_replicated BEFORE INSERT OR UPDATE OR DELETE ON %1$s FOR EACH ROW EXECUTE FUNCTION outbox._ignore_replicated();
       CREATE TRIGGER guard_truncate BEFORE TRUNCATE ON %1$s FOR EACH STATEMENT EXECUTE FUNCTION outbox._guard_change();
       ALTER TABLE %1$s ENABLE ALWAYS TRIGGER ignore_replicated, ENABLE ALWAYS TRIGGER guard_truncate;
       COMMENT ON TRIGGER ignore_replicated ON %1$s IS ''leaves out what logical replication brings from another server'';
       COMMENT ON TRIGGER guard_truncate ON %1$s IS ''refuses TRUNCATE'';', name);
  END LOOP;
END
$$;

CREATE EVENT TRIGGER outbox_forget_dropped_targets ON sql_drop EXECUTE FUNCTION outbox._forget_dropped_targets();
ALTER EVENT TRIGGER outbox_forget_dropped_targets ENABLE ALWAYS;
COMMENT ON EVENT TRIGGER outbox_forget_dropped_targets IS 'notes that the table of a mirror was dropped';
