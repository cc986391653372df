-- Gives src/table/follow/mark/ at a source what src/table/follow/extension/marks.sql gives it in the extension. The
-- relay's lasting session sends the marks, between its windows.

CREATE OR REPLACE FUNCTION outbox._wake_marks(at_commit boolean) RETURNS void LANGUAGE sql VOLATILE AS '';

CREATE OR REPLACE VIEW outbox._copy_ages AS
SELECT NULL::text AS followed, NULL::name AS schema, NULL::timestamptz AS copied_until, NULL::timestamptz AS heard_at,
       false AS is_overdue, NULL::text AS silence
WHERE false;

CREATE OR REPLACE FUNCTION outbox._request_mark() RETURNS bigint
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  PERFORM outbox._require_role('producer') WHERE has_function_privilege('public', 'outbox.mark(text)', 'EXECUTE');
  RETURN nextval('outbox._mark_request');
END
$$;

-- outbox._history has no row until a relay has come.
CREATE OR REPLACE FUNCTION outbox._mark_history() RETURNS text
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
  SELECT left(md5(concat(outbox._role_id_prefix(), outbox._timeline(),
                         (SELECT extract(epoch FROM went_back_at) FROM outbox._following))), 8)
$$;

-- Each mark has a higher pulse than the one before, so a mark in Kafka with a higher one than this database has reached
-- proves that it has lost transactions. Until that is checked the marks keep the old pulse, or they would be the proof.
CREATE OR REPLACE FUNCTION outbox._pulse_for_mark() RETURNS bigint
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp AS $$
  WITH raised AS (UPDATE outbox._pulse SET pulse = pulse + 1 WHERE one_row RETURNING pulse)
  SELECT coalesce((SELECT pulse FROM outbox._unchecked_pulse), (TABLE raised))
$$;

-- `marked_pulse` is NULL until the relay has read a mark.
CREATE OR REPLACE FUNCTION outbox._is_behind_marks(news jsonb, OUT is_behind boolean)
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  marked constant bigint := news ->> 'marked_pulse';
BEGIN
  UPDATE outbox._unchecked_pulse SET pulse = marked WHERE pulse < marked;
  is_behind := FOUND;
  UPDATE outbox._pulse SET pulse = marked WHERE is_behind AND pulse < marked;
  DELETE FROM outbox._unchecked_pulse
  WHERE NOT EXISTS (SELECT topic FROM outbox._followed_schema
                    EXCEPT
                    SELECT followed FROM jsonb_populate_recordset(NULL::outbox._readings, news -> 'readings')
                    WHERE is_at_end);
END
$$;

-- Returns a text that changes with what only a look would find: partitions, their files, and the values of types.
-- The partitions that were seen last tell of one that has come and gone since the plan.
CREATE OR REPLACE FUNCTION outbox._unseen_changes(schema_name name) RETURNS text
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan
AS $$
BEGIN
  RETURN concat_ws(' ',
    (SELECT sum(hashtext(concat(member, (SELECT relfilenode FROM pg_class WHERE oid = member))))
     FROM unnest(outbox._tables_in(schema_name)) AS root,
          unnest((SELECT members[2:] FROM outbox._partition_trees WHERE source = root)) AS member),
    (SELECT sum(hashtext(members::text))
     FROM outbox._stored_capture
     WHERE source = ANY (outbox._tables_in(schema_name)) AND cardinality(members) > 1),
    (SELECT sum(hashtext(concat(oid, enumlabel))) FROM pg_enum),
    (SELECT sum(hashtext(ARRAY(SELECT xmin FROM pg_attribute WHERE attrelid = oid ORDER BY attnum)::text))
     FROM pg_class
     WHERE relkind = 'c'));
END
$$;

CREATE OR REPLACE FUNCTION outbox._ask_for_plan() RETURNS void
LANGUAGE plpgsql VOLATILE
AS $$
BEGIN
  RAISE INFO 'outbox has news';
END
$$;

-- A message stays here until Kafka has it, so the barrier is an id.
CREATE OR REPLACE FUNCTION outbox._set_barrier() RETURNS bigint
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp AS 'SELECT last_value FROM outbox._message_id';

-- A source cannot tell a parked message from a backlog, so after a while the mark names what is left.
-- Here and below, a plan that was made for an empty table would read all of it, in the session that fetches messages.
CREATE OR REPLACE FUNCTION outbox._has_passed_barrier(topics text[], last outbox._last_mark) RETURNS boolean
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan
SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off
AS $$
BEGIN
  PERFORM FROM outbox._outgoing
  WHERE id <= last.barrier AND topic IN (SELECT unnest(topics)) IS TRUE AND dead_reason IS NULL
  ORDER BY id DESC
  LIMIT 1;
  RETURN NOT FOUND OR now() > last.begun_at + interval '5 min';
END
$$;

-- A message that has held up one mark does not hold up the next. The relay deletes a dead letter that is discarded or
-- replaced, and the difference outlasts that.
CREATE OR REPLACE FUNCTION outbox._failed_topics(topics text[], last outbox._last_mark) RETURNS text[]
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan
SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off
AS $$
BEGIN
  RETURN ARRAY(SELECT unnest(topics)
               INTERSECT
               (SELECT topic FROM outbox._outgoing WHERE last.barrier IS NOT NULL AND id <= last.barrier
                UNION
                SELECT topic FROM (SELECT * FROM outbox._outgoing ORDER BY id LIMIT 1000) AS oldest
                WHERE enqueued_at < now() - interval '5 min'
                UNION
                SELECT topic FROM outbox._difference WHERE since >= last.begun_at));
END
$$;

CREATE OR REPLACE FUNCTION outbox._forget_marks(its_followed text) RETURNS void
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp AS $$
  DELETE FROM outbox._last_plan WHERE followed = its_followed;
  DELETE FROM outbox._last_mark WHERE followed = its_followed;
$$;

-- It is called several times a second, and the session remembers whether there is anything to do. Its snapshot may be
-- that of the whole transaction, so it uses the request that it saw in the call before. No error may stop the messages.
CREATE OR REPLACE FUNCTION outbox._tend_marks() RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp SET lock_timeout = '20ms' SET enable_seqscan = on
AS $$
DECLARE
  before constant jsonb := nullif(current_setting('outbox_source.marks', true), '');
  request constant bigint := (TABLE outbox._last_request);
  round constant bigint := extract(epoch FROM now()) / 4;
  is_round constant boolean := round <> (before -> 'round')::bigint;
  is_pending boolean := request IS DISTINCT FROM (before -> 'request')::bigint;
BEGIN
  IF (is_round OR before -> 'is_pending' = 'true') AND current_setting('outbox_source.relay_version', true) <> '' THEN
    BEGIN
      is_pending := outbox._send_marks((before -> 'request')::bigint, now(), is_round) OR is_pending;
    EXCEPTION
      WHEN lock_not_available OR serialization_failure THEN NULL;
      WHEN OTHERS THEN RAISE WARNING 'outbox could not send a mark: %', SQLERRM;
    END;
  END IF;
  PERFORM set_config('outbox_source.marks',
                     jsonb_build_object('request', request, 'round', round, 'is_pending', is_pending)::text, false);
END
$$;
