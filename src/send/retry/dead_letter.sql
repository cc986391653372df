-- A dead letter keeps its row when it is resent: the row then tells under which id the message went on.
-- A copy that outbox.replay() made fails for itself: it takes nothing from the message, nor from another replay's copy.
CREATE TABLE outbox._dead_letter (
  message_id       uuid        NOT NULL,
  replayed         text        COLLATE "C" NOT NULL DEFAULT '',
  id               bigint      NOT NULL,
  lane             integer     NOT NULL,
  topic            text        COLLATE "C" NOT NULL,
  key              bytea,
  payload          bytea,
  headers          jsonb,
  enqueued_at      timestamptz NOT NULL,
  reason           text        NOT NULL,
  error_code       integer     NOT NULL,
  attempts         integer     NOT NULL,
  first_failed_at  timestamptz NOT NULL,
  last_failed_at   timestamptz NOT NULL,
  resent_at        timestamptz,
  blocks           boolean     NOT NULL DEFAULT false,
  resends          integer     NOT NULL DEFAULT 0,
  resent_by        text,
  discarded_at     timestamptz,
  discarded_by     text,
  discard_reason   text,
  corrected        boolean     NOT NULL DEFAULT false,
  original_topic   text        COLLATE "C",
  original_key     bytea,
  original_payload bytea,
  first_id         bigint      NOT NULL,
  PRIMARY KEY (message_id, replayed)
);
COMMENT ON TABLE outbox._dead_letter IS 'messages that Kafka refused for good, until an operator sends them again (resent_at) or gives them up (discarded_at); replayed is the header outbox-replayed of a replayed copy, else empty; blocks: messages of its key wait for it; original_...: as enqueued, where it was corrected; first_id: its id when it failed first, in the order of enqueuing';
-- A hash: a key may be larger than a B-tree takes.
CREATE INDEX _dead_letter_blocks ON outbox._dead_letter USING hash (key) WHERE blocks;
-- For the worker, which reads all of them; a hash gives no list. Not by topic: the planner would look all of a topic's through
-- for a key.
CREATE INDEX _dead_letter_blocking ON outbox._dead_letter (id) WHERE blocks;

-- For outbox.resend_all().
CREATE INDEX _dead_letter_current ON outbox._dead_letter (first_id) WHERE resent_at IS NULL AND discarded_at IS NULL;
-- For the dead letters of a captured table, and of one of its keys.
CREATE INDEX _dead_letter_key ON outbox._dead_letter (topic, pg_catalog.sha256(key)) WHERE resent_at IS NULL AND discarded_at IS NULL;
-- For those that were settled just now, which a followed schema asks for every few seconds.
CREATE INDEX _dead_letter_settled ON outbox._dead_letter (greatest(resent_at, discarded_at))
WHERE greatest(resent_at, discarded_at) IS NOT NULL;

CREATE TRIGGER ignore_replicated BEFORE INSERT OR UPDATE OR DELETE ON outbox._dead_letter
FOR EACH ROW EXECUTE FUNCTION outbox._ignore_replicated();
ALTER TABLE outbox._dead_letter ENABLE ALWAYS TRIGGER ignore_replicated;
COMMENT ON TRIGGER ignore_replicated ON outbox._dead_letter IS 'leaves out what a subscription brings from another server';

-- A dead letter that is deleted looks published. A settled one is nobody's any more.
CREATE TRIGGER guard_change BEFORE DELETE ON outbox._dead_letter
FOR EACH ROW WHEN (OLD.resent_at IS NULL AND OLD.discarded_at IS NULL) EXECUTE FUNCTION outbox._guard_change();
CREATE TRIGGER guard_truncate BEFORE TRUNCATE ON outbox._dead_letter
FOR EACH STATEMENT EXECUTE FUNCTION outbox._guard_change();
ALTER TABLE outbox._dead_letter ENABLE ALWAYS TRIGGER guard_change;
ALTER TABLE outbox._dead_letter ENABLE ALWAYS TRIGGER guard_truncate;
COMMENT ON TRIGGER guard_change ON outbox._dead_letter IS 'refuses DELETE while it is neither resent nor discarded';
COMMENT ON TRIGGER guard_truncate ON outbox._dead_letter IS 'refuses TRUNCATE';

CREATE TRIGGER announce AFTER UPDATE ON outbox._dead_letter
FOR EACH ROW WHEN (OLD.blocks AND (NOT NEW.blocks OR OLD.id <> NEW.id)) EXECUTE FUNCTION outbox._announce();
ALTER TABLE outbox._dead_letter ENABLE ALWAYS TRIGGER announce;
COMMENT ON TRIGGER announce ON outbox._dead_letter IS 'tells the worker that a message of a blocked key may go';

CREATE FUNCTION outbox._store_dead_letter(message_id uuid, id bigint, lane integer, topic text, key bytea, payload bytea, headers jsonb,
                                          enqueued_at timestamptz, reason text, error_code integer) RETURNS void
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp AS $$
  INSERT INTO outbox._dead_letter (message_id, id, first_id, lane, topic, key, payload, headers, enqueued_at, reason, error_code, attempts,
                                   first_failed_at, last_failed_at)
  SELECT $1, $2, $2, $3, $4, $5, $6, $7, $8, $9, $10, 0, t, t FROM clock_timestamp() t
$$;
COMMENT ON FUNCTION outbox._store_dead_letter IS 'stores a message of a captured table or of a source that has failed a check';

CREATE VIEW outbox.settled_dead_letters AS
SELECT d.message_id, d.topic, outbox._text(d.key) AS key, outbox._text(d.payload) AS payload,
       d.key AS key_bytes, d.payload AS payload_bytes, d.headers, d.enqueued_at,
       d.reason, d.error_code, d.attempts, d.first_failed_at, d.last_failed_at, d.resends,
       CASE WHEN d.discarded_at IS NULL THEN 'resent' ELSE 'discarded' END AS outcome,
       coalesce(d.discarded_at, d.resent_at) AS settled_at,
       CASE WHEN d.discarded_at IS NULL THEN d.resent_by ELSE d.discarded_by END AS settled_by, d.discard_reason,
       d.corrected, d.original_topic, d.original_key AS original_key_bytes,
       d.original_payload AS original_payload_bytes, d.first_id AS log_position
FROM outbox._dead_letter d
WHERE d.resent_at IS NOT NULL OR d.discarded_at IS NOT NULL;
COMMENT ON VIEW outbox.settled_dead_letters IS
  'the dead letters that were discarded, or were resent and have not failed again; operators may DELETE a row once '
  'its message has left the log';
COMMENT ON COLUMN outbox.settled_dead_letters.message_id IS 'the id of the message';
COMMENT ON COLUMN outbox.settled_dead_letters.topic IS 'the Kafka topic';
COMMENT ON COLUMN outbox.settled_dead_letters.key IS 'as text, or NULL if the bytes are not text';
COMMENT ON COLUMN outbox.settled_dead_letters.payload IS 'as text, or NULL if the bytes are not text';
COMMENT ON COLUMN outbox.settled_dead_letters.key_bytes IS 'the key as bytes';
COMMENT ON COLUMN outbox.settled_dead_letters.payload_bytes IS 'the payload as bytes; NULL is a tombstone';
COMMENT ON COLUMN outbox.settled_dead_letters.headers IS
  'as given, with the topic''s constant headers; outbox may add some that begin with "outbox-"';
COMMENT ON COLUMN outbox.settled_dead_letters.enqueued_at IS
  'when it was enqueued, or when a scheduled message entered the log';
COMMENT ON COLUMN outbox.settled_dead_letters.reason IS
  'Kafka''s error; -1000 means withdrawn, and other negative codes are librdkafka''s';
COMMENT ON COLUMN outbox.settled_dead_letters.error_code IS
  'Kafka''s error; -1000 means withdrawn, and other negative codes are librdkafka''s';
COMMENT ON COLUMN outbox.settled_dead_letters.attempts IS 'its failures since it was enqueued or resent';
COMMENT ON COLUMN outbox.settled_dead_letters.first_failed_at IS 'its failures since it was enqueued or resent';
COMMENT ON COLUMN outbox.settled_dead_letters.last_failed_at IS 'its failures since it was enqueued or resent';
COMMENT ON COLUMN outbox.settled_dead_letters.resends IS 'how often it was resent, and whether with corrections';
COMMENT ON COLUMN outbox.settled_dead_letters.corrected IS 'how often it was resent, and whether with corrections';
COMMENT ON COLUMN outbox.settled_dead_letters.original_topic IS 'the message before corrections';
COMMENT ON COLUMN outbox.settled_dead_letters.original_key_bytes IS 'the message before corrections';
COMMENT ON COLUMN outbox.settled_dead_letters.original_payload_bytes IS 'the message before corrections';
COMMENT ON COLUMN outbox.settled_dead_letters.outcome IS 'resent or discarded';
COMMENT ON COLUMN outbox.settled_dead_letters.settled_at IS 'when that was done, and by which role';
COMMENT ON COLUMN outbox.settled_dead_letters.settled_by IS 'when that was done, and by which role';
COMMENT ON COLUMN outbox.settled_dead_letters.discard_reason IS 'why it was discarded';
COMMENT ON COLUMN outbox.settled_dead_letters.log_position IS
  'its place in the log when it first failed; this, and not enqueued_at, is the order of a key''s messages';

-- Not while the message is in the log: one that was discarded would look published there.
CREATE FUNCTION outbox._forget_settled() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  IF EXISTS (SELECT FROM outbox._dead_letter d, outbox._find_id(d.message_id, d.replayed) f
             WHERE d.message_id = OLD.message_id AND coalesce(d.discarded_at, d.resent_at) = OLD.settled_at AND f.found_id IS NOT NULL) THEN
    RAISE EXCEPTION USING
      ERRCODE = 'object_not_in_prerequisite_state',
      MESSAGE = format('message "%s" of topic "%s" cannot be deleted from outbox.settled_dead_letters', OLD.message_id, OLD.topic),
      DETAIL = 'Its message is still in the log.',
      HINT = 'Wait until retention has removed it (outbox.retention after its segment is drained): delete WHERE settled_at < now() - interval ''...''.';
  END IF;
  DELETE FROM outbox._dead_letter d
  WHERE d.message_id = OLD.message_id AND coalesce(d.discarded_at, d.resent_at) = OLD.settled_at;
  RETURN OLD;
END
$$;
COMMENT ON FUNCTION outbox._forget_settled() IS 'deletes a dead letter that was resent or discarded, when its message is not in the log any more';
CREATE TRIGGER forget INSTEAD OF DELETE ON outbox.settled_dead_letters
FOR EACH ROW EXECUTE FUNCTION outbox._forget_settled();
COMMENT ON TRIGGER forget ON outbox.settled_dead_letters IS 'lets operators remove what is long settled';

CREATE FUNCTION outbox._is_of_row(letter outbox._dead_letter, relayed_from text DEFAULT NULL) RETURNS boolean
LANGUAGE sql IMMUTABLE SET search_path = pg_catalog, pg_temp
AS $$
  SELECT coalesce(letter.headers ? 'op', false) AND NOT letter.corrected
         AND letter.headers ->> 'outbox-source' IS NOT DISTINCT FROM relayed_from
$$;
COMMENT ON FUNCTION outbox._is_of_row IS 'whether a capture, here or at that source, may have made this dead letter';

CREATE FUNCTION outbox._replaced_reason() RETURNS text
LANGUAGE sql IMMUTABLE SET search_path = pg_catalog, pg_temp
AS $$ SELECT 'the present state of its key counts in its place' $$;
COMMENT ON FUNCTION outbox._replaced_reason() IS
  'the discard_reason of dead letters that a resend or a repair has settled unsent';
