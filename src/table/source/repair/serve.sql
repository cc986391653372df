-- Answers the requests of a relay that compares or repairs a table. An agent (consent.sql) calls this as the owner.
--
--   request   arguments             rows of the answer: key, value, more
--   describe                        name, topic, format; origin, rows_since, a description to read older records by;
--                                   each column as JSON, 't' for a default
--   rows      a place, or null      key, payload and JSON nulls of some rows; last the next place, in `more`, if any
--   forms     keys of the topic     each in its present form, or NULL
--   send      keys                  how many are done, and how many were sent
--   delete    keys                  the same
--   begin                           the time at which the differences were claimed, and another table on the topic
--   end       that time, undeleted  the problem that is left, and its advice
--   backfill  the last answer       whether it is complete; the arguments of the next request, which begin as null
--   obey                            nothing. It runs what the follower has ordered (../follow/side.sql)

-- The relay asks for all rows in one snapshot. A place is a partition and a ctid, since a key could be that of a row
-- outside the condition, and a cursor could be replaced by the relay. A table that was rewritten after the snapshot
-- would look empty.
CREATE OR REPLACE FUNCTION outbox._rows_after(capture outbox._captures, place jsonb)
RETURNS TABLE (key bytea, value bytea, more bytea)
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp SET enable_tidscan = on
AS $$
DECLARE
  leaf pg_class;
  last tid;
  state bytea[];
  bytes bigint := 0;
BEGIN
  SELECT pg_class.* INTO leaf
  FROM outbox._partition_trees JOIN pg_class ON oid = ANY (members)
  WHERE source = capture.source AND relkind = 'r' AND oid::bigint >= coalesce((place ->> 0)::bigint, 0)
  ORDER BY oid LIMIT 1;
  IF NOT FOUND THEN
    RETURN;
  ELSIF leaf.relfilenode IS DISTINCT FROM pg_relation_filenode(leaf.oid) THEN
    RAISE serialization_failure;
  END IF;
  FOR last, state IN EXECUTE format(
    'SELECT ctid, %s FROM ONLY %s t WHERE ctid > %L LIMIT 20000',
    outbox._for_row((outbox._expressions(capture.source, capture.definition)).state, 't'), leaf.oid::regclass,
    coalesce(place ->> 1, '(0,0)')::tid)
  LOOP
    CONTINUE WHEN state IS NULL;
    key := state[1];
    value := CASE capture.format WHEN 'debezium' THEN outbox._envelope(capture.source, 'read', NULL, state[2], now())
                                 ELSE state[2] END;
    more := state[3];
    RETURN NEXT;
    bytes := bytes + length(value);
    EXIT WHEN bytes > 2000000;
  END LOOP;
  place := CASE WHEN FOUND THEN jsonb_build_array(leaf.oid, last) ELSE jsonb_build_array(leaf.oid::bigint + 1) END;
  RETURN QUERY SELECT NULL::bytea, NULL::bytea, convert_to(place::text, 'UTF8');
END
$$;

-- Withheld messages do not count, since no wait would make them fewer.
CREATE OR REPLACE VIEW outbox._leaving_backlog AS
SELECT count(*) > 20000 AS is_large
FROM outbox._outgoing_by_index
WHERE dead_reason IS NULL
  AND topic NOT IN (SELECT topic FROM outbox._withheld_topic UNION ALL TABLE outbox._unregistered_topic
                    UNION ALL SELECT topic FROM outbox._sent_shape WHERE is_held);

CREATE OR REPLACE FUNCTION outbox._serve_rows(capture outbox._captures, request text, arguments jsonb)
RETURNS TABLE (key bytea, value bytea, more bytea)
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  IF request = 'rows' THEN
    RETURN QUERY SELECT * FROM outbox._rows_after(capture, arguments);
  ELSIF request = 'forms' THEN
    RETURN QUERY
    SELECT outbox._present_form(capture, key_query, family, entry.key, entry.is_decoded), NULL::bytea, NULL::bytea
    FROM outbox._queries_by_key(capture), jsonb_to_recordset(arguments) AS entry (key bytea, is_decoded boolean);
  ELSIF current_setting('transaction_isolation') <> 'read committed' THEN
    RAISE invalid_transaction_state;  -- An old snapshot would take a new row for a deleted one.
  ELSIF request = 'backfill' AND arguments = 'null' THEN
    RETURN QUERY SELECT 'false'::bytea, 'false'::bytea, NULL::bytea FROM outbox._begin_backfill(capture.source);
  ELSIF (SELECT is_large FROM outbox._leaving_backlog) THEN
    RETURN;
  ELSIF request = 'backfill' THEN
    RETURN QUERY
    SELECT is_finished::text::bytea, waits::text::bytea, NULL::bytea
    FROM outbox._send_chunk(capture.source, waits => arguments = 'true');
  ELSE
    PERFORM outbox._note_present_shape(capture.source);
    RETURN QUERY
    SELECT done::text::bytea, sent::text::bytea, NULL::bytea
    FROM outbox._send_keys(capture, arguments, deletes => request = 'delete');
  END IF;
EXCEPTION WHEN OTHERS OR assert_failure THEN
  -- The error of a condition or a cast may quote a value that is not published.
  RAISE USING
    ERRCODE = SQLSTATE,
    MESSAGE = format('the rows of table %s could not be read', capture.name),
    DETAIL = format('The error has SQLSTATE %s.', SQLSTATE),
    HINT = 'Try again. If it stays, outbox.backfill() at the source shows the whole error.';
END
$$;

CREATE OR REPLACE FUNCTION outbox._require_readable(capture outbox._captures) RETURNS void
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  unreadable constant text := (
    SELECT string_agg(oid::regclass::text, ', ')
    FROM outbox._partition_trees JOIN pg_class ON oid = ANY (members)
    WHERE source = capture.source AND relkind = 'r' AND NOT has_table_privilege(oid, 'SELECT'));
BEGIN
  IF unreadable IS NOT NULL THEN
    RAISE insufficient_privilege USING
      MESSAGE = format('the owner of table %s cannot read all of its partitions', capture.name),
      DETAIL = 'A comparison reads each partition by itself.',
      HINT = format('Run at the source: GRANT SELECT ON %s TO %I;', unreadable, current_user);
  END IF;
END
$$;

-- Keys without a row may be another database's, so they keep a problem but do not make one.
CREATE OR REPLACE FUNCTION outbox._serve_state(capture outbox._captures, request text, arguments jsonb)
RETURNS SETOF text[]
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  other constant text := (SELECT min(name) FROM outbox._topic_tables
                          WHERE topic = capture.topic AND source <> capture.source);
BEGIN
  CASE request
  WHEN 'describe' THEN
    PERFORM outbox._require_readable(capture);
    RETURN NEXT ARRAY[capture.name, capture.topic, capture.format];
    RETURN NEXT ARRAY[outbox.origin(), (SELECT time_ms::text FROM outbox._rows_since WHERE source = capture.source),
                      (SELECT description::text FROM outbox._unrewritten_tables WHERE source = capture.source)];
    RETURN QUERY
    SELECT ARRAY[to_json(published)::text,
                 (SELECT 't' FROM outbox._defaulted_columns
                  WHERE source = capture.source AND name = quote_ident(published) COLLATE "default")]
    FROM unnest((outbox._expressions(capture.source, capture.definition)).published) AS published;
  WHEN 'begin' THEN
    PERFORM outbox._look_at(capture.source);
    RETURN NEXT ARRAY[to_json(outbox._claim_differences(capture.source, NULL))::text, other];
  WHEN 'end' THEN
    PERFORM outbox._tell_follower('repair', capture.source, ARRAY[arguments ->> 1]);
    IF outbox._clear_differences(capture.source, NULL, (arguments ->> 0)::timestamptz) > 0 AND arguments -> 1 > '0' THEN
      PERFORM outbox._note_difference(capture.topic, capture.name, 'keys_without_row');
    END IF;
    -- The relay has not settled dead letters that may be the other table's.
    PERFORM outbox._note_difference(capture.topic, capture.name, 'changes_dead_at_relay')
    WHERE other IS NOT NULL AND outbox._has_dead_letters(capture.topic);
    PERFORM outbox._forget_kept_keys(capture.topic, (arguments ->> 0)::timestamptz) WHERE arguments -> 1 = '0';
    RETURN QUERY SELECT ARRAY[message, advice] FROM outbox._capture_problems WHERE source = capture.source;
  END CASE;
END
$$;

CREATE OR REPLACE FUNCTION outbox._serve_relay(captured oid, request text, arguments jsonb)
RETURNS TABLE (key bytea, value bytea, more bytea)
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp SET client_min_messages = error
AS $$
DECLARE
  capture outbox._captures;
BEGIN
  PERFORM outbox._require_role('relay');
  PERFORM set_config(setting.name, setting.value, true) FROM outbox._capture_settings() AS setting;
  IF request = 'obey' THEN
    EXECUTE coalesce((TABLE outbox._own_order), '');
    RETURN;
  ELSIF NOT EXISTS (SELECT FROM outbox._consents WHERE source = captured AND owner = current_user) THEN
    RAISE insufficient_privilege USING
      MESSAGE = format('the owner of table %s has not allowed its repair', captured::regclass),
      DETAIL = 'The consent may have been withdrawn just now.',
      HINT = 'See outbox.allow_repair().';
  END IF;
  PERFORM outbox._open_table(captured, 'ACCESS SHARE');
  PERFORM outbox._give_way(captured, nullif(current_setting('outbox_source.task', true), '')::uuid);
  capture := outbox._require_capture(captured, true);
  IF (outbox._expressions(captured, capture.definition)).own_row IS NULL THEN
    RAISE object_not_in_prerequisite_state USING
      MESSAGE = format('table %s is captured without a key, or its key or condition does not fit it', capture.name),
      DETAIL = 'Only a key with a unique index tells which record belongs to which row.',
      HINT = 'See outbox.captures at the source.';
  ELSIF request IN ('rows', 'forms', 'send', 'delete', 'backfill') THEN
    RETURN QUERY SELECT * FROM outbox._serve_rows(capture, request, arguments);
  ELSE
    RETURN QUERY
    SELECT convert_to(texts[1], 'UTF8'), convert_to(texts[2], 'UTF8'), convert_to(texts[3], 'UTF8')
    FROM outbox._serve_state(capture, request, arguments) AS texts;
  END IF;
END
$$;
