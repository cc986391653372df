-- Acknowledgements of consumers: by a call, or through a topic, for which a subscription makes that call.

CREATE TABLE outbox._ack_handler (
  topic   text COLLATE "C" PRIMARY KEY,
  handler outbox._handler NOT NULL,
  role_id text  -- see registration.sql
);
COMMENT ON TABLE outbox._ack_handler IS 'what outbox.on_ack() has set';

CREATE UNLOGGED TABLE outbox._ack_turn (message_id uuid PRIMARY KEY) WITH (vacuum_truncate = off);
COMMENT ON TABLE outbox._ack_turn IS 'always empty: its index makes the acknowledgements of a message take turns';
SELECT pg_extension_config_dump('outbox._ack_turn', '');

CREATE FUNCTION outbox._on_ack(role text, search_path text, topic text, function regproc) RETURNS void
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
  SELECT outbox._check_topic_name($3);
  DELETE FROM outbox._ack_handler h WHERE h.topic = $3 AND $4 IS NULL;
  INSERT INTO outbox._ack_handler SELECT $3, outbox._make_handler($4, 'message_id uuid, consumer text, result jsonb', $1, $2) WHERE $4 IS NOT NULL
  ON CONFLICT ON CONSTRAINT _ack_handler_pkey DO UPDATE SET handler = excluded.handler, role_id = NULL;
  SELECT outbox._bind_registrations();
$$;
COMMENT ON FUNCTION outbox._on_ack IS 'outbox.on_ack() for a role and its search_path';

CREATE FUNCTION outbox.on_ack(topic text, function regproc) RETURNS void
LANGUAGE c VOLATILE AS 'MODULE_PATHNAME', 'outbox_on_ack';
COMMENT ON FUNCTION outbox.on_ack(text, regproc) IS 'has the function called with (message_id, consumer, result) in the transaction that records an acknowledgement for this topic, as the current role; NULL: none';

CREATE FUNCTION outbox._count_ignored_ack() RETURNS void
LANGUAGE c VOLATILE AS 'MODULE_PATHNAME', 'outbox_count_ignored_ack';
COMMENT ON FUNCTION outbox._count_ignored_ack() IS 'counts an acknowledgement of a message that is not in the log';

-- The function of outbox.on_ack() must see all acknowledgements of its message that came before: of two that come at once, neither might
-- see the other. An INSERT waits for an open transaction that has inserted the same key, also if that one has deleted it again. Unlike an
-- advisory lock this takes no shared memory, so a transaction can acknowledge any number of messages.
CREATE FUNCTION outbox._take_turn(message_id uuid) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp SET enable_seqscan = off
AS $$
DECLARE
  place tid;
BEGIN
  INSERT INTO outbox._ack_turn VALUES ($1) RETURNING ctid INTO place;
  DELETE FROM outbox._ack_turn t WHERE t.ctid = place;
END
$$;
COMMENT ON FUNCTION outbox._take_turn(uuid) IS 'waits for the other transactions that have acknowledged the message, and has later ones wait for this one';

CREATE FUNCTION outbox._store_ack(message_id uuid, consumer text, result jsonb, segment integer, topic text) RETURNS boolean
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  its outbox._ack_handler;
BEGIN
  INSERT INTO outbox._ack VALUES (clock_timestamp(), $1, $4, $2, $3) ON CONFLICT DO NOTHING;
  IF NOT FOUND THEN
    RETURN false;
  END IF;
  SELECT * INTO its FROM outbox._ack_handler h WHERE h.topic = $5;
  IF FOUND THEN
    PERFORM outbox._take_turn($1);
    PERFORM outbox._check_role((its.handler).role, its.role_id, (its.handler).function, 'outbox.on_ack()');
    PERFORM outbox._call_handler(its.handler, $1, $2, $3);
  END IF;
  RETURN true;
END
$$;
COMMENT ON FUNCTION outbox._store_ack IS 'records an acknowledgement of a message that was found, and calls the function of its topic; false for a repeat';

-- A consumer may be faster than the worker's receipt, so the message need not be published yet.
CREATE FUNCTION outbox.ack(message_id uuid, consumer text, result jsonb DEFAULT NULL) RETURNS boolean
LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  message record;
BEGIN
  IF $1 IS NULL THEN
    RAISE null_value_not_allowed USING
      MESSAGE = 'message_id must not be null', DETAIL = 'It says which message is acknowledged.', HINT = 'Pass the header "id" of the record.';
  END IF;
  PERFORM outbox._check_name('consumer', $2);
  message := outbox._locate($1);
  IF message.message_id IS NULL THEN
    PERFORM outbox._count_ignored_ack();
    RETURN false;
  END IF;
  RETURN outbox._store_ack($1, $2, $3, message.segment, message.topic);
END
$$;
COMMENT ON FUNCTION outbox.ack(uuid, text, jsonb) IS 'records that a consumer has done its part; false if it has said so before, or if the message is not in the log';

CREATE FUNCTION outbox._ack_record(topic text, partition integer, "offset" bigint, key bytea, payload bytea, headers jsonb, "timestamp" timestamptz)
RETURNS void
LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  message record := outbox._locate_by_key(key);
  consumer text := headers ->> 'consumer';
  result jsonb;
BEGIN
  -- Before the record is checked: that of another database must not hold up this one.
  IF message.message_id IS NULL THEN
    PERFORM outbox._count_ignored_ack();
    RETURN;
  END IF;
  -- Each call of another function would cost a tenth of the rate, so the usual record needs none.
  IF coalesce(octet_length(consumer), 0) NOT BETWEEN 1 AND 255 THEN
    PERFORM outbox._check_name('header "consumer"', consumer);
  END IF;
  result := convert_from(nullif(payload, ''), 'UTF8')::jsonb;
  INSERT INTO outbox._ack SELECT clock_timestamp(), message.message_id, message.segment, consumer, result
  WHERE NOT EXISTS (SELECT FROM outbox._ack_handler h WHERE h.topic = message.topic)
  ON CONFLICT DO NOTHING;
  IF NOT FOUND THEN  -- the topic has a function, or this is a repeat
    PERFORM outbox._store_ack(message.message_id, consumer, result, message.segment, message.topic);
  END IF;
END
$$;
COMMENT ON FUNCTION outbox._ack_record IS 'the function of the subscription outbox.acks';

-- Without deduplication: repeats change nothing anyway, and two consumers may both copy the header id of the message.
CREATE FUNCTION outbox.set_ack_topic(topic text, attempts integer DEFAULT 10) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  PERFORM outbox.unsubscribe(s.name) FROM outbox.subscriptions s WHERE s.name = 'outbox.acks' AND s.topic IS DISTINCT FROM $1;
  PERFORM outbox.subscribe('outbox.acks', $1, 'outbox._ack_record', attempts => $2, deduplicate => false) WHERE $1 IS NOT NULL;
END
$$;
COMMENT ON FUNCTION outbox.set_ack_topic(text, integer) IS 'subscribes to a topic of acknowledgements: the key is the message id, the header consumer says whose it is, the payload is the result; NULL: none';
