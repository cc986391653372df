-- Gets the states of a changed row, and stores their messages as src/table/capture/send/trigger.cpp and send.cpp do.
-- Trigger functions that earlier versions have generated call outbox._send_change(), so its arguments never change.

-- A message is stored whatever its size, since the write must not fail. The relay makes a dead letter of one that is too large.
CREATE OR REPLACE FUNCTION outbox._send_key(source regclass, topic text, format text, has_key boolean, is_read boolean, before bytea[],
                                            after bytea[], present bytea[]) RETURNS boolean
LANGUAGE plpgsql VOLATILE
AS $$
DECLARE
  key bytea := (coalesce(after, before))[1];
  moment timestamptz := clock_timestamp();
  op text;
  headers jsonb;
  payload bytea;
  size bigint;
  message_id uuid;
BEGIN
  IF key IS NULL AND has_key THEN
    PERFORM outbox._note_difference(topic, source::text, 'null_key');
    RETURN false;
  ELSIF present[1] = key THEN
    after := present;
  ELSIF present IS NOT NULL THEN
    before := coalesce(after, before);
    after := NULL;
  END IF;
  op := CASE WHEN is_read THEN 'read' WHEN after IS NULL THEN 'delete' WHEN before IS NULL THEN 'insert' ELSE 'update' END;
  headers := jsonb_build_object('op', op);
  size := coalesce(length(key), 0) + 16;
  IF current_setting('outbox.headers', true) <> '' THEN
    -- Any role may set outbox.headers, and must not choose the partition or the time of a row's state by that.
    headers := outbox._with_transaction_headers(headers, current_setting('outbox.headers'))
               - '{outbox-partition, outbox-timestamp}'::text[];
    size := size - 16 + outbox._check_headers(headers);
  END IF;
  headers := headers || jsonb_build_object('outbox-origin', outbox._lasting_origin());
  IF after[3] IS NOT NULL THEN
    headers := headers || jsonb_build_object('outbox-json-nulls', convert_from(after[3], 'UTF8'));
  END IF;
  -- This header keeps the relay from sending the row as JSON. The relay removes it.
  IF format = 'avro' THEN
    headers := headers || '{"outbox-format": "avro"}';
  END IF;
  payload := CASE WHEN format = 'debezium' THEN outbox._envelope(source, op, before[2], after[2], moment)
                  WHEN has_key THEN after[2] ELSE coalesce(after[2], before[2]) END;
  LOOP
    message_id := outbox._new_id(moment); -- In the INSERT, the expression would be prepared anew for each row.
    INSERT INTO outbox._outgoing
    VALUES (nextval('outbox._message_id'), pg_current_xact_id(), moment, message_id, size + coalesce(length(payload), 0), true, $2, key, payload, headers);
    IF EXISTS (SELECT FROM outbox._expected_ack AS expected WHERE expected.topic = $2) THEN
      PERFORM outbox._await_answers(message_id, currval('outbox._message_id'), moment, $2, key, headers);
    END IF;
    EXIT WHEN after IS NOT NULL OR payload IS NULL OR NOT has_key;
    payload := NULL; -- Debezium's delete is followed by a tombstone.
  END LOOP;
  RETURN true;
END
$$;

CREATE OR REPLACE FUNCTION outbox._envelope(source regclass, op text, before bytea, after bytea, moment timestamptz) RETURNS bytea
LANGUAGE plpgsql VOLATILE
AS $$
DECLARE
  name text[] := (pg_identify_object_as_address('pg_class'::regclass, source, 0)).object_names;
BEGIN
  RETURN '{"before":' || coalesce(before, 'null') || ',"after":' || coalesce(after, 'null') || convert_to(format(
    ',"source":{"connector":"postgresql","name":"outbox","ts_ms":%1$s,"snapshot":"%2$s","db":%3$s,"schema":%4$s,"table":%5$s,"txId":%6$s},'
    '"transaction":'
    'null,"op":"%7$s","ts_ms":%1$s}',
    floor(extract(epoch FROM moment) * 1000), (op = 'read')::text, to_json(current_database()), to_json(name[1]), to_json(name[2]),
    pg_current_xact_id()::xid, translate(left(op, 1), 'i', 'c')), 'UTF8');
END
$$;

-- `present_before` and `present_after` are the states that the two keys have now, if they were read again. `compares`: an UPDATE that
-- changes no published column sends nothing.
CREATE OR REPLACE FUNCTION outbox._send_change(source regclass, topic text, format text, has_key boolean, compares boolean, is_read boolean,
                                               before bytea[], after bytea[], present_before bytea[], present_after bytea[]) RETURNS boolean
LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  IF has_function_privilege('public', 'outbox._send_change'::regproc, 'EXECUTE') THEN
    PERFORM outbox._require_role('producer');
  END IF;
  -- Logical replication runs no query. If it brings our own messages too, the original has made those of this change.
  IF current_query() IS NULL THEN
    IF EXISTS (SELECT FROM pg_subscription_rel s WHERE s.srrelid = 'outbox._outgoing'::regclass) THEN
      RETURN false;
    END IF;
  ELSIF outbox._is_restoring() THEN
    -- The rows of a dump would overwrite the newer ones that the topic may have.
    PERFORM outbox._note_difference(topic, source::text, 'restored')
    WHERE NOT EXISTS (SELECT FROM outbox._difference AS noted
                      WHERE noted.topic = _send_change.topic COLLATE "C" AND noted.name = source::text COLLATE "C"
                        AND cause = 'restored' AND claimed_at IS NULL);
    RETURN false;
  END IF;
  IF before IS NOT NULL AND after IS NOT NULL AND before[1] IS NOT DISTINCT FROM after[1] THEN
    RETURN CASE WHEN compares AND before = after THEN false
                ELSE outbox._send_key(source, topic, format, has_key, is_read, before, after, present_after) END;
  END IF;
  RETURN num_nonnulls(CASE WHEN before IS NOT NULL THEN outbox._send_key(source, topic, format, has_key, is_read, before, NULL, present_before) END,
                      CASE WHEN after IS NOT NULL THEN outbox._send_key(source, topic, format, has_key, is_read, NULL, after, present_after) END) > 0;
END
$$;
