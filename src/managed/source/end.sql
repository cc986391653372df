-- A migration tool may go on in this transaction.
IF changes_role THEN
  PERFORM pg_catalog.set_config('role', role_before, true);
END IF;
PERFORM pg_catalog.set_config('lock_timeout', lock_timeout_before, true);
PERFORM pg_catalog.set_config('check_function_bodies', checks_before, true);
PERFORM pg_catalog.set_config('search_path', search_path_before, true);
END
$outbox$;
