-- Runs after the user's files: checks that they and the variables have made a relay, and has its rules kept in the source.

DO $$
DECLARE
  sources constant text[] := ARRAY(SELECT name FROM outbox.sources ORDER BY name);
BEGIN
  IF cardinality(sources) = 0 THEN
    RAISE 'there is no source' USING HINT = 'Set OUTBOX_SOURCE to the connection string of your database.';
  END IF;
  IF NOT EXISTS (SELECT FROM pg_foreign_server AS server
                 JOIN pg_foreign_data_wrapper AS wrapper ON wrapper.oid = server.srvfdw
                 WHERE wrapper.fdwname = 'outbox_kafka') THEN
    RAISE 'there is no Kafka' USING HINT = 'Set OUTBOX_KAFKA to the addresses of your brokers.';
  END IF;

  IF EXISTS (SELECT FROM outbox._rule_keeping) THEN
    RETURN;  -- A file has decided.
  END IF;
  -- The owner of that source can change the rules for the messages of all others, so we do not choose one.
  IF cardinality(sources) > 1 THEN
    RAISE 'there are several sources (%), and no file says where the rules are kept', array_to_string(sources, ', ')
      USING HINT = format('Add SELECT outbox.keep_rules_in(%L) to a file. With NULL, rules and pauses end with this relay.',
                          sources[1]);
  END IF;
  PERFORM outbox.keep_rules_in(sources[1]);
END
$$;
