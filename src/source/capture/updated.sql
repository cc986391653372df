-- The steps of an update that need the new functions and views.

IF installed = '{0,4}' THEN
  DROP FUNCTION outbox._problem(outbox._captures);
  PERFORM outbox._look_at(source) FROM outbox._captures;

  -- The trigger functions get the new settings of trigger.sql. Those of other owners wait for outbox.capture().
  DECLARE
    function regprocedure;
  BEGIN
    FOR function IN SELECT its.function FROM outbox._capture_triggers AS its
                    WHERE pg_has_role(its.runs_as, 'USAGE')
    LOOP
      EXECUTE format('ALTER FUNCTION %s SET enable_seqscan = off SET jit = off', function);
    END LOOP;
  END;
END IF;

IF installed = '{0,5}' THEN
  PERFORM outbox._convert_kept_keys();
END IF;
