CREATE FUNCTION outbox._append(topic text, key bytea, payload bytea, headers jsonb, message_id uuid, enqueued_at timestamptz,
                               may_be_refused boolean DEFAULT false, OUT id bigint, OUT segment integer, OUT lane integer)
LANGUAGE c VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'outbox_append';
COMMENT ON FUNCTION outbox._append(text, bytea, bytea, jsonb, uuid, timestamptz, boolean) IS 'writes a message that was checked before into the log, with the message_id that it has; may_be_refused: by outbox.backlog_limit';

CREATE FUNCTION outbox._check_message(topic text, key bytea, payload bytea, headers jsonb) RETURNS void
LANGUAGE c VOLATILE AS 'MODULE_PATHNAME', 'outbox_check_message';
COMMENT ON FUNCTION outbox._check_message(text, bytea, bytea, jsonb) IS 'the error of outbox.enqueue() for this message, if there is one';

CREATE FUNCTION outbox._require_read_write(function text) RETURNS void
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  IF current_setting('transaction_read_only')::boolean THEN
    RAISE read_only_sql_transaction USING
      MESSAGE = format('cannot execute %s in a read-only transaction', $1),
      DETAIL = 'It writes in the caller''s transaction.',
      HINT = 'Call it in a READ WRITE transaction, on the primary.';
  END IF;
END
$$;
COMMENT ON FUNCTION outbox._require_read_write(text) IS 'an error that names the function, in a read-only transaction';
