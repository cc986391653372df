-- outbox.check_kafka(): says step by step how far a connection to Kafka gets.

CREATE FUNCTION outbox._check_kafka(server name, topic text)
RETURNS TABLE (step text, subject text, ok boolean, seen text, advice text)
LANGUAGE c VOLATILE STRICT ROWS 10 AS 'MODULE_PATHNAME', 'outbox_check_kafka';
COMMENT ON FUNCTION outbox._check_kafka(name, text) IS 'outbox.check_kafka() for checked arguments; an empty topic is none';

CREATE FUNCTION outbox.check_kafka(server name DEFAULT 'kafka', topic text DEFAULT NULL)
RETURNS TABLE (step text, subject text, ok boolean, seen text, advice text)
LANGUAGE plpgsql VOLATILE ROWS 10 SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  IF server IS NULL THEN
    RAISE null_value_not_allowed USING
      MESSAGE = 'server must not be null', DETAIL = 'One foreign server is checked.',
      HINT = 'Pass the name of a foreign server, or leave it out for "kafka".';
  ELSIF pg_is_in_recovery() THEN
    RAISE object_not_in_prerequisite_state USING
      MESSAGE = 'cannot execute outbox.check_kafka() during recovery', DETAIL = 'No process of outbox runs on a standby.',
      HINT = 'Call it on the primary.';
  END IF;
  PERFORM outbox._check_topic(topic);
  RETURN QUERY SELECT * FROM outbox._check_kafka(server, coalesce(topic, ''));
  RETURN QUERY
  SELECT 'right', 'heartbeat', false, error,
         CASE WHEN error ~ 'Coordinator'
              THEN 'See that Kafka has as many brokers as its offsets.topic.replication.factor.'
              ELSE 'Grant the Kafka user Read on its topics, and on the groups that begin with "outbox.".' END
         || ' Without a heartbeat, a disk snapshot or a promoted standby publishes beside this server.'
  FROM outbox._heartbeat_error() AS error
  WHERE error IS NOT NULL AND server = outbox._default_server();
END
$$;
COMMENT ON FUNCTION outbox.check_kafka(name, text) IS
  'tries a foreign server step by step (options, names, ports, TLS, login, announced brokers, the topic, rights, '
  'the newest records) and says what it saw and what to do; writes nothing to Kafka';
