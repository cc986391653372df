-- The last steps for tables. The rights on all new objects have been set by now.

GRANT EXECUTE ON FUNCTION outbox._problem_of_followed TO pg_monitor;
IF installed_tables IS NULL THEN
  PERFORM outbox._change_table_rights('monitor', 'pg_monitor', true);
  -- A relay that has the source already does not take it again.
  PERFORM outbox._store_origin() FROM outbox._relay;
END IF;
