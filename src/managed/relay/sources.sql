-- The sources of a relay: adding and dropping them, and what operators see of them.

CREATE FOREIGN DATA WRAPPER outbox_source;
COMMENT ON FOREIGN DATA WRAPPER outbox_source IS 'databases that a relay fetches from: options of a server are those of libpq; passwords are in the user mapping of the server''s owner';

CREATE TABLE outbox._source (
  name       text    PRIMARY KEY,
  generation integer NOT NULL
);
COMMENT ON TABLE outbox._source IS 'sources, each with a foreign server of its name, and the generation of outbox._identity in which it was added: a copy of the relay has another';
CREATE TRIGGER announce AFTER INSERT OR UPDATE OR DELETE OR TRUNCATE ON outbox._source FOR EACH STATEMENT EXECUTE FUNCTION outbox._announce();
CREATE TRIGGER ignore_replicated BEFORE INSERT OR UPDATE OR DELETE ON outbox._source FOR EACH ROW EXECUTE FUNCTION outbox._ignore_replicated();
ALTER TABLE outbox._source ENABLE ALWAYS TRIGGER announce, ENABLE ALWAYS TRIGGER ignore_replicated;
COMMENT ON TRIGGER announce ON outbox._source IS 'tells maintenance and the relay process about changes';
COMMENT ON TRIGGER ignore_replicated ON outbox._source IS 'leaves out what a subscription brings from another server';

CREATE FUNCTION outbox.add_source(name text, conninfo text DEFAULT NULL, identity text DEFAULT NULL) RETURNS void
LANGUAGE c VOLATILE AS 'MODULE_PATHNAME', 'outbox_add_source';
COMMENT ON FUNCTION outbox.add_source IS
  'fetches and publishes the messages of a database that has outbox-events.sql or outbox-source.sql; '
  'conninfo is a connection string or URI of libpq; identity takes the place of its host, port and user when the '
  'database tells its relays from those of a clone; NULL keeps what an existing source has';

-- The first segment gives the database its identity, by which a copy is told from it.
CREATE FUNCTION outbox._note_source(name text) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  IF NOT outbox._is_adopted() THEN
    RAISE object_not_in_prerequisite_state USING
      MESSAGE = format('cannot add source "%s" to a copy that is not adopted', $1),
      DETAIL = 'This database was restored, copied or upgraded, and publishes nothing.', HINT = 'Call outbox.adopt() first.';
  END IF;
  PERFORM outbox._open_segment() WHERE NOT EXISTS (SELECT FROM outbox._identity);
  INSERT INTO outbox._source SELECT $1, max(i.generation) FROM outbox._identity i
  ON CONFLICT ON CONSTRAINT _source_pkey DO UPDATE SET generation = excluded.generation;
END
$$;
COMMENT ON FUNCTION outbox._note_source(text) IS 'lets this database, and no copy of it, fetch from a source';

CREATE FUNCTION outbox.drop_source(name text) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  PERFORM outbox._require_read_write('outbox.drop_source()');
  DELETE FROM outbox._source s WHERE s.name = $1;
  IF NOT FOUND THEN
    RAISE undefined_object USING
      MESSAGE = format('source "%s" does not exist', $1), DETAIL = 'outbox.add_source() has not added it.', HINT = 'See outbox.sources.';
  END IF;
  PERFORM outbox._forget_tables_of(name);
  DELETE FROM outbox._source_topic WHERE source = drop_source.name;
  DELETE FROM outbox._held_at_source WHERE source = drop_source.name;
  DELETE FROM outbox._allowed_reading WHERE source = drop_source.name;
  PERFORM outbox._note_source_in_need(name, false);
  IF EXISTS (SELECT FROM outbox._rule_keeping WHERE source = drop_source.name) THEN
    PERFORM outbox._keep_rules_in(NULL);
    RAISE WARNING USING
      MESSAGE = 'the rules of this relay are no longer saved',
      DETAIL = format('They were kept in source "%s". This relay keeps those that it has.', name),
      HINT = 'Name another source with outbox.keep_rules_in().';
  END IF;
  IF EXISTS (SELECT FROM pg_foreign_server v JOIN pg_foreign_data_wrapper w ON w.oid = v.srvfdw
             WHERE v.srvname = $1 AND w.fdwname = 'outbox_source') THEN
    SET LOCAL client_min_messages = warning;
    EXECUTE format('DROP SERVER %I CASCADE', $1);
  END IF;
END
$$;
COMMENT ON FUNCTION outbox.drop_source(text) IS 'stops fetching from a source and forgets its password; messages that are not published stay at the source';

CREATE FUNCTION outbox._source_states(OUT name text, OUT state text, OUT code text, OUT reason text, OUT since timestamptz,
                                      OUT pending bigint, OUT oldest timestamptz, OUT rate double precision, OUT fetched bigint,
                                      OUT waiting bigint, OUT waiting_since timestamptz, OUT stalled_since timestamptz)
RETURNS SETOF record
LANGUAGE c VOLATILE STRICT ROWS 10 AS 'MODULE_PATHNAME', 'outbox_source_states';
COMMENT ON FUNCTION outbox._source_states() IS 'what the relay process says of its sources, from shared memory; stalled_since: the oldest message has not left since then, and this relay does not have it';

-- Without a relay process a process that is missing, or else the first worker, tells why there is none.
CREATE VIEW outbox.sources AS
SELECT s.name, o.host, o.dbname, coalesce(x.state, r.state) AS state, coalesce(x.reason, r.reason) AS reason,
       coalesce(r.since, x.since, pg_postmaster_start_time()) AS since, CASE WHEN r.state = 'running' THEN r.pending END AS pending,
       CASE WHEN r.state = 'running' THEN greatest(clock_timestamp() - r.oldest, '0') END AS lag,
       CASE WHEN r.state = 'running' THEN r.rate END AS rate, r.fetched, coalesce(x.code, r.code) AS code,
       r.waiting, r.waiting_since,
       (SELECT saved_version IS NOT DISTINCT FROM version
        FROM outbox._rule_keeping, outbox._rule_version
        WHERE source = s.name) AS rules_saved,
       ARRAY(SELECT pattern COLLATE "default" FROM outbox._allowed_reading WHERE source = s.name ORDER BY 1) AS may_read
FROM outbox._source s
LEFT JOIN outbox._source_states() r ON r.name = s.name
LEFT JOIN LATERAL (
  SELECT min(p.option_value) FILTER (WHERE p.option_name IN ('host', 'hostaddr')), min(p.option_value) FILTER (WHERE p.option_name = 'dbname')
  FROM pg_foreign_server v, pg_options_to_table(v.srvoptions) p WHERE v.srvname = s.name) o (host, dbname) ON true
LEFT JOIN LATERAL (
  SELECT CASE WHEN c.is_copy THEN 'awaiting_adoption' WHEN w.code = 'disabled' THEN 'paused' ELSE 'not_running' END,
         CASE WHEN c.is_copy THEN 'copy' ELSE coalesce(w.code, 'starting') END,
         CASE WHEN c.is_copy THEN format('this database is a copy of the relay: to fetch from here, SELECT outbox.adopt(), outbox.add_source(%L)', s.name)
              ELSE coalesce(w.reason, 'the relay process is being started') END, w.since
  FROM (SELECT * FROM outbox._workers() k ORDER BY k.process <> 'outbox relay', k.state <> 'not_running', k.worker LIMIT 1) w,
       LATERAL (SELECT w.code = 'copy' OR s.generation <> (SELECT max(i.generation) FROM outbox._identity i)) c (is_copy)
  WHERE r.name IS NULL) x (state, code, reason, since) ON true;
COMMENT ON VIEW outbox.sources IS 'the managed databases of this relay';
COMMENT ON COLUMN outbox.sources.name IS 'as given to outbox.add_source()';
COMMENT ON COLUMN outbox.sources.host IS 'as given to outbox.add_source()';
COMMENT ON COLUMN outbox.sources.dbname IS 'as given to outbox.add_source()';
COMMENT ON COLUMN outbox.sources.state IS
  'running, connecting, waiting (for another relay), backing_off, paused, unconfigured, awaiting_adoption or '
  'not_running';
COMMENT ON COLUMN outbox.sources.since IS 'when the state began';
COMMENT ON COLUMN outbox.sources.code IS 'why, and what to do; NULL when all is well';
COMMENT ON COLUMN outbox.sources.reason IS 'why, and what to do; NULL when all is well';
COMMENT ON COLUMN outbox.sources.pending IS
  'the fetched messages that are neither published nor dead, and the age of the oldest; NULL unless it is running';
COMMENT ON COLUMN outbox.sources.lag IS
  'the fetched messages that are neither published nor dead, and the age of the oldest; NULL unless it is running';
COMMENT ON COLUMN outbox.sources.rate IS 'messages fetched per second, over the last five seconds';
COMMENT ON COLUMN outbox.sources.fetched IS
  'messages fetched since the relay process started or the source was changed';
COMMENT ON COLUMN outbox.sources.waiting IS
  'as last seen in the source''s outbox.backlog, or NULL without a recent count; a number above 20,000 is an estimate';
COMMENT ON COLUMN outbox.sources.waiting_since IS
  'as last seen in the source''s outbox.backlog, or NULL without a recent count; a number above 20,000 is an estimate';
COMMENT ON COLUMN outbox.sources.rules_saved IS
  'whether it has the relay''s present rules and pauses; NULL if they are not kept there';
COMMENT ON COLUMN outbox.sources.may_read IS 'the topics given to outbox.allow_reading()';

CREATE FUNCTION outbox._source_metrics() RETURNS TABLE (name text, labels jsonb, type text, value numeric, help text)
LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
BEGIN
  RETURN QUERY
  SELECT m.name, jsonb_build_object('source', s.name), m.type, m.value, m.help
  FROM outbox.sources s, LATERAL (VALUES
    ('outbox_source_up', 'gauge', (s.state IN ('running', 'waiting'))::integer::numeric,
     '1 if the relay fetches from a source or waits for another relay that does.'),
    ('outbox_source_lag_seconds', 'gauge', extract(epoch FROM s.lag), 'Age of the oldest message of a source that is neither published nor dead.'),
    ('outbox_source_messages_waiting', 'gauge', s.waiting, 'Messages at a source that are not known to be in Kafka.'),
    ('outbox_source_waiting_seconds', 'gauge', CASE WHEN s.waiting = 0 THEN 0 ELSE extract(epoch FROM clock_timestamp() - s.waiting_since) END,
     'Age of the oldest message that waits at a source.'),
    ('outbox_source_messages_fetched_total', 'counter', s.fetched, 'Messages that were fetched from a source.')) m (name, type, value, help)
  WHERE m.value IS NOT NULL ORDER BY m.name, s.name;
END
$$;
COMMENT ON FUNCTION outbox._source_metrics() IS 'the rows of outbox.metrics about sources';

-- A dead letter that was resent is on its way again, and outbox._released has it until its segment is gone.
CREATE FUNCTION outbox._fetched_states(message_ids uuid[]) RETURNS TABLE (n bigint, state text, id bigint, resent boolean, reason text)
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan
AS $$
DECLARE
  withdrawn constant integer := outbox._withdrawn_code();
  -- Ids begin with their time, so few known ones lie between new ones, and one scan finds them.
  nearest constant uuid[] := ARRAY(SELECT message_id FROM outbox._released
                                   WHERE message_id BETWEEN message_ids[1] AND message_ids[cardinality(message_ids)]
                                   ORDER BY message_id
                                   LIMIT cardinality(message_ids));
BEGIN
  -- Mostly all are new.
  IF (CASE WHEN cardinality(nearest) < cardinality(message_ids)
           THEN NOT EXISTS (SELECT unnest(nearest) INTERSECT SELECT unnest(message_ids))
           ELSE NOT EXISTS (SELECT FROM outbox._released r WHERE r.message_id = ANY (message_ids)) END)
     AND NOT EXISTS (SELECT FROM outbox._dead_letter d WHERE d.message_id BETWEEN $1[1] AND $1[cardinality($1)]) THEN
    RETURN;
  END IF;
  RETURN QUERY
  SELECT u.n,
         CASE WHEN d.discarded_at IS NOT NULL THEN 'discarded'
              WHEN d.blocks THEN CASE WHEN d.attempts > 0 AND outbox._is_topic_paused(d.topic) THEN 'blocking_here'
                                      ELSE 'blocking' END
              WHEN d.message_id IS NOT NULL AND d.resent_at IS NULL THEN 'dead'
              WHEN EXISTS (SELECT FROM outbox._parked p WHERE p.id = r.id OFFSET 0) THEN 'parked'
              WHEN r.id IS NULL OR r.segment <> ALL (ARRAY(SELECT g.segment FROM outbox._log g))
                   OR outbox._message_state(r.segment, r.lane, r.xid, r.id) = 'published' THEN 'done'
              ELSE 'pending' END, r.id, d.resent_at IS NOT NULL,
         -- The source stores only this text. Relays of all versions tell a withdrawal by its first words.
         CASE WHEN d.error_code IN (0, withdrawn) THEN d.reason ELSE 'error ' || d.error_code || ': ' || d.reason END
  FROM unnest($1) WITH ORDINALITY u (message_id, n)
  LEFT JOIN LATERAL (SELECT * FROM outbox._released x WHERE x.message_id = u.message_id OFFSET 0) r ON true
  LEFT JOIN LATERAL (SELECT x.message_id, x.discarded_at, x.resent_at, x.blocks, x.reason, x.error_code, x.attempts,
                            x.topic
                     FROM outbox._dead_letter x
                     WHERE x.message_id = u.message_id AND x.replayed = '' OFFSET 0) d ON true
  WHERE coalesce(r.message_id, d.message_id) IS NOT NULL;
END
$$;
COMMENT ON FUNCTION outbox._fetched_states(uuid[]) IS
  'what became of those of these messages (ascending) that the relay has: pending, parked, dead, blocking (its key '
  'waits for it at the source), blocking_here (its key is parked), done (published) or discarded';

-- A row repeats the message that has its id if both have the same topic, and the same source or the same time: a source may have been
-- added under another name. Where that message is gone, a row is not taken for sent unless its id was generated for it. The substitute
-- is the same each time, so a row that is fetched again finds its dead letter, also when its id has become free.
CREATE FUNCTION outbox._substitute_id(message_id uuid, source text, topic bytea, enqueued_at timestamptz, is_noted boolean,
                                      is_generated boolean, first_topic bytea) RETURNS uuid
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET jit = off
AS $$
DECLARE
  holder record := outbox._holder_of($1, is_noted);
  hash text := encode(sha256(uuid_send($1) || timestamptz_send($4) || convert_to($2 || '/', 'UTF8') || $3), 'hex');
  substitute uuid := overlay(overlay(left(hash, 32) PLACING '8' FROM 13) PLACING '8' FROM 17);  -- a UUIDv8
  is_taken boolean := CASE WHEN holder.topic IS NULL THEN is_noted AND NOT is_generated OR first_topic <> $3
                           ELSE convert_to(holder.topic, 'UTF8') NOT IN ($3, 'outbox.illegal-topic')
                                OR holder.source IS NULL OR holder.source <> $2 AND holder.enqueued_at <> $4 END;
BEGIN
  RETURN CASE WHEN is_taken OR EXISTS (SELECT FROM outbox._dead_letter d WHERE d.message_id = substitute) THEN substitute END;
END
$$;
COMMENT ON FUNCTION outbox._substitute_id IS 'the id under which a row of a source becomes a dead letter because its own is taken, else NULL; first_topic: of the first row of the chunk with this id';
