-- The calls with which a relay's consumer process fills the inboxes (src/managed/relay/inbox/).
--
-- The relay that has taken the source reads for it. For a moment there can be two, or a reply can be lost, or a
-- failover can take commits back. So a batch names the positions from which it starts, and is refused if they differ.

-- A batch that a crash takes back is read again, and a program's commit flushes the batch before it. So the session
-- waits neither for the disk nor for a standby. A row without a version says that another relay has the source.
CREATE FUNCTION outbox._list_subscriptions(relay text, timeout_ms integer)
RETURNS TABLE (version uuid, name bytea, topic bytea, is_paused boolean, batch_size integer, reports_offsets boolean)
LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lock_timeout = '1s' SET jit = off
AS $$
BEGIN
  PERFORM outbox._require_role('relay'), outbox._require_read_write('outbox._list_subscriptions()');
  IF NOT EXISTS (SELECT FROM outbox._relay AS holder WHERE holder.relay = $1) THEN
    RETURN NEXT;
    RETURN;
  ELSIF current_setting('outbox_source.reader', true) IS DISTINCT FROM relay THEN
    PERFORM pg_try_advisory_lock_shared(1869968482, 2), set_config('outbox_source.reader', relay, false),
            set_config('outbox_source.reader_since', extract(epoch FROM now())::text, false),
            set_config('idle_session_timeout', timeout_ms::text, false),
            set_config('tcp_user_timeout', timeout_ms::text, false), set_config('synchronous_commit', 'off', false),
            set_config('default_transaction_isolation', 'read committed', false);
  END IF;
  RETURN QUERY
  SELECT its.version, textsend(its.name), textsend(its.topic), its.paused, its.batch_size,
         its.consumer_group IS NOT NULL
  FROM outbox._subscriptions_to_read AS its
  WHERE NOT its.stopped;
END
$$;

CREATE FUNCTION outbox._list_with_filters(relay text, timeout_ms integer)
RETURNS TABLE (version uuid, name bytea, topic bytea, is_paused boolean, batch_size integer, reports_offsets boolean,
               filter bytea, partitions_added_ms bigint)
LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lock_timeout = '1s' SET jit = off
AS $$
BEGIN
  PERFORM outbox._require_role('relay');
  -- A subscription that has changed meanwhile has another version, so no batch is stored under this one.
  RETURN QUERY
  SELECT listed.*, textsend(its.headers::text), outbox._partitions_added_ms(its)
  FROM outbox._list_subscriptions(relay, timeout_ms) AS listed, outbox._subscription_at(listed.version) AS its;
END
$$;

CREATE FUNCTION outbox._all_subscriptions() RETURNS SETOF outbox._subscription
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET enable_sort = off
AS $$
DECLARE
  its outbox._subscription := (SELECT stored FROM outbox._subscription AS stored ORDER BY name DESC LIMIT 1);
BEGIN
  -- The scans go backward for the reason that live_rows.sql gives.
  WHILE its.name IS NOT NULL LOOP
    RETURN NEXT its;
    SELECT * INTO its FROM outbox._subscription WHERE name < its.name ORDER BY name DESC LIMIT 1;
  END LOOP;
END
$$;

CREATE VIEW outbox._subscriptions_to_read AS
SELECT * FROM outbox._all_subscriptions() WHERE name NOT IN (SELECT name FROM outbox._outcome_subscription);

-- `asked` has the positions as the relay knew them when it asked Kafka. If it did not know all, it has to ask again.
CREATE FUNCTION outbox._take_offsets(its outbox._subscription, asked jsonb, answer jsonb, code text, reason text,
                                     OUT checked boolean, OUT ask_again boolean)
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  ask_again := jsonb_array_length(asked) <> (SELECT count(*) FROM outbox._positions_of(its.name));
  IF NOT ask_again THEN
    SELECT noted.checked, noted.ask_again INTO checked, ask_again
    FROM outbox._note_offsets(its.version, (
      SELECT coalesce(jsonb_agg(jsonb_build_object('subscription', its.name, 'partition', partition, 'next', next,
                                                   'had_begun', coalesce(next > 0, false))), '[]')
      FROM jsonb_to_recordset(asked) AS question (partition integer, next bigint)), answer, code, reason) AS noted;
  END IF;
END
$$;

-- Each argument after `cluster` may be NULL, which leaves that part out. The result has a row for each position, or
-- one row without. It is empty if the subscription has changed, or if this database may be a copy.
CREATE FUNCTION outbox._tend_subscription(version uuid, address text, cluster text, asked jsonb, answer jsonb,
                                          code text, reason text, other_log integer, counts_room boolean,
                                          counts_shares boolean, group_name text, refusal text)
RETURNS TABLE (trouble bytea, checked boolean, ask_again boolean, is_empty boolean, room bigint, room_bytes bigint,
               partition integer, next bigint, time_ms bigint, last_offset bigint, last_fingerprint bigint,
               share bigint, reached bigint)
LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lock_timeout = '1s' SET jit = off
SET enable_seqscan = off
AS $$
#variable_conflict use_column
DECLARE
  its outbox._subscription;
BEGIN
  PERFORM outbox._require_role('relay');
  its := outbox._subscription_at($1);
  IF NOT outbox._visit(address, cluster) THEN
    RETURN;
  ELSIF its.stopped IS NOT FALSE THEN
    RETURN;
  ELSIF other_log IS NOT NULL THEN
    PERFORM outbox._stop_on_other_log($1, other_log);
    RETURN;
  ELSIF answer IS NOT NULL THEN
    SELECT * INTO checked, ask_again FROM outbox._take_offsets(its, asked, answer, $6, $7);
  END IF;
  IF counts_room THEN
    -- The answer for a dead record fails if its role is gone. That must not stop the other subscriptions.
    BEGIN
      SELECT look.is_empty, look.room, look.room_bytes INTO is_empty, room, room_bytes
      FROM outbox._find_front(its.name) AS front, outbox._look_at_inbox($1, front.due_from, front.noted_from) AS look;
    EXCEPTION WHEN OTHERS THEN
      trouble := textsend(SQLERRM);
    END;
  END IF;
  IF its.consumer_group <> group_name THEN
    UPDATE outbox._subscription SET consumer_group = group_name WHERE name = (outbox._lock_subscription($1)).name;
  END IF;
  PERFORM outbox._note_refused_commit($1, refusal) WHERE refusal IS NOT NULL;
  RETURN QUERY
  SELECT trouble, checked, ask_again, is_empty, room, room_bytes, partition, place.next,
         outbox._time_to_ask(place.next, start_at), last_offset, last_fingerprint, counted.records, tried.next
  FROM (SELECT) AS always
  LEFT JOIN outbox._positions_of(its.name) AS place ON true
  LEFT JOIN (SELECT partition, count(*) AS records FROM outbox._inbox
             WHERE counts_shares AND subscription = its.name AND NOT is_rewound GROUP BY partition) AS counted
    USING (partition)
  LEFT JOIN (SELECT * FROM outbox._offsets_to_report(its.name) WHERE group_name IS NOT NULL) AS tried USING (partition);
END
$$;

-- The relay sends headers as the bytes of their JSON, since one character that this database lacks would otherwise
-- fail the batch for ever. Such headers stay as bytes.
CREATE FUNCTION outbox._headers_from(json_bytes bytea, id bytea) RETURNS jsonb
LANGUAGE sql STABLE AS $$
  SELECT CASE WHEN pg_catalog.getdatabaseencoding() OPERATOR(pg_catalog.=) 'UTF8'
              THEN pg_catalog.convert_from(json_bytes, 'UTF8')::pg_catalog.jsonb
              ELSE COALESCE(outbox._text(json_bytes)::pg_catalog.jsonb,
                            pg_catalog.jsonb_build_object('id', outbox._text(id), 'outbox-headers', json_bytes)) END
$$;

-- This is src/receive/call/ids.hpp in SQL. A record whose id is stored with its own offset is no repeat: an operator
-- has gone back with outbox.seek(). A full join cannot become a nested loop. It returns the places of the records that
-- are not to act, and for each the code of its doubt, or NULL for a repeat.
CREATE FUNCTION outbox._consume_ids(name text, partitions integer[], offsets bigint[], ids bytea[], contents integer[],
                                    old_replays bigint[], OUT left_out bigint[], OUT codes text[])
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan
AS $$
BEGIN
  WITH looked_up AS (
    SELECT given.*, stored.n IS NOT NULL AS is_stored, stored.content AS stored_content,
           (stored.partition, stored."offset") = (given.partition, given."offset") AS is_reread,
           given.n IN (SELECT unnest(old_replays)) AS is_old
    FROM unnest(partitions, offsets, ids, contents) WITH ORDINALITY AS given (partition, "offset", id, content, n)
    FULL JOIN outbox._find_consumed_ids(name, ids) AS stored ON stored.n = given.n),
  judged AS (
    SELECT *, CASE WHEN is_stored THEN is_reread ELSE NOT is_old AND row_number() OVER of_id = 1 END AS acts,
           CASE WHEN NOT is_stored AND first_value(is_old) OVER of_id THEN 'OX009'
                WHEN content <> CASE WHEN is_stored THEN stored_content ELSE first_value(content) OVER of_id END
                  THEN 'OX008' END AS code
    FROM (TABLE looked_up OFFSET 0) AS all_given
    WHERE id IS NOT NULL
    WINDOW of_id AS (PARTITION BY id ORDER BY is_old, n)),
  remembered AS (
    INSERT INTO outbox._consumed_id (consumed_at, subscription, id, partition, "offset", content)
    SELECT now(), name, id, partition, "offset", content FROM judged WHERE acts AND NOT is_stored)
  SELECT array_agg(n), array_agg(code) INTO left_out, codes FROM judged WHERE NOT acts;
END
$$;

CREATE FUNCTION outbox._old_replays(name text, times timestamptz[], all_headers bytea[]) RETURNS bigint[]
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan
AS $$
DECLARE
  since constant timestamptz := outbox._remembers_since(name);
BEGIN
  IF (since > ANY (times)) IS NOT TRUE THEN
    RETURN '{}';
  END IF;
  RETURN ARRAY(SELECT n FROM unnest(times, all_headers) WITH ORDINALITY AS given (time, headers, n)
               WHERE time < since AND position('"outbox-replayed": '::bytea IN headers) > 0);
END
$$;

CREATE FUNCTION outbox._take_records(its outbox._subscription, partitions integer[], offsets bigint[], keys bytea[],
                                     payloads bytea[], all_headers jsonb[], times timestamptz[], fingerprints bigint[])
RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  applied bigint[];
BEGIN
  IF (its.handler).function IS NOT NULL THEN
    applied := outbox._apply_answers(partitions, offsets, keys, payloads, all_headers);
    SELECT array_agg(partition), array_agg("offset"), array_agg(key), array_agg(payload), array_agg(headers),
           array_agg(time), array_agg(fingerprint)
    INTO partitions, offsets, keys, payloads, all_headers, times, fingerprints
    FROM unnest(partitions, offsets, keys, payloads, all_headers, times, fingerprints) WITH ORDINALITY
      AS given (partition, "offset", key, payload, headers, time, fingerprint, n)
    WHERE n NOT IN (SELECT unnest(applied));
  END IF;
  PERFORM outbox._store_in_inbox(its.name, partitions, offsets, keys, payloads, all_headers, times, fingerprints, NULL,
                                 NULL);
END
$$;

-- The first six arrays have an element for each partition that moves, and the others one for each record.
CREATE FUNCTION outbox._store_batch(version uuid, moved integer[], froms bigint[], nexts bigint[],
                                    last_offsets bigint[], last_fingerprints bigint[], last_times bigint[],
                                    partitions integer[], offsets bigint[], keys bytea[], payloads bytea[],
                                    all_headers bytea[], times timestamptz[], fingerprints bigint[], ids bytea[],
                                    filtered bigint, contents integer[])
RETURNS boolean
LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lock_timeout = '1s' SET jit = off
SET plan_cache_mode = force_generic_plan
AS $$
DECLARE
  its outbox._subscription;
  left_out bigint[];
  codes text[];
  kept record;
BEGIN
  PERFORM outbox._require_role('relay');
  its := outbox._lock_subscription(version);
  IF (its.paused OR its.stopped) IS NOT FALSE OR NOT outbox._may_hand_out(its.name)
     OR EXISTS (SELECT * FROM unnest(moved, froms)
                EXCEPT SELECT partition, next FROM outbox._positions_of(its.name)) THEN
    RETURN false;
  ELSIF its.deduplicate THEN
    SELECT * INTO left_out, codes
    FROM outbox._consume_ids(its.name, partitions, offsets, ids, contents,
                             outbox._old_replays(its.name, times, all_headers));
  END IF;
  SELECT array_agg(partition) AS partitions, array_agg("offset") AS offsets, array_agg(key) AS keys,
         array_agg(payload) AS payloads, array_agg(outbox._headers_from(headers, id)) AS headers,
         array_agg(time) AS times, array_agg(fingerprint) AS fingerprints, count(*) AS records
  INTO kept
  FROM unnest(partitions, offsets, keys, payloads, all_headers, times, fingerprints, ids) WITH ORDINALITY
    AS given (partition, "offset", key, payload, headers, time, fingerprint, id, n)
  WHERE n NOT IN (SELECT unnest(left_out));
  IF num_nonnulls(VARIADIC codes) > 0 THEN
    PERFORM outbox._store_doubtful(its.name, partition, "offset", key, payload, outbox._headers_from(headers, id), time,
                                   fingerprint, code)
    FROM unnest(partitions, offsets, keys, payloads, all_headers, times, fingerprints, ids) WITH ORDINALITY
      AS given (partition, "offset", key, payload, headers, time, fingerprint, id, n)
    JOIN unnest(left_out, codes) AS judged (n, code) USING (n)
    WHERE code IS NOT NULL;
  END IF;
  IF outbox._is_rewinding(its.name) THEN
    PERFORM outbox._release_passed(its.name, kept.partitions, kept.offsets, kept.fingerprints),
            outbox._drop_reread(its.name, kept.partitions, kept.offsets, kept.fingerprints);
  END IF;
  PERFORM outbox._take_records(its, kept.partitions, kept.offsets, kept.keys, kept.payloads, kept.headers, kept.times,
                               kept.fingerprints);
  PERFORM outbox._end_batch(its.name, moved, nexts, kept.records, coalesce(num_nulls(VARIADIC codes), 0), last_offsets,
                            last_fingerprints, last_times, filtered);
  RETURN true;
END
$$;
