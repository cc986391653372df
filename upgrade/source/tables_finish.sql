-- The steps since 1.0 for what only outbox-source.sql has, if they need the new functions and views.

IF installed_tables BETWEEN '{0,6}' AND '{1,0}' THEN
  DROP VIEW outbox._old_relay;
END IF;

IF installed_tables < '{1,1}' THEN
  DROP TABLE outbox._relay_version;
END IF;
