-- The functions that a relay calls (src/managed/relay/protocol.hpp). Each call is a transaction of its own, and short.
-- A script is updated before its relay, so it also serves the calls of the last release.
--
-- The relay reads by windows, as the worker of the extension does: the rows whose transaction is finished in one snapshot and was not in
-- the one before, in the order of their ids. Its position only spares this database the dead rows. The first window of a connection has
-- no snapshot before it, so transaction ids that recur after a failover hide nothing.

-- Logical replication copies rows but no sequences. The messages that are enqueued after such a move get lower ids than those that were
-- moved, and would overtake them. So the messages that are younger than the one with the highest id get new ids above it.
CREATE OR REPLACE FUNCTION outbox._advance_sequence() RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp SET lock_timeout = '300ms' SET jit = off
SET enable_seqscan = off  -- A scan would read the empty pages that a backlog has left.
AS $$
DECLARE
  -- The condition keeps the scan away from the dead rows below the sequence.
  highest bigint := greatest((SELECT max(m.id) FROM outbox._outgoing m WHERE m.id > (SELECT s.last_value - 1 FROM outbox._message_id s)),
                             (SELECT max(m.id) FROM outbox._scheduled_by_index m));
BEGIN
  IF highest > coalesce(pg_sequence_last_value('outbox._message_id'), 0) THEN
    LOCK outbox._outgoing, outbox._scheduled IN EXCLUSIVE MODE;
    highest := greatest(highest, pg_sequence_last_value('outbox._message_id'));
    UPDATE outbox._outgoing m SET id = highest + younger.place
    FROM (SELECT o.id, row_number() OVER (ORDER BY o.enqueued_at, o.id) AS place FROM outbox._outgoing o
          WHERE o.enqueued_at > (SELECT h.enqueued_at FROM outbox._outgoing h ORDER BY h.id DESC LIMIT 1)) younger
    WHERE m.id = younger.id;
    -- A rollback does not undo setval(), and the next call would find nothing wrong. So it comes last.
    PERFORM setval('outbox._message_id', greatest(highest, (SELECT max(m.id) FROM outbox._outgoing m)));
  END IF;
END
$$;

-- An older relay would ignore filters and standbys, and would publish from a copy of this database.
CREATE FUNCTION outbox._require_supported_relay() RETURNS void
LANGUAGE plpgsql STABLE
AS $$
DECLARE
  version constant text := coalesce(current_setting('outbox_source.relay_version', true), '');
BEGIN
  IF string_to_array(version, '.')::integer[] < '{1,1}' THEN
    RAISE object_not_in_prerequisite_state USING
      MESSAGE = 'this relay is too old for version @VERSION@ of the script',
      DETAIL = 'The script needs a relay of 1.1 or later, and the messages wait until one has come.',
      HINT = 'Update the relay to version @VERSION@.';
  END IF;
END
$$;

-- A session's advisory lock keeps other relays away. One that has lost it may still be sending, for the timeout that it has named and
-- the moment that it needs to stop, so the next one waits that long. `holder` is NULL if the caller has the source.
CREATE OR REPLACE FUNCTION outbox._take(relay text, timeout_ms integer, OUT holder text, OUT pid integer, OUT wait_ms integer)
LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lock_timeout = '1s'
AS $$
BEGIN
  PERFORM outbox._require_role('relay'), outbox._require_read_write('outbox._take()');
  -- A relay sets its version in the statement that makes this call, so the first call may not see it yet.
  IF current_setting('outbox_source.relay_version', true) <> ''
     OR current_setting('outbox_source.relay', true) = relay THEN
    PERFORM outbox._require_supported_relay();
  END IF;
  IF current_setting('transaction_isolation') = 'serializable' THEN
    RAISE object_not_in_prerequisite_state USING
      MESSAGE = 'the relay''s transactions are serializable', DETAIL = 'They would make those of the application fail.',
      HINT = format('On the source: ALTER ROLE %I SET default_transaction_isolation = ''read committed''', session_user);
  END IF;
  IF current_setting('outbox_source.rules_seen', true) <> '' THEN
    PERFORM outbox._tell_of_rules();
  END IF;
  IF current_setting('outbox_source.relay', true) IS DISTINCT FROM relay THEN
    IF NOT pg_try_advisory_lock(1869968482, 1) THEN
      holder := coalesce((SELECT r.relay FROM outbox._relay r), 'unknown');
      pid := (SELECT min(l.pid) FROM pg_locks l JOIN pg_database d ON d.oid = l.database AND d.datname = current_database()
              WHERE l.locktype = 'advisory' AND l.granted AND (l.classid, l.objid, l.objsubid) = (1869968482::oid, 1::oid, 2));
      RETURN;
    END IF;
    PERFORM outbox._advance_sequence(), outbox._after_take();
    -- The server ends the session of a relay that is frozen or cut off.
    PERFORM set_config('outbox_source.relay', relay, false), set_config('idle_session_timeout', timeout_ms::text, false),
            set_config('tcp_user_timeout', timeout_ms::text, false), set_config('synchronous_commit', 'local', true);
    -- Settling locks the rows of expected answers, which others change meanwhile.
    PERFORM set_config('default_transaction_isolation', 'read committed', false);
    PERFORM set_config('transaction_timeout', '0', false)
    WHERE current_setting('transaction_timeout', true) IS NOT NULL;  -- PostgreSQL 17
    INSERT INTO outbox._relay AS r VALUES (true, $1, timeout_ms * interval '1 ms', clock_timestamp())
    ON CONFLICT (one_row) DO UPDATE
    SET relay = $1, timeout = excluded.timeout,
        send_after = greatest(r.send_after, CASE WHEN r.relay <> $1 THEN clock_timestamp() + r.timeout + interval '2 s' END);
    -- No result has room for this.
    PERFORM set_config('outbox_source.is_handed_over', outbox._take_handover(relay)::text, false);
  END IF;
  wait_ms := (SELECT greatest(ceil(extract(epoch FROM r.send_after - clock_timestamp()) * 1000), 0) FROM outbox._relay r);
END
$$;

-- A relay's commits wait for no standby, which may be away: it would lose the source meanwhile.
CREATE OR REPLACE FUNCTION outbox._begin_call(relay text) RETURNS text
LANGUAGE plpgsql VOLATILE
AS $$
BEGIN
  -- Anybody can set outbox_source.relay, so the setting does not show who the caller is.
  PERFORM outbox._require_role('relay');
  IF current_setting('outbox_source.relay', true) IS DISTINCT FROM relay THEN
    RAISE object_not_in_prerequisite_state USING
      MESSAGE = 'this session is not the one in which the relay has taken the source',
      DETAIL = 'A pooler in transaction mode gives each call another session.',
      HINT = 'Give outbox.add_source() the direct address of the database, or that of a pooler in session mode.';
  ELSIF current_setting('outbox_source.rules_seen', true) <> '' THEN
    PERFORM outbox._tell_of_rules();
  END IF;
  PERFORM outbox._require_supported_relay();
  RETURN set_config('synchronous_commit', 'local', true);
END
$$;

-- The xids of the two conditions are those that were running in `seen`, and those that began later. A large transaction that is still
-- running is looked at once, and then only when it has ended.
CREATE OR REPLACE FUNCTION outbox._open_window(relay text, seen pg_snapshot, OUT window_end text, OUT after_id bigint, OUT last_id bigint,
                                               OUT few boolean, OUT moment timestamptz)
LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lock_timeout = '1s' SET jit = off
SET enable_seqscan = off SET enable_indexscan = off SET enable_indexonlyscan = off SET plan_cache_mode = force_generic_plan
SET max_parallel_workers_per_gather = 0
AS $$
DECLARE
  mode text := outbox._begin_call(relay);
  latest pg_snapshot := pg_current_snapshot();
  ended xid8[];
  released_above bigint;
BEGIN
  IF seen IS NULL THEN
    -- A visible row of a transaction that is not finished comes from a dump of another server.
    UPDATE outbox._outgoing m SET xid = '3'
    WHERE m.xid >= pg_snapshot_xmax(pg_current_snapshot()) OR m.xid = ANY (ARRAY(SELECT pg_snapshot_xip(pg_current_snapshot())));
    latest := pg_current_snapshot();
    SELECT 0, greatest(s.last_value, (SELECT max(m.id) FROM outbox._outgoing m WHERE m.id > s.last_value)), false
    INTO after_id, last_id, few FROM outbox._message_id s;
    -- The relay finds the rows that it has fetched by their ids, so these can change only when it takes the source anew.
    IF last_id > (SELECT s.last_value FROM outbox._message_id s) THEN
      RAISE object_not_in_prerequisite_state USING
        MESSAGE = 'sequence outbox._message_id is behind the messages', DETAIL = 'They were copied from another database without it.',
        HINT = 'The relay advances it when it connects again.';
    END IF;
  ELSIF latest::text <> seen::text THEN
    ended := ARRAY(SELECT x FROM pg_snapshot_xip(seen) x WHERE pg_visible_in_snapshot(x, latest));
    SELECT min(m.id) - 1, max(m.id), count(*) <= 2000 INTO after_id, last_id, few FROM outbox._outgoing m
    WHERE (m.xid = ANY (ended) OR m.xid >= pg_snapshot_xmax(seen) AND m.xid < pg_snapshot_xmax(latest)) AND pg_visible_in_snapshot(m.xid, latest);
  END IF;
  released_above := outbox._release_topics();
  IF released_above IS NOT NULL THEN
    SELECT least(after_id, released_above), last_value, false INTO after_id, last_id, few FROM outbox._message_id;
  END IF;
  window_end := latest;
  moment := clock_timestamp();
END
$$;

-- The next 2,000 rows or 4 MB of a window. A row without a message_id says that the window has nothing more up to its id: behind a long
-- transaction there may be more dead rows than one call should read.
CREATE OR REPLACE FUNCTION outbox._fetch(relay text, seen pg_snapshot, window_end pg_snapshot, after_id bigint, last_id bigint, few boolean,
                                         with_dead boolean)
RETURNS TABLE (id bigint, message_id uuid, enqueued_at timestamptz, is_text boolean, topic bytea, key bytea, payload bytea, headers bytea,
               dead_reason bytea)
LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lock_timeout = '1s' SET jit = off
SET enable_seqscan = off SET enable_bitmapscan = off SET plan_cache_mode = force_generic_plan SET max_parallel_workers_per_gather = 0
SET enable_indexscan = on SET work_mem = '16MB'
AS $$
DECLARE
  mode text := outbox._begin_call(relay);
  held_above constant jsonb := outbox._held_above();
  released_above constant jsonb := nullif(current_setting('outbox_source.released_above', true), '');
  -- Held rows are read in vain, and cost more than dead ones.
  step constant bigint := CASE WHEN held_above IS NULL THEN 200000 ELSE 20000 END;
BEGIN
  -- A small window is found by its xids, since a transaction that commits late has ids far behind the others.
  IF few THEN
    PERFORM set_config('enable_bitmapscan', 'on', true), set_config('enable_indexscan', 'off', true);
    RETURN QUERY
    SELECT w.id, w.message_id, w.enqueued_at, w.is_text, textsend(w.topic), w.key, w.payload, textsend(w.headers::text),
           textsend(w.dead_reason)
    FROM (SELECT m.*, sum(m.size) OVER (ORDER BY m.id ROWS UNBOUNDED PRECEDING) - m.size AS bytes_before
          FROM outbox._outgoing m
          WHERE (m.xid = ANY (ARRAY(SELECT x FROM pg_snapshot_xip(seen) x WHERE pg_visible_in_snapshot(x, window_end)))
                 OR m.xid >= pg_snapshot_xmax(seen) AND m.xid < pg_snapshot_xmax(window_end))
            AND pg_visible_in_snapshot(m.xid, window_end) AND m.id - after_id > 0
            AND (m.id > (held_above -> m.topic)::bigint) IS NOT TRUE) w
    WHERE w.bytes_before < 4000000 ORDER BY w.id;
  END IF;
  WHILE NOT few AND NOT FOUND AND after_id < last_id AND clock_timestamp() < statement_timestamp() + interval '200 ms' LOOP
    RETURN QUERY
    SELECT w.id, w.message_id, w.enqueued_at, w.is_text, textsend(w.topic), w.key, w.payload, textsend(w.headers::text),
           textsend(w.dead_reason)
    FROM (SELECT m.*, sum(m.size) OVER (ORDER BY m.id ROWS UNBOUNDED PRECEDING) - m.size AS bytes_before
          FROM (SELECT * FROM outbox._outgoing o
                WHERE o.id > after_id AND o.id <= least(last_id, after_id + step) AND pg_visible_in_snapshot(o.xid, window_end)
                  AND (pg_visible_in_snapshot(o.xid, seen) IS NOT TRUE OR o.id > (released_above -> o.topic)::bigint)
                  AND (o.id > (held_above -> o.topic)::bigint) IS NOT TRUE
                  AND (with_dead OR o.dead_reason IS NULL)
                ORDER BY o.id LIMIT 2000) m) w
    WHERE w.bytes_before < 4000000 ORDER BY w.id;
    after_id := least(last_id, after_id + step);
    -- The index leads over a gap of any size at once, but it would also lead through all dead rows in this one call.
    IF NOT FOUND AND pg_stat_get_dead_tuples('outbox._outgoing'::regclass) < step THEN
      after_id := least(last_id, (SELECT min(o.id) - 1 FROM outbox._outgoing o WHERE o.id > after_id));
    END IF;
  END LOOP;
  IF FOUND THEN
    PERFORM outbox._flush_fetched();
  ELSE
    id := CASE WHEN few THEN last_id ELSE after_id END;
    RETURN NEXT;
  END IF;
END
$$;

-- The first 4 MB of the rows that a dead letter has held back (relay/blocked_keys.hpp), in the form of outbox._fetch().
CREATE FUNCTION outbox._fetch_by_ids(relay text, ids bigint[])
RETURNS TABLE (id bigint, message_id uuid, enqueued_at timestamptz, is_text boolean, topic bytea, key bytea,
               payload bytea, headers bytea, dead_reason bytea)
LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lock_timeout = '1s' SET jit = off
SET enable_seqscan = off SET plan_cache_mode = force_generic_plan  -- A plan for the empty table would scan it.
AS $$
DECLARE
  mode text := outbox._begin_call(relay);
  held_above constant jsonb := outbox._held_above();
BEGIN
  RETURN QUERY
  SELECT wanted.id, wanted.message_id, wanted.enqueued_at, wanted.is_text, textsend(wanted.topic), wanted.key,
         wanted.payload, textsend(wanted.headers::text), textsend(wanted.dead_reason)
  FROM (SELECT message.*, sum(size) OVER (ORDER BY message.id ROWS UNBOUNDED PRECEDING) - size AS bytes_before
        FROM outbox._outgoing AS message
        WHERE message.id = ANY (ids) AND (message.id > (held_above -> message.topic)::bigint) IS NOT TRUE) AS wanted
  WHERE bytes_before < 4000000
  ORDER BY wanted.id;
  IF NOT FOUND THEN
    id := ids[cardinality(ids)];
    RETURN NEXT;
  END IF;
END
$$;

-- The id only finds the row: after a failover it may be that of another message. Ids are ascending, so width_bucket() finds their place.
-- It gets a plain copy, since it would copy an array of PL/pgSQL for each row.
CREATE OR REPLACE FUNCTION outbox._settle(relay text, ids bigint[], message_ids uuid[], dead_ids bigint[], dead_message_ids uuid[],
                                          reasons text[]) RETURNS void
LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lock_timeout = '1s' SET jit = off
SET enable_seqscan = off SET enable_indexscan = off SET plan_cache_mode = force_generic_plan
AS $$
DECLARE
  mode text := outbox._begin_call(relay);
BEGIN
  -- A crash that takes this transaction back brings the rows to the relay again, which knows them. Another relay
  -- would not know a withdrawal.
  PERFORM set_config('synchronous_commit', 'off', true) WHERE cardinality(dead_ids) = 0;
  IF cardinality(dead_ids) > 0 THEN
    PERFORM outbox._before_dead_letters(dead_ids);
    UPDATE outbox._outgoing m SET dead_reason = reasons[width_bucket(m.id, (SELECT dead_ids[:]))]
    WHERE m.id = ANY (dead_ids) AND m.message_id = dead_message_ids[width_bucket(m.id, (SELECT dead_ids[:]))];
    PERFORM outbox._forget_withdrawn_answers(dead_ids);
  END IF;
  -- The ids of a backlog have few gaps, and one scan of the index is then cheaper than a search for each.
  IF ids[cardinality(ids)] - ids[1] < 2 * cardinality(ids) THEN
    DELETE FROM outbox._outgoing
    WHERE id BETWEEN ids[1] AND ids[cardinality(ids)]
      AND id = ids[width_bucket(id, (SELECT ids[:]))]
      AND message_id = message_ids[width_bucket(id, (SELECT ids[:]))];
    DELETE FROM outbox._commit_check WHERE first_id BETWEEN ids[1] AND ids[cardinality(ids)];
  ELSE
    DELETE FROM outbox._commit_check WHERE first_id = ANY (ids);
    DELETE FROM outbox._outgoing WHERE id = ANY (ids) AND message_id = message_ids[width_bucket(id, (SELECT ids[:]))];
  END IF;
  PERFORM outbox._settle_answers(message_ids, is_discarded => false);
END
$$;

-- Releases scheduled messages that are due. `more`: there may be more of them.
CREATE OR REPLACE FUNCTION outbox._tidy(relay text, old_keys boolean, OUT more boolean)
LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lock_timeout = '1s' SET jit = off SET enable_seqscan = off
SET enable_bitmapscan = off SET plan_cache_mode = force_generic_plan
AS $$
DECLARE
  mode text := outbox._begin_call(relay);
BEGIN
  more := false;
  IF (SELECT min(s.publish_at) FROM outbox._scheduled s) <= clock_timestamp() THEN
    more := outbox._release_due();
  END IF;
  PERFORM outbox._tidy_tables(is_thorough => old_keys);
  IF old_keys THEN
    PERFORM outbox._forget_old_keys(5000), outbox._tell_of_standbys();
    -- No result has room for these two.
    PERFORM set_config('outbox_source.version', '@VERSION@', true);
    PERFORM set_config('outbox_source.has_subscriptions', outbox._needs_reader()::text, false);
  ELSIF current_setting('outbox_source.has_subscriptions', true) = 'false' AND outbox._needs_reader() THEN
    PERFORM set_config('outbox_source.has_subscriptions', 'true', false);
    RAISE INFO 'outbox has subscriptions';
  END IF;
END
$$;

CREATE FUNCTION outbox._needs_reader() RETURNS boolean
LANGUAGE plpgsql STABLE
AS $$
BEGIN
  RETURN EXISTS (TABLE outbox._subscription) OR EXISTS (TABLE outbox._expected_ack);
END
$$;
