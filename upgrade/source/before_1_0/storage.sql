-- Gives older tables the storage options of new ones. A step that gets no lock is left out, and the version is raised
-- all the same. So these steps go by what they find, in each run.

IF installed IS NOT NULL THEN
  -- This step waits for every transaction that has enqueued. Nothing else depends on it, so the update goes on without
  -- it, and each run tries again.
  BEGIN
    IF pg_catalog.pg_get_serial_sequence('outbox._outgoing', 'id') IS NULL THEN
      ALTER SEQUENCE outbox._message_id OWNED BY outbox._outgoing.id;
    END IF;
  EXCEPTION WHEN lock_not_available THEN
    RAISE WARNING USING
      MESSAGE = 'sequence outbox._message_id does not belong to its column yet',
      DETAIL = 'A transaction that has enqueued is still open. The rest of the update is not affected.',
      HINT = 'Run @SCRIPT@ again.';
  END;

  -- Only a superuser can delete samples from pg_statistic, so a table that has some goes on replacing them. If a vacuum
  -- has the table, the next run tries again.
  DECLARE
    queue name;
  BEGIN
    FOR queue IN
      VALUES ('_outgoing'), ('_scheduled')
      EXCEPT
      SELECT tablename FROM pg_catalog.pg_stats WHERE schemaname = 'outbox' AND attname = 'payload'
    LOOP
      EXECUTE pg_catalog.format('ALTER TABLE outbox.%I ALTER payload SET STATISTICS 0', queue);
    END LOOP;
  EXCEPTION WHEN lock_not_available THEN
    NULL;
  END;

  -- Writers are not in the way of this step, but a vacuum is, and then the next run tries again.
  DECLARE
    queue record;
  BEGIN
    FOR queue IN
      SELECT main.oid::regclass AS name, pg_catalog.string_agg('toast.' || option, ', ') AS options
      FROM pg_catalog.pg_class AS main
      JOIN pg_catalog.pg_class AS toast ON toast.oid = main.reltoastrelid
      CROSS JOIN pg_catalog.unnest(main.reloptions) AS option
      WHERE main.oid IN ('outbox._outgoing'::regclass, 'outbox._scheduled'::regclass, 'outbox._seen'::regclass)
        AND toast.reloptions IS NULL
        AND option ~ '^(vacuum_|autovacuum_(?!analyze))'  -- An operator may have added one that TOAST tables lack.
      GROUP BY main.oid
    LOOP
      BEGIN
        EXECUTE pg_catalog.format('ALTER TABLE %s SET (%s)', queue.name, queue.options);
      EXCEPTION WHEN lock_not_available THEN
        RAISE WARNING 'autovacuum may still lock writers out of table %', queue.name USING
          DETAIL = 'A vacuum has the table, so its options could not be set. The rest of the update is not affected.',
          HINT = 'Run @SCRIPT@ again.';
      END;
    END LOOP;
  END;
END IF;
