-- Gives the shared files of src/receive/ack/ at a source what src/receive/extension/answers.sql gives them there.

-- ---- rights and checks

CREATE FUNCTION outbox._require_operator() RETURNS void
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$ SELECT outbox._require_role('operator') $$;

-- ../access.sql says why a producer's function asks only while everybody may execute it.
CREATE FUNCTION outbox._require_answering_role(called regproc) RETURNS void
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  IF has_function_privilege('public', called, 'EXECUTE') AND NOT outbox._manages_all(outbox._acting_role(), called) THEN
    PERFORM outbox._require_role('producer');
  END IF;
END
$$;

CREATE FUNCTION outbox._check_message(topic text, key bytea, payload bytea, headers jsonb) RETURNS void
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp
AS $$ SELECT outbox._check_headers(nullif(headers, 'null')) $$;

-- Only outbox.acks has a function here, and only its malformed records die.
CREATE FUNCTION outbox._call_again(its outbox._subscription, dead outbox._dead_record) RETURNS void
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$ SELECT outbox._refuse_answer((outbox._read_answer(dead.key, dead.payload, dead.headers)).flaw) $$;

-- ---- the lock of an answer

CREATE FUNCTION outbox._take_missing_ack(wanted uuid, of_consumer text) RETURNS boolean
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp SET enable_seqscan = off
AS $$
BEGIN
  PERFORM FROM outbox._missing_ack
  WHERE message_id = wanted AND consumer = of_consumer AND waived_at IS NULL FOR UPDATE;
  RETURN FOUND;
END
$$;

CREATE FUNCTION outbox._claim_missing_ack(wanted uuid, of_consumer text) RETURNS boolean
LANGUAGE sql IMMUTABLE AS 'SELECT true';

-- ---- views

-- An answer is late only once a relay has found so. While none reads, it may well lie in Kafka.
CREATE VIEW outbox._open_acks AS
SELECT missing.*, least(published_at + timeout, late_at) AS due_at,
       CASE WHEN failed_at IS NOT NULL THEN 'failed' WHEN late_at IS NOT NULL THEN 'late' ELSE 'waiting' END AS state
FROM outbox._missing_ack AS missing
JOIN outbox._expected_ack USING (topic, consumer)
WHERE waived_at IS NULL
  AND (coalesce(published_at, failed_at) IS NOT NULL
       OR NOT EXISTS (SELECT FROM outbox._outgoing
                      WHERE id = missing.id AND message_id = missing.message_id AND dead_reason IS NOT NULL OFFSET 0));

-- The condition is that of the index _missing_ack_told.
CREATE VIEW outbox._overdue_acks AS
SELECT * FROM outbox._open_acks WHERE coalesce(late_at, failed_at) IS NOT NULL;

CREATE VIEW outbox._unnoted_acks AS
SELECT *, NULL::interval AS timeout FROM outbox._missing_ack WHERE false;

-- A consumer may depend on the same relay. So after an absence it first gets some time to catch up.
CREATE VIEW outbox._timed_expectations AS
SELECT topic, consumer, timeout, greatest(timeout_since, back.since + least(timeout, '1 min')) AS not_before
FROM outbox._expected_ack,
     (SELECT greatest(send_after, to_timestamp(current_setting('outbox_source.reader_since', true)::double precision))
      FROM outbox._relay) AS back (since)
WHERE timeout IS NOT NULL;

-- An index for this would cost each enqueue, so all expectations share one scan.
CREATE VIEW outbox._oldest_open_acks AS
SELECT DISTINCT ON (topic, consumer) topic, consumer, message_id, coalesce(published_at, enqueued_at) AS since
FROM outbox._open_acks
ORDER BY topic, consumer, id;

CREATE VIEW outbox._other_answers AS
SELECT message_id, answered_by AS consumer FROM outbox._missing_ack WHERE answered_by IS NOT NULL;

CREATE VIEW outbox._answer_functions AS
SELECT topic, NULL::text AS on_ack, NULL::text AS on_missing_ack FROM outbox._expected_ack WHERE false;

CREATE VIEW outbox._unread_answers AS
SELECT coalesce((SELECT reason FROM outbox._missing_reader), (SELECT reason FROM outbox._trouble_of_acks)) AS reason;
