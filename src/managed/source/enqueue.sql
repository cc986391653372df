-- outbox.enqueue(). The variants run as the caller and turn payload and key into bytes; outbox._enqueue() does the rest as the owner.

-- UUIDv7 (RFC 9562): the milliseconds take the first 6 bytes of a random UUID, and two more bits make its version 4 a 7.
CREATE OR REPLACE FUNCTION outbox._new_id(moment timestamptz) RETURNS uuid
LANGUAGE sql VOLATILE AS $$
  SELECT encode(set_bit(set_bit(overlay(uuid_send(gen_random_uuid())
                                        PLACING substr(int8send(floor(date_part('epoch', $1) * 1000)::bigint), 3) FROM 1), 52, 1), 53, 1), 'hex')::uuid
$$;

-- Its callers have become the owner and set the search_path. `given` is the message_id of an INSERT.
--
-- Each transaction of the application pays for this function. A query costs many times an expression, and an
-- expression is prepared anew in each transaction that reaches it. So a small test lets the usual message pass, and
-- leaves all others to the full check.
CREATE OR REPLACE FUNCTION outbox._store(topic text, payload bytea, is_text boolean, key bytea, headers jsonb, publish_at timestamptz,
                                         dedup_key text, given uuid) RETURNS uuid
LANGUAGE plpgsql VOLATILE
AS $$
DECLARE
  moment timestamptz := clock_timestamp();
  size bigint := coalesce(length(payload), 0)::bigint + coalesce(length(key), 0);
  headers_size bigint;
  made uuid;
  seen record;
  checks_order text;
BEGIN
  IF (topic COLLATE "C" ~ '^[a-zA-Z0-9._-]*[a-zA-Z0-9_-]$' AND octet_length(topic) <= 249) IS NOT TRUE THEN
    PERFORM outbox._check_topic_name(topic);
  END IF;
  IF topic COLLATE "C" LIKE '%.#_tables' ESCAPE '#' THEN
    PERFORM outbox._check_not_reserved(topic);
  END IF;
  IF current_setting('outbox.headers', true) <> '' THEN
    headers := outbox._with_transaction_headers(nullif(headers, 'null'), current_setting('outbox.headers'));
  END IF;
  IF headers IS NOT NULL THEN
    headers_size := outbox._size_of_plain_headers(headers);
    IF headers_size IS NULL THEN
      headers := nullif(headers, 'null');
      IF headers ?| '{outbox-partition, outbox-timestamp}' AND jsonb_typeof(headers) = 'object' THEN
        headers := outbox._with_plain_placement(headers);
      END IF;
      headers_size := outbox._check_headers(headers);
    END IF;
    size := size + headers_size;
  END IF;
  IF size > 1000 THEN
    PERFORM FROM outbox.settings WHERE one_row AND size <= max_message_bytes;
    IF NOT FOUND THEN
      PERFORM outbox._check_size(topic, size);
    END IF;
  END IF;
  IF current_setting('transaction_read_only') = 'on' THEN
    PERFORM outbox._require_read_write('outbox.enqueue()');
  END IF;
  IF is_text AND substr(payload, 1, 2) = decode('5c78', 'hex') THEN
    PERFORM outbox._refuse_hex(payload);
  END IF;
  made := outbox._new_id(moment);
  IF given IS NOT NULL THEN
    made := given;
    IF NOT outbox._take_id(given, topic) THEN
      RETURN given;
    END IF;
  ELSIF dedup_key IS NOT NULL THEN
    PERFORM outbox._check_key(dedup_key, 'dedup_key', 2000, 'Pass NULL for a message without one.');
    seen := CASE WHEN publish_at IS NULL THEN outbox._remember('d', topic, dedup_key, made)
                 ELSE outbox._remember_scheduled(topic, dedup_key, made, publish_at) END;
    IF NOT seen.is_new THEN
      RETURN seen.earlier;
    END IF;
  END IF;
  IF publish_at IS NULL THEN
    INSERT INTO outbox._outgoing VALUES (nextval('outbox._message_id'), pg_current_xact_id(), moment, made, size, $3, $1, $4, $2, $5);
    IF key IS NOT NULL AND current_setting('outbox_source.checks_order', true) IS DISTINCT FROM 'on'
       AND current_setting('transaction_isolation') IN ('read committed', 'read uncommitted') THEN
      -- No deferred trigger can be queued in a security-restricted operation, as in logical replication or the refresh
      -- of a materialized view. Only the failure of a command tells of one. This one writes nothing, so unlike the
      -- INSERT it costs no transaction id in a subtransaction.
      BEGIN
        UNLISTEN outbox_no_such_channel;
        -- A session that listens could not prepare the transaction.
        IF current_setting('max_prepared_transactions') <> '0' THEN
          RAISE no_data_found;
        END IF;
      EXCEPTION
        WHEN insufficient_privilege THEN checks_order := 'never';
        WHEN no_data_found THEN NULL;
      END;
      IF checks_order IS NULL THEN
        INSERT INTO outbox._commit_check VALUES (currval('outbox._message_id'));
        checks_order := set_config('outbox_source.checks_order', 'on', true);
      END IF;
    END IF;
    PERFORM FROM outbox._expected_ack AS expected WHERE expected.topic = $1;
    IF FOUND THEN
      PERFORM outbox._await_answers(made, currval('outbox._message_id'), moment, topic, key, headers);
    END IF;
  ELSE
    INSERT INTO outbox._scheduled VALUES ($6, nextval('outbox._message_id'), made, size, $3, $1, $4, $2, $5, $7);
  END IF;
  RETURN made;
END
$$;

CREATE OR REPLACE FUNCTION outbox._enqueue(topic text, payload bytea, is_text boolean, key bytea, headers jsonb, publish_at timestamptz,
                                           dedup_key text) RETURNS uuid
LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  IF has_function_privilege('public', 'outbox._enqueue(text, bytea, boolean, bytea, jsonb, timestamptz, text)'::regprocedure, 'EXECUTE') THEN
    PERFORM outbox._require_role('producer');
  END IF;
  -- All arguments have the collation of the call, which may conflict with that of our columns.
  RETURN outbox._store($1 COLLATE "C", $2, $3, $4, $5, $6, $7, NULL);
END
$$;

-- Without a superuser there are no casts of ours, and SQL has two independent kinds of polymorphic argument. One is for the payload and one
-- for the headers, so each type of key has variants of its own: numeric stands for all integers. An argument without a type is text.
-- COALESCE takes a domain off, and PL/pgSQL plans only the branch that it reaches. SET search_path would cost time in each call, so
-- names and operators are qualified.
DO $$
DECLARE
  variant record;
BEGIN
  FOR variant IN
    SELECT p.type AS payload_type, k.type AS key_type, k.fallback,
           pg_catalog.format(p.body, k.bytes || ', headers::pg_catalog.jsonb, publish_at, dedup_key') AS body
    FROM (VALUES
      ('text', $body$
BEGIN
  RETURN outbox._enqueue(topic, pg_catalog.convert_to(payload, 'UTF8'), true, %1$s);
END
$body$),
      ('anyelement', $body$
DECLARE
  type pg_catalog.regtype := pg_catalog.pg_typeof(COALESCE(payload, NULL));
BEGIN
  IF type OPERATOR(pg_catalog.=) 'pg_catalog.bytea'::pg_catalog.regtype THEN
    RETURN outbox._enqueue(topic, payload::pg_catalog.bytea, false, %1$s);
  ELSIF type OPERATOR(pg_catalog.<>) 'pg_catalog.jsonb'::pg_catalog.regtype
        AND type OPERATOR(pg_catalog.<>) 'pg_catalog.json'::pg_catalog.regtype THEN
    IF (SELECT t.typtype OPERATOR(pg_catalog.=) ANY ('{c,p}') FROM pg_catalog.pg_type t WHERE t.oid OPERATOR(pg_catalog.=) type) THEN
      RETURN outbox._enqueue(topic, pg_catalog.convert_to(pg_catalog.row_to_json(payload)::pg_catalog.text, 'UTF8'), true, %1$s);
    END IF;
  END IF;
  RETURN outbox._enqueue(topic, pg_catalog.convert_to(payload::pg_catalog.text, 'UTF8'), true, %1$s);
END
$body$)) p (type, body), (VALUES
      ('text', 'DEFAULT NULL', 'pg_catalog.convert_to(key, ''UTF8'')'),
      ('numeric', '', 'pg_catalog.convert_to(key::pg_catalog.text, ''UTF8'')'),
      ('uuid', '', 'pg_catalog.convert_to(key::pg_catalog.text, ''UTF8'')'),
      ('bytea', '', 'key')) k (type, fallback, bytes)
  LOOP
    EXECUTE pg_catalog.format(
      'CREATE OR REPLACE FUNCTION outbox.enqueue(topic text, payload %1$s, key %2$s %3$s, headers anycompatible DEFAULT NULL::jsonb,
                                                 publish_at timestamptz DEFAULT NULL, dedup_key text DEFAULT NULL) RETURNS uuid
       LANGUAGE plpgsql VOLATILE AS %4$L;
       COMMENT ON FUNCTION outbox.enqueue(text, %1$s, %2$s, anycompatible, timestamptz, text) IS %5$L',
      variant.payload_type, variant.key_type, variant.fallback, variant.body,
      'enqueues a message for a Kafka topic in the current transaction and returns its id; a row is published as its JSON, bytea byte for byte, all else as its text');
  END LOOP;
END
$$;
