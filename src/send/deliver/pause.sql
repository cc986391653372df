-- outbox.pause() and outbox.resume(). The pause is a row, so it outlasts a restart.

CREATE TABLE outbox._pause (
  paused    boolean     PRIMARY KEY DEFAULT true CHECK (paused),
  paused_at timestamptz NOT NULL,
  paused_by text        NOT NULL
);
COMMENT ON TABLE outbox._pause IS 'one row while publishing is paused';

CREATE TRIGGER announce AFTER INSERT OR UPDATE OR DELETE OR TRUNCATE ON outbox._pause
FOR EACH STATEMENT EXECUTE FUNCTION outbox._announce();
ALTER TABLE outbox._pause ENABLE ALWAYS TRIGGER announce;
COMMENT ON TRIGGER announce ON outbox._pause IS 'tells the worker about changes';
CREATE TRIGGER ignore_replicated BEFORE INSERT OR UPDATE OR DELETE ON outbox._pause
FOR EACH ROW EXECUTE FUNCTION outbox._ignore_replicated();
ALTER TABLE outbox._pause ENABLE ALWAYS TRIGGER ignore_replicated;
COMMENT ON TRIGGER ignore_replicated ON outbox._pause IS 'leaves out what a subscription brings from another server';

CREATE FUNCTION outbox.pause() RETURNS void
LANGUAGE sql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
  INSERT INTO outbox._pause (paused_at, paused_by)
  VALUES (clock_timestamp(), outbox._acting_role())
  ON CONFLICT DO NOTHING;
$$;
COMMENT ON FUNCTION outbox.pause() IS
  'stops publishing in this database, also over restarts, until outbox.resume(); enqueue goes on';

CREATE FUNCTION outbox.resume() RETURNS void
LANGUAGE sql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
  DELETE FROM outbox._pause;
$$;
COMMENT ON FUNCTION outbox.resume() IS 'ends outbox.pause()';
