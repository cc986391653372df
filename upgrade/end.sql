-- Producers and operators get their new rights after the script, since what a script grants is no part of a dump (update.cpp).
SELECT outbox._set_first_rights(b.relations, b.functions) FROM outbox._before_update b;

DROP FUNCTION outbox._update_view(text, text);
DROP TABLE outbox._before_update;

-- These ask for the right on their released signatures (table/capture/define/schema.sql).
GRANT EXECUTE ON FUNCTION
  outbox.capture_schema(text, text[], text, text, boolean, boolean, text[], text),
  outbox.capture_schema(name, text[], text, text, boolean, boolean, text[], text, boolean, text[]),
  outbox.mirror_schema(text, text[], text, boolean, text),
  outbox.mirror_schema(name, text[], text, boolean, text, text, text[])
TO PUBLIC;
-- outbox.topics calls this, and the operators in an older dump have no right to it. A second GRANT would turn the
-- rights of operators into initial ones, which a dump leaves out.
DO $$
BEGIN
  IF NOT has_function_privilege('public', 'outbox._newest_held_pause()', 'EXECUTE') THEN
    GRANT EXECUTE ON FUNCTION outbox._newest_held_pause() TO PUBLIC;
  END IF;
END
$$;
