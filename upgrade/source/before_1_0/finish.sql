-- The steps to 1.0 that need the new functions and views.

-- The first prefix is the one that 0.6 has computed, so what was stored with it goes on to count.
IF installed < '{0,7}' THEN
  PERFORM outbox._store_binding(outbox._location());
END IF;

IF installed < '{0,9}' THEN
  CREATE TRIGGER require_row BEFORE UPDATE ON outbox.settings
  FOR EACH STATEMENT EXECUTE FUNCTION outbox._require_settings();
  CREATE TRIGGER delete_waiver INSTEAD OF DELETE ON outbox.waived_acks
  FOR EACH ROW EXECUTE FUNCTION outbox._delete_waiver();
END IF;

IF installed_tables < '{0,5}' THEN
  ALTER VIEW outbox._follow_event ALTER caller SET DEFAULT current_user;
  CREATE TRIGGER take INSTEAD OF INSERT ON outbox._follow_event
  FOR EACH ROW EXECUTE FUNCTION outbox._take_follow_event();
  CREATE TRIGGER follow AFTER UPDATE OR DELETE ON outbox._captured_schema
  FOR EACH ROW EXECUTE FUNCTION outbox._keep_followed_in_step();
END IF;

IF installed_tables < '{0,6}' THEN
  CREATE TRIGGER new_lists BEFORE UPDATE OF exclude, exclude_future ON outbox._captured_schema
  FOR EACH ROW EXECUTE FUNCTION outbox._before_new_lists();
  CREATE TRIGGER schema_call AFTER UPDATE OF unapplied ON outbox._captured_schema
  FOR EACH ROW EXECUTE FUNCTION outbox._after_schema_call();
  ALTER TABLE outbox._captured_schema ENABLE ALWAYS TRIGGER new_lists, ENABLE ALWAYS TRIGGER schema_call;
END IF;

IF installed_tables < '{0,7}' THEN
  PERFORM outbox._note_last_names();
  UPDATE outbox._stored_capture AS stored
  SET definition = definition || jsonb_build_object('function', proname)
  FROM outbox._capture_triggers AS trigger
  JOIN pg_proc ON oid = function
  WHERE trigger.source = stored.source;
  -- Only a restore takes positions away from a table, so 0.6 has trusted these by mistake.
  UPDATE outbox._stored_capture
  SET numbered_in = NULL, seen = seen - 'source'
  WHERE cardinality(numbering) > (SELECT relnatts FROM pg_class WHERE oid = source);
END IF;

IF installed_tables = '{0,4}' THEN
  DROP FUNCTION outbox._problem(outbox._captures);
  PERFORM outbox._look_at(source) FROM outbox._captures;

  -- The trigger functions get the new settings. Those of other owners wait for outbox.capture().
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

IF installed_tables = '{0,5}' THEN
  PERFORM outbox._convert_kept_keys();
  DROP VIEW outbox._originals_of_0_5, outbox._copies_of_0_5;
  DROP FUNCTION outbox._changes, outbox._change_of_rows, outbox._is_filled;
END IF;

IF installed_tables < '{0,6}' THEN
  INSERT INTO outbox._withheld_table
  SELECT schema, relname, relation, outbox._role_id_prefix(), cause, subjects, true
  FROM outbox._partial_captures
  JOIN outbox._table_names ON oid = relation;
END IF;

IF installed_tables < '{0,7}' THEN
  DROP TABLE outbox._captured_of_0_6;
END IF;
