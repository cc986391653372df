-- A withdrawn message is a dead letter. That alone would not stop a pending one, whose row stays in the log and whose
-- dead letter may be resent or deleted. So its id is kept here, and the worker and outbox.adopt() skip it.

CREATE TABLE outbox._withdrawn (
  id      bigint  PRIMARY KEY,
  xid     xid8    NOT NULL,
  segment integer NOT NULL,
  lane    integer NOT NULL
) WITH (vacuum_truncate = off);
COMMENT ON TABLE outbox._withdrawn IS 'the rows of the log that were withdrawn, until their cursor has passed them';

CREATE TRIGGER announce AFTER INSERT ON outbox._withdrawn
FOR EACH STATEMENT EXECUTE FUNCTION outbox._announce();
CREATE TRIGGER ignore_replicated BEFORE INSERT ON outbox._withdrawn
FOR EACH ROW EXECUTE FUNCTION outbox._ignore_replicated();
CREATE TRIGGER guard_change BEFORE UPDATE OR DELETE OR TRUNCATE ON outbox._withdrawn
FOR EACH STATEMENT EXECUTE FUNCTION outbox._guard_change();
ALTER TABLE outbox._withdrawn
  ENABLE ALWAYS TRIGGER announce, ENABLE ALWAYS TRIGGER ignore_replicated, ENABLE ALWAYS TRIGGER guard_change;
COMMENT ON TRIGGER announce ON outbox._withdrawn IS 'tells the worker about changes';
COMMENT ON TRIGGER ignore_replicated ON outbox._withdrawn IS
  'leaves out what a subscription brings from another server';
COMMENT ON TRIGGER guard_change ON outbox._withdrawn IS 'refuses UPDATE, DELETE and TRUNCATE';

CREATE FUNCTION outbox._withdrawn_code() RETURNS integer
LANGUAGE sql IMMUTABLE SET search_path = pg_catalog, pg_temp
AS $$ SELECT -1000 $$;
COMMENT ON FUNCTION outbox._withdrawn_code() IS 'the error_code of a withdrawn message, below those of librdkafka';

CREATE FUNCTION outbox._delete_parked(ids bigint[]) RETURNS void
LANGUAGE c VOLATILE STRICT AS 'MODULE_PATHNAME', 'outbox_delete_parked';
COMMENT ON FUNCTION outbox._delete_parked IS 'deletes parked messages, and their copies';

-- A parked message is withdrawn by deleting its row.
CREATE FUNCTION outbox._withdrawn_among(ids bigint[], are_parked boolean) RETURNS SETOF integer
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  RETURN QUERY
  SELECT given.place::integer
  FROM unnest(ids) WITH ORDINALITY AS given (id, place)
  WHERE EXISTS (SELECT FROM outbox._withdrawn AS withdrawn WHERE withdrawn.id = given.id OFFSET 0)
     OR are_parked AND NOT EXISTS (SELECT FROM outbox._parked AS parked WHERE parked.id = given.id OFFSET 0);
END
$$;
COMMENT ON FUNCTION outbox._withdrawn_among IS 'the places in the array of those messages that were withdrawn';

-- The worker may have parked a message while it was being withdrawn. That row is deleted here.
CREATE FUNCTION outbox._forget_withdrawn(INOUT after_id bigint, OUT any_deleted boolean, OUT any_left boolean)
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  most constant integer := 5000;
  segments constant integer[] := ARRAY(SELECT segment FROM outbox._log);
  passed bigint[];
BEGIN
  SELECT array_agg(id) FILTER (WHERE segment <> ALL (segments)
                                  OR outbox._message_state(segment, lane, xid, id) IS DISTINCT FROM 'pending'),
         CASE WHEN count(*) = most THEN max(id) ELSE 0 END
  INTO passed, after_id
  FROM (SELECT * FROM outbox._withdrawn WHERE id > after_id ORDER BY id LIMIT most) AS withdrawn;
  any_deleted := passed IS NOT NULL;
  IF any_deleted THEN
    PERFORM outbox._delete_parked(passed);
    DELETE FROM outbox._withdrawn WHERE id = ANY (passed);
  END IF;
  any_left := EXISTS (TABLE outbox._withdrawn);
END
$$;
COMMENT ON FUNCTION outbox._forget_withdrawn IS
  'deletes some of the ids behind after_id that a cursor has passed; returns where to go on, or 0 at the end';
