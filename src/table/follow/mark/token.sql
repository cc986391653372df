-- outbox.mark(). outbox-source.sql has this file, too.

-- A transaction id alone says too little, since the sequence of an earlier call may have assigned one.
CREATE FUNCTION outbox._has_written() RETURNS boolean
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  IF pg_current_xact_id_if_assigned() IS NULL THEN
    RETURN false;
  END IF;
  RETURN EXISTS (SELECT FROM pg_locks
                 WHERE pid = pg_backend_pid() AND locktype IN ('relation', 'object')
                   AND mode NOT IN ('AccessShareLock', 'RowShareLock')
                   AND relation IS DISTINCT FROM 'outbox._mark_request'::regclass);
END
$$;
COMMENT ON FUNCTION outbox._has_written() IS 'whether this transaction has changed rows or tables';

CREATE FUNCTION outbox.mark(schema text) RETURNS text
LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  moment constant bigint := outbox._in_microseconds(clock_timestamp());
  namespace constant regnamespace := btrim(schema, E' \t\r\n');
  following outbox._followed_schema;
BEGIN
  SELECT its.* INTO following FROM outbox._followed_schema AS its JOIN pg_namespace ON nspname = its.schema
  WHERE oid = namespace AND NOT is_copy;
  IF schema IS NULL THEN
    RAISE null_value_not_allowed USING
      MESSAGE = 'schema must not be null', DETAIL = 'Its copies are waited for.',
      HINT = 'Pass its name, like ''public''.';
  ELSIF NOT FOUND THEN
    RAISE object_not_in_prerequisite_state USING
      MESSAGE = format('schema %s is not captured with follow => true', namespace),
      DETAIL = 'Only such a schema sends marks to its copies.',
      HINT = 'Call outbox.mark() at the original, and outbox.wait_copied() in the copy.';
  ELSIF following.holder <> outbox.origin() AND following.take_over IS NULL AND following.claimed_at IS NULL THEN
    RAISE object_not_in_prerequisite_state USING
      MESSAGE = format('another database holds the topics of schema %s', namespace),
      DETAIL = 'No copy gets the changes of this one.', HINT = 'See outbox.followed_schemas.';
  ELSIF current_setting('transaction_read_only')::boolean THEN
    RAISE read_only_sql_transaction USING
      MESSAGE = 'cannot call outbox.mark() in a read-only transaction', DETAIL = 'It advances a sequence.',
      HINT = 'Call it on the primary, in an ordinary transaction.';
  ELSIF NOT outbox._is_adopted() THEN
    RAISE object_not_in_prerequisite_state USING
      MESSAGE = 'this database was restored, and publishes nothing',
      DETAIL = 'Its token would pass for one of the database that it was made from.',
      HINT = 'If it is to replace that one, call outbox.adopt().';
  ELSIF outbox._has_written() THEN
    RAISE active_sql_transaction USING
      MESSAGE = 'cannot call outbox.mark() in a transaction that has written',
      DETAIL = 'The token would not cover those changes, since they are not committed.',
      HINT = 'Call it after the COMMIT.';
  END IF;
  RETURN concat_ws('/', following.topic, outbox.origin(), outbox._mark_history(), outbox._request_mark(), moment);
END
$$;
COMMENT ON FUNCTION outbox.mark(text) IS
  'returns a token for outbox.wait_copied(), which stands for all that is committed in a followed schema';
