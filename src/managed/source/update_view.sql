-- script.awk turns each CREATE VIEW that begins a line into a call of this function.
--
-- CREATE OR REPLACE VIEW takes ACCESS EXCLUSIVE even if it changes nothing, and a session's first write to a captured
-- table reads several views. Beside such writers, no attempt of the script would get all those locks. So the definition
-- is first made into a view of another name, and PostgreSQL itself tells whether the two differ.
CREATE OR REPLACE FUNCTION outbox._update_view(name text, definition text) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  is_unchanged boolean;
BEGIN
  IF to_regclass(name) IS NOT NULL THEN
    EXECUTE 'CREATE VIEW outbox._candidate ' || definition;
    SELECT pg_get_viewdef(present.oid) = pg_get_viewdef(candidate.oid)
           AND present.reloptions IS NOT DISTINCT FROM candidate.reloptions
    INTO is_unchanged
    FROM pg_class AS present, pg_class AS candidate
    WHERE present.oid = to_regclass(name) AND candidate.oid = to_regclass('outbox._candidate');
    DROP VIEW outbox._candidate;
  END IF;
  IF is_unchanged IS NOT TRUE THEN
    EXECUTE format('CREATE OR REPLACE VIEW %s %s', name, definition);
  END IF;
END
$$;
