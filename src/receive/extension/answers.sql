-- Gives the shared files of receive/ack/ in the extension what src/managed/source/ack/side.sql gives them at a source.

-- ---- rights

CREATE FUNCTION outbox._require_operator() RETURNS void
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS '';
COMMENT ON FUNCTION outbox._require_operator IS 'does nothing, since the right to execute a function is enough here';

CREATE FUNCTION outbox._require_answering_role(called regproc) RETURNS void
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS '';
COMMENT ON FUNCTION outbox._require_answering_role IS 'does nothing, like outbox._require_operator()';

-- ---- the lock of an answer

CREATE FUNCTION outbox._take_missing_ack(wanted uuid, of_consumer text) RETURNS boolean
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET jit = off
AS $$
DECLARE
  noted outbox._missing_ack;
BEGIN
  PERFORM outbox._take_turn(wanted);
  noted := outbox._noted_ack(wanted, of_consumer);
  IF outbox._is_acked(wanted, of_consumer) THEN
    RETURN false;
  ELSIF noted.topic IS NULL OR current_setting('transaction_isolation') <> 'read committed' THEN
    -- For a row that the snapshot does not show, this raises a serialization failure.
    INSERT INTO outbox._missing_ack (message_id, consumer, topic, key, enqueued_at, segment, lane, xid, id, traceparent)
    SELECT message_id, consumer, message.topic, key, enqueued_at, segment, lane, xid, id,
           message.headers ->> 'traceparent'
    FROM outbox._message_row(wanted) AS message
    JOIN outbox._expected_ack AS expected ON expected.topic = message.topic AND consumer = of_consumer
    WHERE coalesce(message.headers, '{}') @> ANY (coalesce(any_of, ARRAY[expected.headers]))
    FOR KEY SHARE OF expected
    ON CONFLICT DO NOTHING;
    noted := outbox._noted_ack(wanted, of_consumer);
  END IF;
  RETURN noted.topic IS NOT NULL AND noted.waived_at IS NULL;
END
$$;
COMMENT ON FUNCTION outbox._take_missing_ack IS
  'takes the turn of a message, and tells whether this answer is waited for; then it has a row of outbox._missing_ack';

CREATE FUNCTION outbox._claim_missing_ack(wanted uuid, of_consumer text) RETURNS boolean
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  IF NOT outbox._try_turn(wanted) THEN
    RETURN false;
  ELSIF outbox._is_acked(wanted, of_consumer) THEN
    PERFORM outbox._end_missing_ack(wanted, of_consumer);
    RETURN false;
  END IF;
  RETURN true;
END
$$;
COMMENT ON FUNCTION outbox._claim_missing_ack IS
  'takes the turn of a locked row if it is free, and tells whether the answer is still missing';

-- ---- views

CREATE VIEW outbox._timed_expectations AS
SELECT topic, consumer, timeout, coalesce(timeout_since, '-infinity') AS not_before
FROM outbox._expected_ack
WHERE timeout IS NOT NULL AND topic IN (SELECT topic FROM outbox._outcome_subscription);
COMMENT ON VIEW outbox._timed_expectations IS 'the expectations whose late answers are marked, and from when on';

CREATE VIEW outbox._overdue_acks AS
SELECT * FROM outbox._open_acks WHERE state <> 'waiting';
COMMENT ON VIEW outbox._overdue_acks IS 'the answers that are late or have failed';

CREATE VIEW outbox._oldest_open_acks AS
SELECT topic, consumer, oldest.*
FROM outbox._expected_ack AS expected,
     LATERAL (SELECT message_id, coalesce(published_at, enqueued_at) AS since FROM outbox._open_acks
              WHERE topic = expected.topic AND consumer = expected.consumer ORDER BY id LIMIT 1) AS oldest;
COMMENT ON VIEW outbox._oldest_open_acks IS 'the first row of outbox._open_acks for each expectation';

CREATE VIEW outbox._other_answers AS
SELECT message_id, consumer FROM outbox._ack;
COMMENT ON VIEW outbox._other_answers IS 'who has answered a message of which an answer is missing';

CREATE VIEW outbox._answer_functions AS
SELECT topic, (on_ack.handler).function AS on_ack, (on_missing.handler).function AS on_missing_ack
FROM outbox._ack_handler AS on_ack
FULL JOIN outbox._missing_ack_handler AS on_missing USING (topic);
COMMENT ON VIEW outbox._answer_functions IS 'the functions that each topic has for its answers';

CREATE VIEW outbox._unread_answers AS
SELECT coalesce((SELECT reader_reason FROM outbox._subscriptions_with_readers
                 WHERE name = 'outbox.acks' AND NOT is_read),
                (SELECT reason FROM outbox._trouble_of_acks)) AS reason;
COMMENT ON VIEW outbox._unread_answers IS 'why answers are not being read';
