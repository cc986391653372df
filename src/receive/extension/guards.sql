-- Has dumps carry the tables of receive/, and keeps replication and TRUNCATE away from them.

SELECT pg_extension_config_dump('outbox._inbox_id', '');

DO $$
DECLARE
  name text;
BEGIN
  FOREACH name IN ARRAY ARRAY['outbox._inbox', 'outbox._key_note', 'outbox._unconsumed', 'outbox._outcome',
                              'outbox._outcome_subscription'] LOOP
    PERFORM pg_extension_config_dump(name::regclass, '');
    EXECUTE format(
      'CREATE TRIGGER ignore_replicated BEFORE INSERT OR UPDATE OR DELETE ON %1$s
       FOR EACH ROW EXECUTE FUNCTION outbox._ignore_replicated();
       CREATE TRIGGER guard_truncate BEFORE TRUNCATE ON %1$s FOR EACH STATEMENT EXECUTE FUNCTION outbox._guard_change();
       ALTER TABLE %1$s ENABLE ALWAYS TRIGGER ignore_replicated, ENABLE ALWAYS TRIGGER guard_truncate;
       COMMENT ON TRIGGER ignore_replicated ON %1$s IS ''leaves out what logical replication brings'';
       COMMENT ON TRIGGER guard_truncate ON %1$s IS ''refuses TRUNCATE'';', name);
  END LOOP;
END
$$;

-- The second column: a change of it is one that our processes must hear of.
DO $$
DECLARE
  its record;
BEGIN
  FOR its IN SELECT * FROM (VALUES ('_subscription', 'version'), ('_watched_group', 'version'),
                                   ('_expected_ack', 'timeout'), ('_position', NULL),
                                   ('_consumed_id', NULL), ('_dead_record', NULL),
                                   ('_ack', NULL), ('_consumer_member', NULL), ('_kept_option', NULL),
                                   ('_ack_handler', NULL), ('_missing_ack', NULL), ('_missing_ack_handler', 'since'))
    t (name, announced) LOOP
    PERFORM pg_extension_config_dump(format('outbox.%s', its.name)::regclass, '');
    EXECUTE format(
      'CREATE TRIGGER ignore_replicated BEFORE INSERT OR UPDATE OR DELETE ON outbox.%1$s
       FOR EACH ROW EXECUTE FUNCTION outbox._ignore_replicated();
       CREATE TRIGGER guard_truncate BEFORE TRUNCATE ON outbox.%1$s
       FOR EACH STATEMENT EXECUTE FUNCTION outbox._guard_change();
       ALTER TABLE outbox.%1$s ENABLE ALWAYS TRIGGER ignore_replicated, ENABLE ALWAYS TRIGGER guard_truncate;
       COMMENT ON TRIGGER ignore_replicated ON outbox.%1$s IS
         ''leaves out what logical replication brings from another server'';
       COMMENT ON TRIGGER guard_truncate ON outbox.%1$s IS ''refuses TRUNCATE'';', its.name);
    CONTINUE WHEN its.announced IS NULL;
    EXECUTE format(
      'CREATE TRIGGER announce AFTER INSERT OR UPDATE OF %2$s OR DELETE ON outbox.%1$s
       FOR EACH STATEMENT EXECUTE FUNCTION outbox._announce();
       ALTER TABLE outbox.%1$s ENABLE ALWAYS TRIGGER announce;
       COMMENT ON TRIGGER announce ON outbox.%1$s IS
         ''tells maintenance and the consumer process about changes'';', its.name, its.announced);
  END LOOP;
END
$$;
