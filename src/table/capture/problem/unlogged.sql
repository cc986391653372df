-- PostgreSQL empties unlogged tables after a crash, and a promoted standby has never had their rows. Neither fires a
-- trigger. The unlogged table outbox._crash_sentinel loses its one row in the same way, which tells us of it.

CREATE FUNCTION outbox._note_emptied_tables() RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
BEGIN
  IF EXISTS (TABLE outbox._crash_sentinel) OR current_setting('transaction_read_only')::boolean THEN
    RETURN;
  END IF;
  INSERT INTO outbox._crash_sentinel DEFAULT VALUES ON CONFLICT DO NOTHING;
  PERFORM outbox._note_difference(topic, name, 'unlogged_emptied')
  FROM outbox._captures
  WHERE key <> '{}'
    AND source IN (SELECT coalesce(ancestor, oid::regclass)::oid
                   FROM pg_class
                   LEFT JOIN pg_partition_ancestors(oid) AS ancestor ON true
                   WHERE relkind = 'r' AND relpersistence = 'u');
END
$$;
COMMENT ON FUNCTION outbox._note_emptied_tables() IS 'stores a difference for each unlogged capture, once a crash';
