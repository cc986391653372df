-- CALL outbox.backfill() at a source. As in the extension (src/table/capture/backfill/chunk.hpp), a row is locked FOR
-- SHARE before it is sent, and a chunk waits for a row only while it has locked none.

-- The rows after a position are those of one index scan for each column of the key, the last column first. A row comparison cannot be used:
-- it has one name for the operators of all columns. The state is NULL for a row that is locked or gone. Rows are sorted
-- and compared as the index does it: if the two orders differed, a chunk would skip rows.
CREATE OR REPLACE FUNCTION outbox._chunk_query(c outbox._captures, after text[], waits boolean) RETURNS text
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp SET jit = off AS $$
  WITH key AS (SELECT * FROM outbox._key_index(c.source, c.key)),
  scans (n, filter) AS (
    SELECT 0, 'true' WHERE after IS NULL
    UNION ALL
    SELECT last.n,
           string_agg(format('%I %s %s %L::%s', k.name, k.collated,
                             CASE k.n WHEN last.n THEN k.greater ELSE k.equals END, after[k.n], k.type), ' AND ')
    FROM key last JOIN key k ON k.n <= last.n WHERE after IS NOT NULL GROUP BY last.n)
  SELECT format($q$SELECT ARRAY[%s] AS position, (SELECT coalesce(%s, '{}') FROM %s t WHERE %s FOR SHARE %s) AS state FROM (%s) o LIMIT %s$q$,
                k.position, outbox._for_row(e.state, 't'), outbox._rows_of(c.source), k.same, CASE WHEN NOT waits THEN 'SKIP LOCKED' END,
                (SELECT string_agg(format('(SELECT %s FROM %s WHERE %s ORDER BY %s LIMIT 1000)',
                                          k.names, outbox._rows_of(c.source), s.filter, k.sorted),
                                   ' UNION ALL ' ORDER BY s.n DESC) FROM scans s), CASE WHEN waits THEN 1 ELSE 1000 END)
  FROM (SELECT string_agg(quote_ident(name), ', ' ORDER BY n), string_agg(format('o.%I::text', name), ', ' ORDER BY n),
               string_agg(format('t.%1$I %2$s %3$s o.%1$I', name, collated, equals), ' AND '),
               string_agg(format('%I %s USING %s', name, collated, less), ', ' ORDER BY n)
        FROM key) k (names, position, same, sorted),
       outbox._expressions(c.source, c.definition) e
  WHERE k.names IS NOT NULL AND e.state IS NOT NULL
$$;

-- An interrupted backfill begins anew if its rows may have changed unseen since.
CREATE OR REPLACE FUNCTION outbox._begin_backfill(source regclass) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
DECLARE
  c outbox._captures;
  began_at timestamptz;
BEGIN
  PERFORM outbox._open_table(source, 'ACCESS SHARE');
  c := outbox._require_capture(source, true);
  IF c.key = '{}' THEN
    RAISE object_not_in_prerequisite_state USING
      MESSAGE = format('table %s is captured without a key', source), DETAIL = 'Its changes are published as events without a key, so the topic cannot be backfilled, verified or repaired.',
      HINT = 'Give it a primary key, and call outbox.capture() with keyless => false.';
  END IF;
  PERFORM outbox._look_at(source);
  SELECT m.backfill_started_at INTO began_at
  FROM outbox._own_captured m
  WHERE m.source = c.source AND m.backfill_finished_at IS NULL;
  IF began_at IS NULL OR outbox._must_begin_anew(source, began_at) THEN
    began_at := outbox._claim_differences(source, source);
    UPDATE outbox._own_captured m
    SET last_key = NULL, backfill_rows = 0, backfill_started_at = began_at, backfill_advanced_at = began_at,
        backfill_finished_at = NULL
    WHERE m.source = c.source;
  ELSE
    RAISE NOTICE 'backfill of % goes on where an earlier call has ended', source;
  END IF;
END
$$;

-- `waits`: the chunk before has ended at a row that it could not lock. The position counts only in the index that it
-- was taken from. The lock timeout ends a wait before anybody's deadlock check can find it, since the holder of the row
-- may want to alter the table. The other settings keep the chunk's query on the key's index.
CREATE OR REPLACE FUNCTION outbox._send_chunk(source regclass, INOUT waits boolean, OUT sent bigint, OUT is_finished boolean)
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp SET jit = off SET lock_timeout = '100ms'
SET max_parallel_workers_per_gather = 0
SET enable_seqscan = off SET enable_bitmapscan = off SET enable_hashjoin = off SET enable_mergejoin = off
AS $$
DECLARE
  c outbox._captures;
  m record;
  index text[];
  query text;
  next record;
  bytes bigint := 0;
  began_at timestamptz;
  deadlock_ms bigint := extract(epoch FROM current_setting('deadlock_timeout')::interval) * 1000;
BEGIN
  PERFORM set_config('lock_timeout', greatest(1, least(deadlock_ms / 4, 100))::text, true);
  PERFORM set_config(s.name, s.value, true) FROM outbox._capture_settings() s;
  EXECUTE format('LOCK TABLE %s IN ROW SHARE MODE', outbox._rows_of(source));
  c := outbox._require_capture(source, true);
  -- The usual order has no name here, so the positions of earlier versions still count.
  index := ARRAY(SELECT concat_ws(' ', name, collated, nullif(less, 'OPERATOR(pg_catalog.<)'))
                 FROM outbox._key_index(source, c.key));
  SELECT CASE WHEN o.last_key[1:cardinality(index)] = index THEN o.last_key[cardinality(index) + 1:] END AS position,
         coalesce(o.backfill_rows, 0) AS sent,
         o.backfill_started_at IS NULL AS was_reset INTO m FROM outbox._own_captured o WHERE o.source = $1 FOR UPDATE;
  query := outbox._chunk_query(c, CASE WHEN NOT m.was_reset THEN m.position END, waits);
  IF query IS NULL THEN
    RAISE object_not_in_prerequisite_state USING
      MESSAGE = format('the key or the condition of captured table %s does not fit it any more', source),
      DETAIL = 'A column, the unique index or a NOT NULL constraint was dropped.', HINT = 'See the problem in outbox.captures.';
  END IF;
  PERFORM outbox._note_present_shape(source);
  SELECT m.sent, true INTO sent, is_finished;
  FOR next IN EXECUTE query LOOP
    is_finished := false;
    waits := next.state IS NULL AND NOT waits;
    EXIT WHEN waits;
    IF next.state <> '{}' THEN
      sent := sent + outbox._send_change(source, c.topic, c.format, true, false, true, NULL, next.state, NULL, NULL)::integer;
      bytes := bytes + length(next.state[2]);
    END IF;
    m.position := next.position;
    EXIT WHEN bytes >= 4000000;
  END LOOP;
  UPDATE outbox._own_captured o
  SET last_key = CASE WHEN m.position IS NOT NULL THEN index || m.position END, backfill_rows = sent, backfill_started_at = coalesce(o.backfill_started_at, now()),
      backfill_advanced_at = clock_timestamp(), backfill_finished_at = CASE WHEN is_finished THEN clock_timestamp() END
  WHERE o.source = $1
  RETURNING o.backfill_started_at INTO began_at;
  IF is_finished AND NOT outbox._has_dead_letters(c.topic) THEN
    PERFORM outbox._clear_differences(source, source, began_at), outbox._tell_follower('backfill', source);
  END IF;
-- The next chunk tries again. A row that has moved to another partition was sent by the trigger.
EXCEPTION WHEN lock_not_available OR serialization_failure OR deadlock_detected THEN
  waits := false;
  is_finished := false;
  SELECT coalesce(o.backfill_rows, 0) INTO sent FROM outbox._own_captured o WHERE o.source = _send_chunk.source;
END
$$;

CREATE OR REPLACE FUNCTION outbox._has_dead_letters(topic text) RETURNS boolean
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off
SET enable_seqscan = off  -- A plan that was made for an empty table would read all of it.
AS $$
BEGIN
  IF has_function_privilege('public', 'outbox._has_dead_letters(text)'::regprocedure, 'EXECUTE') THEN
    PERFORM outbox._require_role('producer');
  END IF;
  RETURN EXISTS (SELECT FROM outbox._outgoing_by_index AS message
                 WHERE message.topic = _has_dead_letters.topic COLLATE "C" AND dead_reason IS NOT NULL);
END
$$;

-- A procedure that commits cannot have a search_path of its own. Nothing tells it whether it may commit, except the words of the error
-- that a COMMIT raises here. They are compared with those of a COMMIT that is forbidden for sure, since they may be translated.
CREATE OR REPLACE PROCEDURE outbox.backfill(source regclass)
LANGUAGE plpgsql
AS $$
DECLARE
  refusals pg_catalog.text[];
  query pg_catalog.text;
  chunk record;
  told_at pg_catalog.timestamptz := pg_catalog.clock_timestamp();
  is_held pg_catalog.bool;
BEGIN
  BEGIN COMMIT; EXCEPTION WHEN invalid_transaction_termination THEN refusals[1] := SQLERRM; END;
  BEGIN EXECUTE 'DO ''BEGIN COMMIT; END'''; EXCEPTION WHEN invalid_transaction_termination THEN refusals[2] := SQLERRM; END;
  IF refusals[1] = refusals[2] THEN
    RAISE active_sql_transaction USING
      MESSAGE = 'outbox.backfill() cannot run inside a transaction block', DETAIL = 'The procedure commits after each batch of rows.',
      HINT = 'Send the CALL by itself, with autocommit, after outbox.capture() is committed.';
  END IF;
  COMMIT;
  SET TRANSACTION ISOLATION LEVEL READ COMMITTED;
  SELECT outbox._begin_backfill(source), false AS waits, 0::pg_catalog.int8 AS sent, false AS is_finished INTO chunk;
  WHILE NOT chunk.is_finished LOOP
    COMMIT;
    SET TRANSACTION ISOLATION LEVEL READ COMMITTED;
    SET LOCAL synchronous_commit = off;
    is_held := (SELECT b.waiting > 100000 FROM outbox.backlog b);
    IF is_held THEN
      PERFORM pg_catalog.pg_sleep(0.5);
    ELSE
      query := pg_catalog.format('SELECT * FROM outbox._send_chunk(%L, %L)', source::pg_catalog.oid, chunk.waits);
      SELECT NULL, * INTO chunk
      FROM pg_catalog.jsonb_to_record(outbox._as_owner(source, query))
        AS answer (waits boolean, sent bigint, is_finished boolean);
    END IF;
    IF pg_catalog.clock_timestamp() > told_at + '5 s' THEN
      told_at := pg_catalog.clock_timestamp();
      RAISE NOTICE 'backfill of % has enqueued % rows%', source, chunk.sent, CASE WHEN is_held THEN ', and waits until the relay has fetched more' ELSE '' END;
    END IF;
  END LOOP;
  COMMIT;
  RAISE NOTICE 'backfill of % %', source, pg_catalog.format(
    CASE WHEN outbox._warn_of_capture(source) THEN 'has ended after %s rows, and the table has a problem' ELSE 'is complete with %s rows' END, chunk.sent);
END
$$;
COMMENT ON PROCEDURE outbox.backfill IS 'publishes the rows that a captured table has, in chunks that commit; goes on where an interrupted call has ended';

CREATE OR REPLACE PROCEDURE outbox._backfill_in_schema(source regclass, is_last boolean)
LANGUAGE plpgsql AS 'BEGIN CALL outbox.backfill(source); END';
