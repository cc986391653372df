-- Sends rows and tombstones for the keys that a relay has found to differ, as src/table/compare/repair.cpp does. All of
-- it runs as the table's owner.

-- A key travels as a JSON object with the values of its columns, in $1 of these queries.
--   key_query    makes the bytes that the capture would send for it.
--   state_query  has the state of its row, which it locks: no row if there is none, and NULL if another has locked it.
CREATE OR REPLACE FUNCTION outbox._queries_by_key(capture outbox._captures, OUT key_query text, OUT state_query text,
                                                  OUT family text)
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
  SELECT format('SELECT %s FROM %s', outbox._for_row(outbox._key_sql(capture.now), 'k'), key.given),
         format($q$SELECT (SELECT coalesce(%1$s, '{}') FROM %2$s t WHERE %3$s FOR SHARE SKIP LOCKED) FROM %4$s
                   WHERE EXISTS (SELECT FROM %2$s t WHERE %3$s)$q$,
                outbox._for_row(expression.state, 't'), outbox._rows_of(capture.source), key.is_same, key.given),
         key.family
  FROM (SELECT format('jsonb_to_record($1) AS k (%s)', string_agg(format('%I %s', name, type), ', ')) AS given,
               string_agg(format('t.%1$I %2$s k.%1$I', name, equals), ' AND ') AS is_same,
               min((outbox._value_type(to_regtype(type), -1)).family) AS family
        FROM outbox._key_index(capture.source, capture.key)) AS key,
       outbox._expressions(capture.source, capture.definition) AS expression
$$;

-- `family` is that of the key's only column, as in outbox._value_type().
CREATE OR REPLACE FUNCTION outbox._value_of_plain_key(key bytea, family text) RETURNS jsonb
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  IF family = 'bytea'::regtype::oid::text THEN
    RETURN to_jsonb(key);
  ELSIF family = 'jsonb'::regtype::oid::text THEN
    RETURN convert_from(key, 'UTF8');
  END IF;
  RETURN to_jsonb(convert_from(key, 'UTF8'));
END
$$;

-- Reads a key of the form that the capture makes now.
CREATE OR REPLACE FUNCTION outbox._values_of_key(capture outbox._captures, key bytea, family text) RETURNS jsonb
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  IF cardinality(capture.key) > 1 OR capture.format = 'debezium' THEN
    RETURN convert_from(key, 'UTF8');
  END IF;
  RETURN jsonb_build_object(capture.key[1], outbox._value_of_plain_key(key, family));
END
$$;

-- A key on the topic may be of another format, or have had a schema, from which the relay has decoded it to JSON. The
-- result is NULL if it is no key of this table in any form.
CREATE OR REPLACE FUNCTION outbox._present_form(capture outbox._captures, key_query text, family text, key bytea,
                                                is_decoded boolean, OUT present bytea)
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  name constant text := capture.key[1];
  parsed jsonb;
BEGIN
  IF is_decoded OR cardinality(capture.key) > 1
     OR position(convert_to(CASE capture.format WHEN 'debezium' THEN '{"' ELSE format('{%s:', to_json(name)) END,
                            'UTF8') IN key) = 1 THEN
    parsed := convert_from(key, 'UTF8');
  ELSE
    parsed := jsonb_build_object(name, outbox._value_of_plain_key(key, family));
  END IF;
  IF jsonb_typeof(parsed) <> 'object' THEN
    parsed := jsonb_build_object(name, parsed);
  ELSIF (SELECT count(*) FROM jsonb_each(parsed - capture.key)) = 1 THEN  -- One column may have been renamed.
    parsed := parsed || coalesce((SELECT jsonb_object_agg(absent, value)
                                  FROM unnest(capture.key) AS absent, jsonb_each(parsed - capture.key)
                                  WHERE NOT parsed ? absent
                                  HAVING count(*) = 1), '{}');
  END IF;
  EXECUTE key_query INTO present USING parsed;
EXCEPTION WHEN data_exception OR integrity_constraint_violation THEN
  present := NULL;
END
$$;

-- The relay gives such a key to Kafka as it is, without the topic's schema.
CREATE OR REPLACE FUNCTION outbox._send_former_key(its_topic text, former bytea, present bytea) RETURNS void
LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  moment constant timestamptz := clock_timestamp();
  headers constant jsonb := jsonb_strip_nulls(jsonb_build_object(
    'op', 'delete', 'outbox-origin', outbox.origin(), 'outbox-former-key', 'true',
    'outbox-present-key', outbox._text(present)));
BEGIN
  PERFORM outbox._require_role('relay');
  INSERT INTO outbox._outgoing
  VALUES (nextval('outbox._message_id'), pg_current_xact_id(), moment, outbox._new_id(moment),
          length(former) + octet_length(headers::text), true, its_topic, former, NULL, headers);
END
$$;

-- `state` is that of the row with an equal key, if there is one. `is_former` says that `key` would not give
-- the bytes `on_topic`. Returns false if the row has come since, with a message of its own.
CREATE OR REPLACE FUNCTION outbox._send_tombstone(capture outbox._captures, key bytea, on_topic bytea,
                                                  is_former boolean, state bytea[]) RETURNS boolean
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  IF state[1] = key AND NOT is_former THEN
    RETURN false;
  ELSIF state[1] IS NULL AND key IS NOT NULL THEN
    PERFORM outbox._send_change(capture.source, capture.topic, capture.format, true, false, false, ARRAY[key, key],
                                NULL, NULL, NULL);
  END IF;
  PERFORM outbox._send_former_key(capture.topic, on_topic, state[1]) WHERE is_former OR state[1] IS NOT NULL;
  RETURN true;
END
$$;

-- Each entry has `key` in its present form, and for a delete also `on_topic` and `is_former`. The call ends before a
-- row that is locked, and after a short time, since writers wait for its locks. A key without a row has no lock, so
-- deletes take one of the table.
CREATE OR REPLACE FUNCTION outbox._send_keys(capture outbox._captures, entries jsonb, deletes boolean,
                                             OUT done integer, OUT sent integer)
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp SET lock_timeout = '100ms'
AS $$
DECLARE
  queries record := outbox._queries_by_key(capture);
  ends_at timestamptz;
  entry record;
  state bytea[];
  found_rows bigint;
BEGIN
  SELECT 0, 0 INTO done, sent;
  EXECUTE format('LOCK TABLE %s IN %s MODE', outbox._rows_of(capture.source),
                 CASE WHEN deletes THEN 'SHARE' ELSE 'ROW SHARE' END);
  ends_at := clock_timestamp() + interval '50 ms';
  FOR entry IN SELECT * FROM jsonb_to_recordset(entries) AS (key bytea, on_topic bytea, is_former boolean) LOOP
    -- A text key may only look like one of another format, and its row may have come since the comparison.
    IF entry.is_former AND (queries.family, cardinality(capture.key), capture.format) = ('text', 1, 'row')
       AND position('{"' IN entry.on_topic) = 1 AND entry.key IS NOT NULL THEN
      EXECUTE queries.state_query INTO state USING outbox._values_of_key(capture, entry.on_topic, queries.family);
      GET DIAGNOSTICS found_rows = ROW_COUNT;
      IF found_rows > 0 THEN
        entry.key := entry.on_topic;
        entry.is_former := false;
      END IF;
    END IF;
    SELECT NULL, 0 INTO state, found_rows;
    IF entry.key IS NOT NULL THEN
      EXECUTE queries.state_query INTO state USING outbox._values_of_key(capture, entry.key, queries.family);
      GET DIAGNOSTICS found_rows = ROW_COUNT;
    END IF;
    EXIT WHEN found_rows > 0 AND state IS NULL;
    IF deletes THEN
      sent := sent + outbox._send_tombstone(capture, entry.key, entry.on_topic, entry.is_former, state)::integer;
    ELSIF state <> '{}' THEN
      sent := sent + outbox._send_change(capture.source, capture.topic, capture.format, true, false, true, NULL, state,
                                         NULL, NULL)::integer;
    END IF;
    done := done + 1;
    EXIT WHEN clock_timestamp() > ends_at;
  END LOOP;
EXCEPTION WHEN lock_not_available OR deadlock_detected OR serialization_failure THEN
  SELECT 0, 0 INTO done, sent;
END
$$;
