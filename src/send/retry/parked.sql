-- While a topic refuses everything, its messages are parked, in order, and it is tried again with the first of
-- them. What changes with each attempt is one row for the topic; the messages' own rows only come and go.
CREATE TABLE outbox._held_topic (
  lane            integer     NOT NULL,
  topic           text        COLLATE "C" NOT NULL,
  attempts        integer     NOT NULL,
  next_attempt_at timestamptz NOT NULL,
  error_code      integer     NOT NULL,
  reason          text        NOT NULL,
  first_failed_at timestamptz NOT NULL,
  last_failed_at  timestamptz NOT NULL,
  given_up_place  bigint,  -- unused, but dumps name it
  PRIMARY KEY (lane, topic)
) WITH (fillfactor = 50);
COMMENT ON TABLE outbox._held_topic
  IS 'topics that refuse everything for now: how often a lane has tried, when it tries next, and why';

CREATE SEQUENCE outbox._parked_place AS bigint CACHE 1 NO CYCLE;
COMMENT ON SEQUENCE outbox._parked_place IS 'order of parked messages: of each million places the first';

-- Without payload and headers: those stay in the segment, and are copied to _parked_message when that is dropped.
CREATE TABLE outbox._parked (
  id            bigint      PRIMARY KEY,
  place         bigint      NOT NULL,
  lane          integer     NOT NULL,
  layout        integer     NOT NULL,
  topic         text        COLLATE "C" NOT NULL,
  key           bytea,
  since_attempt integer,
  segment       integer     NOT NULL,
  row_lane      integer     NOT NULL,
  row_xid       xid8        NOT NULL,
  message_id    uuid        NOT NULL,
  enqueued_at   timestamptz NOT NULL,
  parked_at     timestamptz NOT NULL
);
CREATE INDEX _parked_order ON outbox._parked (lane, topic, place);
COMMENT ON TABLE outbox._parked IS 'parked messages, in the order of place; lane (of layout) sends them; row_lane, row_xid and segment tell where the message is. since_attempt: the attempts of the topic that were not its own; NULL: it waits behind a dead letter of its key';

CREATE TABLE outbox._parked_message (
  id          bigint      PRIMARY KEY,
  xid         xid8        NOT NULL,
  enqueued_at timestamptz NOT NULL,
  message_id  uuid        NOT NULL,
  segment     integer     NOT NULL,
  lane        integer     NOT NULL,
  topic       text        COLLATE "C" NOT NULL,
  key         bytea,
  payload     bytea,
  headers     jsonb
);
COMMENT ON TABLE outbox._parked_message IS 'parked messages whose segment was dropped, as they stood in it';

CREATE TABLE outbox._overtaken (
  topic    text        COLLATE "C" PRIMARY KEY,
  messages bigint      NOT NULL,
  since    timestamptz NOT NULL,
  last_at  timestamptz NOT NULL
);
COMMENT ON TABLE outbox._overtaken IS 'how many messages were acknowledged before an earlier one of their key, which Kafka had refused when they were on their way';

DO $$
DECLARE
  name text;
BEGIN
  FOREACH name IN ARRAY ARRAY['_held_topic', '_parked', '_parked_message', '_overtaken'] LOOP
    EXECUTE format(
      'CREATE TRIGGER ignore_replicated BEFORE INSERT OR UPDATE OR DELETE ON outbox.%1$s
         FOR EACH ROW EXECUTE FUNCTION outbox._ignore_replicated();
       ALTER TABLE outbox.%1$s ENABLE ALWAYS TRIGGER ignore_replicated;
       COMMENT ON TRIGGER ignore_replicated ON outbox.%1$s IS ''leaves out what a subscription brings from another server'';', name);
  END LOOP;
  -- A parked message whose row is deleted looks published. A topic without its row would count its attempts anew.
  FOREACH name IN ARRAY ARRAY['_held_topic', '_parked', '_parked_message'] LOOP
    EXECUTE format(
      'CREATE TRIGGER guard_change BEFORE DELETE ON outbox.%1$s
         FOR EACH ROW EXECUTE FUNCTION outbox._guard_change();
       CREATE TRIGGER guard_truncate BEFORE TRUNCATE ON outbox.%1$s
         FOR EACH STATEMENT EXECUTE FUNCTION outbox._guard_change();
       ALTER TABLE outbox.%1$s ENABLE ALWAYS TRIGGER guard_change;
       ALTER TABLE outbox.%1$s ENABLE ALWAYS TRIGGER guard_truncate;
       COMMENT ON TRIGGER guard_change ON outbox.%1$s IS ''refuses DELETE'';
       COMMENT ON TRIGGER guard_truncate ON outbox.%1$s IS ''refuses TRUNCATE'';', name);
  END LOOP;
END
$$;

-- As in stored_in.hpp.
CREATE VIEW outbox._blocking_letter AS
SELECT message_id, replayed, topic, key, first_id, id, resent_at
FROM outbox._dead_letter
WHERE blocks AND attempts > 0;
COMMENT ON VIEW outbox._blocking_letter IS 'the dead letters behind which the worker parks messages';

-- What no row of _held_topic holds back is being sent, or waits behind a dead letter.
CREATE VIEW outbox._parked_row AS
SELECT p.id, p.message_id, p.topic, outbox._text(p.key) AS key, p.key AS key_bytes, p.lane,
       coalesce(h.attempts - p.since_attempt, 0) AS attempts,
       CASE WHEN b.message_id IS NULL AND pause.reason IS NULL THEN h.next_attempt_at END AS next_attempt_at,
       CASE WHEN b.message_id IS NULL THEN h.error_code END AS error_code,
       CASE WHEN b.message_id IS NULL THEN coalesce('its topic is ' || pause.reason, h.reason)
            WHEN b.resent_at IS NOT NULL
              THEN format('waits for message %s of the same key, which was resent and goes first', b.message_id)
            ELSE format('waits for message %1$s of the same key, a dead letter of topic "%2$s", until '
                        'outbox.resend(%1$L) sends that one first or outbox.discard(%1$L, reason) discards it',
                        b.message_id, p.topic) END AS reason,
       CASE WHEN p.since_attempt IS NOT NULL THEN greatest(h.first_failed_at, p.parked_at) END AS first_failed_at,
       CASE WHEN h.attempts > p.since_attempt THEN h.last_failed_at END AS last_failed_at,
       p.enqueued_at, p.parked_at, b.message_id AS waits_for
FROM outbox._parked p
LEFT JOIN outbox._held_topic h ON h.lane = p.lane AND h.topic = p.topic
LEFT JOIN LATERAL (
  SELECT * FROM outbox._blocking_letter d
  WHERE d.key = p.key AND d.topic = p.topic AND d.first_id < p.id
  ORDER BY d.first_id + 0 LIMIT 1) b ON b.id <> p.id
LEFT JOIN LATERAL (SELECT min(reason) AS reason FROM outbox._topic_pauses WHERE p.topic LIKE topics) pause ON true;
COMMENT ON VIEW outbox._parked_row IS 'parked messages with the id of their row';

CREATE VIEW outbox.parked_messages AS
SELECT r.message_id, r.topic, r.key, r.key_bytes, r.lane, r.attempts, r.next_attempt_at, r.error_code, r.reason,
       r.first_failed_at, r.last_failed_at, r.enqueued_at, r.parked_at, r.waits_for
FROM outbox._parked_row r;
COMMENT ON VIEW outbox.parked_messages IS
  'the messages that wait for a paused or refusing topic, or behind an earlier message of their key';
COMMENT ON COLUMN outbox.parked_messages.message_id IS 'the id of the message';
COMMENT ON COLUMN outbox.parked_messages.topic IS 'the Kafka topic';
COMMENT ON COLUMN outbox.parked_messages.key IS 'as text, or NULL if the bytes are not text';
COMMENT ON COLUMN outbox.parked_messages.key_bytes IS 'the key as bytes';
COMMENT ON COLUMN outbox.parked_messages.enqueued_at IS
  'when it was enqueued, or when a scheduled message entered the log';
COMMENT ON COLUMN outbox.parked_messages.lane IS
  '-1 if it was enqueued before outbox.adopt(), and NULL if it is scheduled';
COMMENT ON COLUMN outbox.parked_messages.attempts IS 'how often the topic was tried since the message was parked';
COMMENT ON COLUMN outbox.parked_messages.next_attempt_at IS
  'when the topic is tried next in this lane, which an UPDATE can change; NULL while the message is paused, being '
  'sent or behind a dead letter';
COMMENT ON COLUMN outbox.parked_messages.error_code IS
  'the topic''s last error, or what the message waits for; -173 means that outbox withholds it, as when this database '
  'does not hold the topic''s followed schema';
COMMENT ON COLUMN outbox.parked_messages.reason IS
  'the topic''s last error, or what the message waits for; -173 means that outbox withholds it, as when this database '
  'does not hold the topic''s followed schema';
COMMENT ON COLUMN outbox.parked_messages.first_failed_at IS 'since when it cannot be sent';
COMMENT ON COLUMN outbox.parked_messages.last_failed_at IS 'when the topic was last tried';
COMMENT ON COLUMN outbox.parked_messages.parked_at IS 'when it was parked';
COMMENT ON COLUMN outbox.parked_messages.waits_for IS 'the dead letter that blocks its key';

-- The worker needs not be told of what it writes itself: with each try it counts.
CREATE TRIGGER announce AFTER UPDATE ON outbox._held_topic
FOR EACH ROW WHEN (OLD.attempts = NEW.attempts AND OLD.next_attempt_at <> NEW.next_attempt_at) EXECUTE FUNCTION outbox._announce();
ALTER TABLE outbox._held_topic ENABLE ALWAYS TRIGGER announce;
COMMENT ON TRIGGER announce ON outbox._held_topic IS 'tells the worker that a topic is to be tried at another time';

CREATE FUNCTION outbox._set_next_attempt() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  IF NEW.next_attempt_at IS NULL AND OLD.next_attempt_at IS NOT NULL THEN
    RAISE EXCEPTION USING
      ERRCODE = 'null_value_not_allowed',
      MESSAGE = format('next_attempt_at of message "%s" of topic "%s" must not be null', OLD.message_id, OLD.topic),
      DETAIL = 'The topic is tried again at some time, while it has parked messages.',
      HINT = format('Less often: outbox.set_topic(%L, backoff => ..., backoff_cap => ...).', coalesce((outbox._rule(OLD.topic)).rule, OLD.topic));
  END IF;
  IF to_jsonb(NEW) - 'next_attempt_at' <> to_jsonb(OLD) - 'next_attempt_at' THEN
    RAISE EXCEPTION USING
      ERRCODE = 'object_not_in_prerequisite_state',
      MESSAGE = format('message "%s" of topic "%s" cannot be changed: of outbox.parked_messages only next_attempt_at can', OLD.message_id, OLD.topic),
      DETAIL = 'A message is sent as it was enqueued.',
      HINT = format('UPDATE outbox.parked_messages SET next_attempt_at = now() WHERE topic = %L', OLD.topic);
  END IF;
  -- No message waits for the time of an attempt.
  IF OLD.next_attempt_at IS NULL THEN
    RETURN NULL;
  END IF;
  -- The topic's row is changed by the first of its messages, also where each has a time a little later.
  UPDATE outbox._held_topic h SET next_attempt_at = NEW.next_attempt_at
  WHERE h.lane = OLD.lane AND h.topic = OLD.topic
    AND h.next_attempt_at NOT BETWEEN NEW.next_attempt_at - interval '1 s' AND NEW.next_attempt_at + interval '1 s';
  -- So that a clock that was set back does not stop the attempts, a later time than any back-off sets is no time at all.
  IF FOUND AND NEW.next_attempt_at > clock_timestamp() + (outbox._rule(OLD.topic)).backoff_cap THEN
    RAISE NOTICE USING
      MESSAGE = format('topic "%s" is tried at once', OLD.topic),
      DETAIL = format('The time is later than backoff_cap allows, which is %s.', (outbox._rule(OLD.topic)).backoff_cap),
      HINT = format('Later: outbox.set_topic(%L, backoff_cap => ...).', coalesce((outbox._rule(OLD.topic)).rule, OLD.topic));
  END IF;
  RETURN NEW;
EXCEPTION WHEN lock_not_available THEN
  RAISE EXCEPTION USING
    ERRCODE = 'lock_not_available',
    MESSAGE = format('next_attempt_at of message "%s" of topic "%s" is locked', OLD.message_id, OLD.topic),
    DETAIL = format('Another session changes when the topic is tried, or the worker is just trying it; lock_timeout is %s.', current_setting('lock_timeout')),
    HINT = 'Repeat it, or raise lock_timeout.';
END
$$;
COMMENT ON FUNCTION outbox._set_next_attempt() IS 'makes UPDATE of outbox.parked_messages.next_attempt_at one of the topic''s row';

CREATE TRIGGER set_next_attempt INSTEAD OF UPDATE ON outbox.parked_messages
FOR EACH ROW EXECUTE FUNCTION outbox._set_next_attempt();
COMMENT ON TRIGGER set_next_attempt ON outbox.parked_messages IS 'changes when the topic is tried next';

-- Attempts are not counted, so the messages stay parked until an operator withdraws them.
CREATE FUNCTION outbox._postpone_withheld(lane integer, topic text, error_code integer, reason text) RETURNS boolean
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
#variable_conflict use_variable
BEGIN
  UPDATE outbox._held_topic AS held
  SET next_attempt_at = clock_timestamp() + least((outbox._rule(topic)).backoff_cap, '30 s'),
      error_code = error_code,
      reason = reason
  WHERE held.lane = lane AND held.topic = topic;
  RETURN FOUND;
END
$$;
COMMENT ON FUNCTION outbox._postpone_withheld IS 'a topic is still withheld; false if that counts as an attempt';
