-- Gives the shared files of src/receive/ at a source what src/receive/extension/side.sql gives them in the extension.
-- A source has no functions and no mirrors, so their branches in those files are never reached.

-- ---- the server

-- A waiting outbox.receive() polls.
CREATE FUNCTION outbox._wake_receiver(subscription text) RETURNS void LANGUAGE plpgsql VOLATILE AS 'BEGIN END';

-- There is nobody to wake, since the relay asks for its figures every few seconds.
CREATE FUNCTION outbox._wake_alerts() RETURNS void LANGUAGE sql VOLATILE AS '';

CREATE FUNCTION outbox._enqueue_as(role text, topic text, payload text, key text, headers jsonb) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  IF NOT outbox._is_producer(role) THEN
    PERFORM outbox._check_ack_topic(topic, role);
  END IF;
  PERFORM outbox._store(topic, convert_to(payload, 'UTF8'), true, convert_to(key, 'UTF8'), headers, NULL, NULL, NULL);
END
$$;

CREATE FUNCTION outbox._inbox_retention() RETURNS interval
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$ SELECT outbox._retention_of('c') $$;

CREATE FUNCTION outbox._check_topic_name(topic text) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  IF (topic COLLATE "C" ~ '^[a-zA-Z0-9._-]{1,249}$' AND topic NOT IN ('.', '..')) IS NOT TRUE THEN
    PERFORM outbox._refuse_topic(topic);
  END IF;
END
$$;

-- A relay reads no more subscriptions of one source (src/managed/relay/inbox/protocol.hpp).
CREATE FUNCTION outbox._after_subscribe(name text) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  IF (SELECT count(*) FROM outbox._subscription) > 100 THEN
    RAISE program_limit_exceeded USING
      MESSAGE = format('cannot subscribe "%s"', name), DETAIL = 'A managed database can have 100 subscriptions.',
      HINT = 'Remove one with outbox.unsubscribe().';
  END IF;
  UPDATE outbox._subscription AS its
  SET role_id = outbox._role_id_prefix() || '/' || to_regrole(quote_ident((handler).role))::oid
  WHERE its.name = $1;
END
$$;

-- The relay names the group, or a source could commit the offsets of a stranger.
CREATE FUNCTION outbox._group_name(subscription text) RETURNS text LANGUAGE sql IMMUTABLE AS $$ SELECT '' $$;

-- Another team may take the name.
CREATE FUNCTION outbox._before_unsubscribe(name text) RETURNS void
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$ DELETE FROM outbox._given_answer WHERE subscription = name $$;

-- ---- functions and mirrors

CREATE FUNCTION outbox._writes_table(wanted text) RETURNS boolean LANGUAGE sql IMMUTABLE AS 'SELECT false';
CREATE FUNCTION outbox._is_of_copy(its outbox._subscription) RETURNS boolean LANGUAGE sql IMMUTABLE AS 'SELECT false';
CREATE FUNCTION outbox._after_stop(name text, code text) RETURNS void LANGUAGE sql VOLATILE AS '';
CREATE FUNCTION outbox._after_late_start(name text) RETURNS void LANGUAGE sql VOLATILE AS '';
CREATE FUNCTION outbox._before_seek(name text, to_offset bigint, to_time timestamptz, partition integer) RETURNS void
LANGUAGE sql VOLATILE AS '';

-- No partition passes a dead record here, so one that is not in the inbox is settled already.
CREATE FUNCTION outbox._resend_passed(its outbox._subscription, record_id uuid, caller text) RETURNS void
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp AS $$ SELECT outbox._refuse_record_id(record_id) $$;
CREATE FUNCTION outbox._discard_passed(name text, ids uuid[], reason text) RETURNS void
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp AS $$ SELECT outbox._refuse_record_id(ids[1]) $$;

-- ---- the relay

-- The sessions of a relay hold advisory locks, so an idle subscription writes nothing to show that it is read. The
-- session that fetches messages holds lock 1. The session that reads Kafka holds lock 2.
CREATE VIEW outbox._relay_locks AS
SELECT bool_or(objid = 1) AS fetches, bool_or(objid = 2) AS reads
FROM pg_locks
WHERE locktype = 'advisory' AND granted AND classid = 1869968482::oid AND objsubid = 2
  AND database = (SELECT oid FROM pg_database WHERE datname = current_database());

CREATE VIEW outbox._missing_reader AS
SELECT cause.state, cause.code, cause.reason
FROM (VALUES
  ('standby', 'standby', 'this server is a standby, and does not see the relay'),
  ('awaiting_adoption', 'copy',
   'no relay that this database knows has read Kafka for it since its server started, so it may be a copy. '
   'See whether the relay runs, reaches Kafka, and allows the topic by OUTBOX_READ_TOPICS or outbox.allow_reading(). '
   'If this database replaces the original at another address, call outbox.adopt()'),
  ('backing_off', 'lacks_kafka',
   'the relay has not reached Kafka since the server of this database started: see outbox.workers on the relay'),
  ('not_running', 'no_relay', 'no relay is connected: see outbox.sources on the relay'),
  ('backing_off', 'not_read',
   'the relay does not read for this database yet: if that lasts, see outbox.alerts on the relay')
) AS cause (state, code, reason)
WHERE cause.code = (SELECT CASE WHEN pg_is_in_recovery() THEN 'standby'
                                -- A relay without Kafka has not shown that this database is a copy.
                                WHEN EXISTS (TABLE outbox._awaited_visit)
                                  THEN coalesce((SELECT 'lacks_kafka' FROM outbox._relay_ranks
                                                 WHERE has_source AND lacks_kafka LIMIT 1), 'copy')
                                WHEN reads THEN NULL
                                WHEN fetches THEN 'not_read'
                                ELSE 'no_relay' END
                    FROM outbox._relay_locks);

CREATE VIEW outbox._subscriptions_with_readers AS
SELECT its.*, missing.state AS reader_state, missing.code AS reader_code, missing.reason AS reader_reason,
       missing.code IS NULL AS is_read, NULL::text AS reason_of_lag
FROM outbox._subscription AS its
LEFT JOIN outbox._missing_reader AS missing ON NOT its.stopped;
