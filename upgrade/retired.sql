-- A signature is stored data, since the GRANTs of a dump name it. These are the public ones that a release had and the
-- present version lacks. Their rights pass to the functions of the same name, in an update (retire.sql) and in a restore
-- (src/launcher/dumped_grants.cpp). The extension and the scripts for managed databases all have this file.
CREATE OR REPLACE FUNCTION outbox._is_retired(function name, arguments oidvector) RETURNS boolean
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp SET quote_all_identifiers = off AS $$
  SELECT format('%s(%s)', function, replace(oidvectortypes(arguments), 'timestamp with time zone', 'timestamptz')) IN (
    -- until 1.0
    'cancel(uuid)',
    'capture(regclass, text, text[], text[], text, text)',
    'capture(regclass, outbox._topic_name, text[], text[], text, text, text[], boolean)',
    'capture(regclass, text[], text[], text[], text, text, boolean)',
    'capture(regclass, boolean, text[], text[], text, text)',
    'capture_schema(regnamespace, text[], text, text, boolean)',
    'capture_schema(text, text[], text, text, boolean, boolean, text[], text)',
    'capture_schema(name, text[], text, text, boolean, boolean, text[], text, boolean, text[])',
    'enqueue(text, outbox._bytes, outbox._cast_key, jsonb, timestamptz, text)',
    'enqueue(text, -, -, jsonb, timestamptz, text)',  -- the same in a restore, where these types do not exist
    'expect_ack(text, text, interval)',
    'expect_ack(outbox._topic_name, text, interval, jsonb)',
    'mirror_schema(regnamespace, text[], text)',
    'mirror_schema(text, text[], text, boolean, text)',
    'mirror_schema(name, text[], text, boolean, text, text, text[])',
    'receive(text, integer, interval)',
    'replay(text, timestamptz, timestamptz, text)',
    'replay(outbox._topic_name, timestamptz, timestamptz, text, text)',
    'resend_all(text, timestamptz, timestamptz, integer, integer)',
    'resend_all(outbox._topic_name, timestamptz, timestamptz, integer, integer, text)',
    'reset_schema(text, text)',
    'reset_schema(outbox._topic_name, text, text)',
    'resume_topic(text)',
    'set_schema(text, text, text, text)',
    'set_schema(outbox._topic_name, text, text, text, text, text, text)',
    'set_subscription(text, text, integer, text, boolean)',
    'set_topic(text, integer, interval, interval, text, boolean, integer, name, text, text)',
    'set_topic(outbox._topic_name, integer, interval, interval, text, boolean, integer, name, text, text, jsonb, '
      'boolean)',
    'subscribe(text, text, regproc, anycompatible, integer, interval, interval, integer, interval, boolean)',
    'subscribe_inbox(text, text, anycompatible, integer, interval, interval, integer, interval, boolean)',
    -- until 1.1
    'add_source(text, text)')
    -- Only that of a source has got an argument.
    OR function = 'adopt' AND arguments = '' AND NOT EXISTS (SELECT FROM pg_extension WHERE extname = 'outbox')
$$;
COMMENT ON FUNCTION outbox._is_retired IS 'whether an earlier release had a public function with this signature';
