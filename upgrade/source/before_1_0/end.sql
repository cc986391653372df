-- The steps to 1.0 that come after the rights on all new objects have been set.

IF installed_tables < '{0,6}' THEN
  PERFORM outbox._change_table_rights('monitor', 'pg_monitor', true);
END IF;

-- A relay that has the source already does not take it again.
IF installed_tables < '{0,5}' THEN
  PERFORM outbox._store_origin() FROM outbox._relay;
END IF;
