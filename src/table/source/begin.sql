-- The parts for tables begin here.

-- If they exist, they have the installed version, since the script for events refuses such a database.
installed_tables := CASE WHEN outbox._has_tables() THEN installed END;
