CREATE FUNCTION outbox._lock(table_name text, what text, others text) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  EXECUTE format('LOCK TABLE outbox.%I IN SHARE ROW EXCLUSIVE MODE', $1);
EXCEPTION WHEN lock_not_available THEN
  RAISE EXCEPTION USING
    ERRCODE = 'lock_not_available',
    MESSAGE = format('%s locked', $2),
    DETAIL = format('Another transaction %s; the call waited for %s.', $3, current_setting('lock_timeout')),
    HINT = format('Try again when the other transaction has ended. See pg_locks, relation outbox.%s.', $1);
END
$$;
COMMENT ON FUNCTION outbox._lock(text, text, text) IS 'locks a table of ours against changes until the end of the transaction, or says that somebody else has';

-- Of everybody who changes which segments and lanes there are, one at a time.
CREATE FUNCTION outbox._lock_log() RETURNS void
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$ SELECT outbox._lock('_segment', 'the log is', 'rolls, sets lanes, adopts, or has locked outbox._segment') $$;
COMMENT ON FUNCTION outbox._lock_log() IS 'locks outbox._segment until the end of the transaction, or says that somebody else has';

-- send/search/README.md says what these are for. A range has up to 2,500 rows, and the two filters of one fill a page.
-- A segment of an earlier version has an index on id alone, and gets another one for the two other columns. Some minor
-- versions of PostgreSQL 17 merge Bloom filters wrongly in a parallel build.
CREATE FUNCTION outbox._index_segment(segment integer) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp SET default_tablespace = ''
SET max_parallel_maintenance_workers = 0 SET client_min_messages = warning
AS $$
DECLARE
  name constant text := '_message_' || segment;
  create_index constant text := 'CREATE INDEX IF NOT EXISTS %1$s_%2$s ON outbox.%1$s USING brin (%3$s) '
                                'WITH (pages_per_range = 32)';
  by_time constant text := 'enqueued_at, topic text_bloom_ops (n_distinct_per_range = 100)';
  filter constant text := '(n_distinct_per_range = 2000, false_positive_rate = 0.001)';
BEGIN
  EXECUTE format(create_index, name, 'id', 'id, ' || by_time);
  IF (SELECT indnatts = 1 FROM pg_index WHERE indexrelid = to_regclass(format('outbox.%s_id', name))) THEN
    EXECUTE format(create_index, name, 'time', by_time);
  END IF;
  EXECUTE format(create_index, name, 'key', format('key bytea_bloom_ops %1$s, message_id uuid_bloom_ops %1$s', filter));
  -- CREATE INDEX summarises the first range of an empty table, and each row there would write that summary again.
  IF pg_relation_size('outbox.' || name) = 0 THEN
    PERFORM brin_desummarize_range(format('outbox.%s_%s', name, suffix), 0) FROM unnest('{id, key}'::text[]) AS suffix;
  END IF;
END
$$;
COMMENT ON FUNCTION outbox._index_segment IS 'creates the BRIN indexes that a segment lacks';

-- Runs as the extension's owner, so that segments belong to the owner whoever enqueues first.
-- A roll waits for no one: ATTACH takes a lock that no enqueuer and no reader holds, and the rest gives up after a second.
CREATE FUNCTION outbox._open_segment() RETURNS integer
LANGUAGE plpgsql VOLATILE SECURITY DEFINER
SET search_path = pg_catalog, pg_temp
SET lock_timeout = '1s'
SET default_tablespace = ''
SET row_security = off
SET client_min_messages = warning
AS $$
DECLARE
  new_segment integer;
  current_generation integer;
  current_layout integer;
BEGIN
  PERFORM outbox._lock_log();

  SELECT max(i.generation) INTO current_generation FROM outbox._identity i;
  IF current_generation IS NULL THEN
    current_generation := 0;
    INSERT INTO outbox._identity
    SELECT 0, t.system_identifier, t.database, t.extension, t.timeline, t.place, clock_timestamp()
    FROM outbox._this_identity() t
    ON CONFLICT (generation) DO NOTHING;  -- made since the snapshot of a REPEATABLE READ transaction: then 40001
  END IF;

  current_layout := outbox._current_layout();

  -- A schema-only dump brings the tables of segments but not their rows here.
  SELECT max(n) + 1 INTO new_segment
  FROM (SELECT 0 AS n
        UNION ALL SELECT s.segment FROM outbox._segment s
        UNION ALL SELECT e.segment FROM outbox._segment_event e
        UNION ALL SELECT substring(c.relname FROM '[0-9]+$')::integer FROM pg_class c
        WHERE c.relnamespace = 'outbox'::regnamespace AND c.relname ~ '^_(message|progress)_[0-9]{1,9}$') used;
  IF to_regclass('outbox._message_' || new_segment) IS NOT NULL THEN
    RAISE EXCEPTION USING
      ERRCODE = 'serialization_failure',
      MESSAGE = 'could not open a segment: another session has opened one since this transaction''s snapshot',
      DETAIL = format('The isolation level is "%s".', current_setting('transaction_isolation')),
      HINT = 'Repeat the transaction, or do it at READ COMMITTED.';
  END IF;

  EXECUTE format(
    'CREATE TABLE outbox._message_%1$s (LIKE outbox._message INCLUDING STORAGE INCLUDING CONSTRAINTS) USING heap
       WITH (vacuum_truncate = off, autovacuum_vacuum_insert_threshold = -1);
     ALTER TABLE outbox._message_%1$s ALTER payload SET STATISTICS 0;
     CREATE INDEX _message_%1$s_window ON outbox._message_%1$s USING btree (lane, xid, id);
     SELECT outbox._index_segment(%1$s);
     ALTER TABLE outbox._message ATTACH PARTITION outbox._message_%1$s FOR VALUES IN (%1$s);
     CREATE TABLE outbox._progress_%1$s (LIKE outbox._progress INCLUDING STORAGE INCLUDING CONSTRAINTS) USING heap
       WITH (vacuum_truncate = off, autovacuum_vacuum_insert_threshold = -1);
     CREATE UNIQUE INDEX _progress_%1$s_lane ON outbox._progress_%1$s USING btree (lane, seq);
     CREATE INDEX _progress_%1$s_id ON outbox._progress_%1$s USING brin (first_id, last_id) WITH (pages_per_range = 8);
     ALTER TABLE outbox._progress ATTACH PARTITION outbox._progress_%1$s FOR VALUES IN (%1$s);', new_segment);
  -- The parents' triggers for rows come with ATTACH; of those for statements each table needs its own.
  EXECUTE format(
    'CREATE TRIGGER guard_truncate BEFORE TRUNCATE ON outbox._message_%1$s
       FOR EACH STATEMENT EXECUTE FUNCTION outbox._guard_change();
     CREATE TRIGGER guard_truncate BEFORE TRUNCATE ON outbox._progress_%1$s
       FOR EACH STATEMENT EXECUTE FUNCTION outbox._guard_change();
     ALTER TABLE outbox._message_%1$s ENABLE ALWAYS TRIGGER guard_truncate;
     ALTER TABLE outbox._progress_%1$s ENABLE ALWAYS TRIGGER guard_truncate;', new_segment);
  PERFORM outbox._revoke_all(format('outbox._message_%s', new_segment)::regclass);
  PERFORM outbox._revoke_all(format('outbox._progress_%s', new_segment)::regclass);

  INSERT INTO outbox._segment_event (segment, event, at)
  SELECT g.segment, 'rolled', clock_timestamp() FROM outbox._log g WHERE g.state = 'open';
  INSERT INTO outbox._segment (segment, generation, layout, opened_at)
  VALUES (new_segment, current_generation, current_layout, clock_timestamp());
  INSERT INTO outbox._lane (lane)
  SELECT DISTINCT n FROM outbox._layout l, unnest(l.lanes) n WHERE l.layout = current_layout
  ON CONFLICT (lane) DO NOTHING;

  RETURN new_segment;
END
$$;
COMMENT ON FUNCTION outbox._open_segment() IS 'opens the next segment and rolls the one that is open';

CREATE FUNCTION outbox.roll() RETURNS integer
LANGUAGE sql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS 'SELECT outbox._open_segment()';
COMMENT ON FUNCTION outbox.roll() IS 'closes the open segment, opens the next one and returns its number; nobody waits for it. Error 55P03 if another session is rolling';
