-- Plain OIDs: a table that is gone must not fail a restore. The trigger has another OID after one, so the row no longer counts.
CREATE TABLE outbox._backfill (
  source      oid         PRIMARY KEY,
  trigger     oid         NOT NULL,
  leaf        oid         NOT NULL DEFAULT 0,
  index       oid         NOT NULL DEFAULT 0,
  last_key    text[],
  rows        bigint      NOT NULL DEFAULT 0,
  started_at  timestamptz NOT NULL DEFAULT now(),
  advanced_at timestamptz NOT NULL DEFAULT now(),
  finished_at timestamptz
);
COMMENT ON TABLE outbox._backfill IS 'how far the latest backfill of a table has come: up to last_key in that index of the table or partition leaf';

CREATE FUNCTION outbox._captured_table(member oid) RETURNS oid
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan
AS $$
BEGIN
  RETURN (SELECT source FROM outbox._captures
          WHERE source = ANY (member || ARRAY(SELECT relid::oid FROM pg_partition_ancestors(member)))
          LIMIT 1);
END
$$;
COMMENT ON FUNCTION outbox._captured_table IS 'the table itself, or the captured table of which it is a partition';

-- An interrupted backfill begins anew if its rows may have changed unseen since.
CREATE FUNCTION outbox._lock_backfill(source oid, trigger oid, may_begin boolean) RETURNS outbox._backfill
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
DECLARE
  captured oid;
  locked outbox._backfill;
BEGIN
  SELECT * INTO locked FROM outbox._backfill b WHERE b.source = $1 AND b.trigger = $2 FOR UPDATE;
  IF FOUND AND NOT may_begin THEN
    RETURN locked;
  END IF;
  captured := outbox._captured_table($1);
  IF locked.source IS NULL OR locked.finished_at IS NOT NULL
     OR outbox._must_begin_anew(captured, locked.started_at) THEN
    DELETE FROM outbox._backfill b WHERE b.source = $1;
    INSERT INTO outbox._backfill (source, trigger, started_at) VALUES ($1, $2, outbox._claim_differences(captured, $1)) ON CONFLICT DO NOTHING;
    SELECT * INTO locked FROM outbox._backfill b WHERE b.source = $1 FOR UPDATE;
  END IF;
  RETURN locked;
END
$$;
COMMENT ON FUNCTION outbox._lock_backfill IS 'the position of a backfill, locked, so that two calls for one table take turns';

CREATE FUNCTION outbox._note_backfill(source oid, leaf oid, index oid, last_key text[], rows bigint, finished boolean) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
#variable_conflict use_variable
DECLARE
  began_at timestamptz;
BEGIN
  UPDATE outbox._backfill AS its
  SET leaf = leaf, index = index, last_key = last_key, rows = rows, advanced_at = clock_timestamp(),
      finished_at = CASE WHEN finished THEN clock_timestamp() END
  WHERE its.source = source
  RETURNING started_at INTO began_at;
  IF FOUND AND finished THEN
    PERFORM outbox._clear_differences(outbox._captured_table(source), source, began_at);
    UPDATE outbox._originals SET accepts_stale_rows = false WHERE relation = source AND accepts_stale_rows;
  END IF;
END
$$;
COMMENT ON FUNCTION outbox._note_backfill IS 'moves the position of a backfill; at its end it clears the differences that it has claimed';

CREATE FUNCTION outbox._forget_backfill(source oid) RETURNS void
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp AS $$
  DELETE FROM outbox._backfill b WHERE b.source = $1 OR NOT EXISTS (SELECT FROM pg_trigger t WHERE t.oid = b.trigger)
$$;
COMMENT ON FUNCTION outbox._forget_backfill IS 'forgets the backfill of a table, and those of tables that are gone';

CREATE PROCEDURE outbox.backfill(source regclass)
LANGUAGE c AS 'MODULE_PATHNAME', 'outbox_backfill';
COMMENT ON PROCEDURE outbox.backfill(regclass) IS 'publishes the rows that a captured table has, in chunks that commit; goes on where an interrupted call has ended';

CREATE PROCEDURE outbox._backfill_in_schema(source regclass, is_last boolean)
LANGUAGE c AS 'MODULE_PATHNAME', 'outbox_backfill';
COMMENT ON PROCEDURE outbox._backfill_in_schema IS 'outbox.backfill() for outbox.backfill_schema(), which waits for Kafka''s answers only after its last table';

CREATE FUNCTION outbox._await_topic(topic text, timeout interval, with_parked boolean) RETURNS boolean
LANGUAGE c VOLATILE STRICT PARALLEL UNSAFE SET search_path = pg_catalog, pg_temp
AS 'MODULE_PATHNAME', 'outbox_await_topic';
COMMENT ON FUNCTION outbox._await_topic IS
  'outbox.drain() for the lanes of a topic, and perhaps for its parked messages';

CREATE FUNCTION outbox._await_outcomes(topic text) RETURNS boolean
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  FOR turn IN 1..10 LOOP
    EXIT WHEN NOT EXISTS (SELECT FROM outbox._workers() w
                          WHERE w.worker IS NOT NULL AND w.state IN ('running', 'idle'));
    IF outbox._await_topic($1, '1 s', false) THEN
      RETURN true;
    END IF;
  END LOOP;
  RETURN false;
END
$$;
COMMENT ON FUNCTION outbox._await_outcomes IS
  'waits for ten seconds at most, while a worker is well, until the messages of a topic are published, parked or '
  'dead';
