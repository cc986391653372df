-- A subscription with an ack_topic answers each record, in the transaction in which that is finished or dies.
-- ack/ack_topic.sql reads these answers at the sender.

-- The header ack_status marks an answer, so that two subscriptions cannot answer each other for ever.
CREATE FUNCTION outbox._send_answer(wanted text, key bytea, headers jsonb, result jsonb, error_code text) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  id text := coalesce(headers #>> '{id, -1}', headers ->> 'id');
  trace text := CASE WHEN length(headers ->> 'traceparent') <= 512 THEN headers ->> 'traceparent' END;
BEGIN
  IF coalesce(octet_length(id), 0) NOT BETWEEN 1 AND 2000
     OR headers ? 'consumer' AND (headers ? 'ack_status' OR substr(key, 1, 7) = 'failed:') THEN
    RETURN;
  END IF;
  PERFORM outbox._enqueue_as(
    (handler).role, ack_topic, coalesce(result::text, ''),
    CASE WHEN error_code IS NULL THEN id ELSE 'failed:' || id END,
    jsonb_strip_nulls(jsonb_build_object(
      'consumer', outbox._consumer_of(wanted),
      'ack_status', CASE WHEN error_code IS NULL THEN 'acked' ELSE 'failed' END,
      'error_code', error_code, 'traceparent', trace)))
  FROM outbox._subscription_named(wanted)
  WHERE ack_topic IS NOT NULL;
END
$$;
COMMENT ON FUNCTION outbox._send_answer IS 'answers a record if its subscription does so: with a code, as a failure';
