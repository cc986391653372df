-- The trigger function of a captured table. Each table gets its own, in its schema: static code is several times as fast as EXECUTE, and a
-- function of the table's owner lets casts and the condition run as that role, while writers need no right of ours.
--
-- AFTER triggers do not always fire in the order of the changes (src/table/capture/send/trigger.cpp). So the row is
-- read again if it may have been changed since, which its xmax shows, and so is a key that has lost its row.

-- The settings make the JSON, and the reading of the condition, independent of the session. With row_security off, a policy is an error and hides no row.
--
-- A session keeps the plan with which the trigger reads a row again. Made while the table was small, it would scan all
-- rows for each one. Where a scan is the only way, its cost would then bring in the JIT compiler.
CREATE OR REPLACE FUNCTION outbox._capture_settings() RETURNS TABLE (name text, value text)
LANGUAGE sql IMMUTABLE AS $$
  VALUES ('search_path', 'pg_catalog, pg_temp'), ('TimeZone', 'UTC'), ('DateStyle', 'ISO, MDY'), ('IntervalStyle', 'postgres'),
         ('extra_float_digits', '1'), ('bytea_output', 'hex'), ('lc_monetary', 'C'), ('row_security', 'off'),
         ('standard_conforming_strings', 'on'), ('quote_all_identifiers', 'off'),
         ('enable_seqscan', 'off'), ('jit', 'off')
$$;

-- The block with the exception handler writes nothing, so it takes no transaction id. If the owner is no producer any
-- more, nothing is sent, and that is a cause. An error of the condition or of a cast may quote a value that the writer
-- must not read, so it becomes a difference. The writer gets only the errors that a second try may not have.
--
-- PL/pgSQL keeps an expression's plan with the types that the row's fields had. It analyses the expression anew after
-- an ALTER TABLE only if the expression names the table, so each one does.
CREATE OR REPLACE FUNCTION outbox._trigger_body(source regclass, definition outbox._definition) RETURNS text
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan
AS $$
DECLARE
  sql record := outbox._expressions(source, to_jsonb(definition));
  stored text := replace((to_jsonb(definition) || jsonb_build_object('shape', sql.shape))::text, '$', E'\\u0024');
  is_partitioned boolean := (SELECT relkind = 'p' FROM pg_class WHERE oid = source);
BEGIN
  RETURN format($body$
-- outbox.capture() has generated this function, and replaces it.
#variable_conflict use_column
DECLARE
  before bytea[];
  after bytea[];
  present_before bytea[];
  present_after bytea[];
  fits boolean;
  is_changed_again boolean;
  new_shape text;
BEGIN
  BEGIN
    fits := TG_LEVEL = 'ROW' AND %1$s = outbox._named(%2$L) AND outbox._fits(outbox._named(%2$L), %3$s);
    IF fits THEN
      new_shape := outbox._new_shape(%2$L::regclass);
    END IF;
    IF fits AND TG_OP <> 'INSERT' THEN
      before := CASE WHEN %2$L::regclass IS NOT NULL THEN %4$s END;
    END IF;
    IF fits AND TG_OP <> 'DELETE' THEN
      after := CASE WHEN %2$L::regclass IS NOT NULL THEN %5$s END;
    END IF;
    IF before IS NOT NULL AND before[1] IS DISTINCT FROM after[1] THEN
      present_before := %6$s;
    END IF;
    IF after IS NOT NULL AND NEW.xmax <> '0' THEN
      present_after := %7$s;
    END IF;
  EXCEPTION WHEN transaction_rollback OR lock_not_available OR insufficient_resources THEN
    RAISE;
  WHEN OTHERS OR assert_failure THEN
    fits := false;
  END;
  IF fits THEN
    IF new_shape IS NOT NULL THEN
      PERFORM outbox._note_shape(%1$s, new_shape);
    END IF;
    fits := outbox._send_change(%1$s, %8$L, %9$L, %10$L, %11$L, false, before, after, present_before, present_after);
  ELSIF (CASE WHEN has_schema_privilege('outbox', 'USAGE')
              THEN has_table_privilege('outbox.messages'::text, 'INSERT')
                   AND has_function_privilege('outbox._send_change'::text::regproc, 'EXECUTE') END) THEN
    IF TG_OP IN ('INSERT', 'UPDATE') THEN
      is_changed_again := NEW.xmax <> '0';
    END IF;
    fits := outbox._capture_altered(TG_RELID, TG_NAME, TG_OP, %3$s, OLD, NEW, is_changed_again);
  END IF;
  RETURN NULL;
END
$body$,
    CASE WHEN is_partitioned THEN 'pg_partition_root(TG_RELID)' ELSE 'TG_RELID' END,  -- 1
    source,                                                                           -- 2
    '$definition$' || stored || '$definition$',                                       -- 3
    outbox._for_row(sql.old_state, 'OLD'),                                            -- 4
    outbox._for_row(sql.state, 'NEW'),                                                -- 5
    outbox._for_row(sql.present_state, 'OLD'),                                        -- 6
    outbox._for_row(sql.present_state, 'NEW'),                                        -- 7
    definition.topic,                                                                 -- 8
    definition.format,                                                                -- 9
    definition.key <> '{}',                                                           -- 10
    definition.columns IS NOT NULL OR definition.exclude <> '{}');                    -- 11
END
$$;

-- The function of a table that was renamed keeps its name, so a new table may need another one. The WHEN clause only makes the triggers
-- depend on the schema outbox: without it, DROP SCHEMA would leave triggers that fail every write.
CREATE OR REPLACE FUNCTION outbox._put_triggers(source regclass, definition outbox._definition, replaces boolean) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  captured record;
  function text;
  role text;
BEGIN
  SELECT c.relowner::regrole AS owner, c.relnamespace, c.relname, (SELECT min(t.function) FROM outbox._capture_triggers t WHERE t.source = $1) AS earlier
  INTO captured FROM pg_class c WHERE c.oid = source;
  FOR n IN 1..2147483647 LOOP
    function := format('%s._outbox_capture_%s()', captured.relnamespace::regnamespace, left(md5(captured.relname || n), 12));
    EXIT WHEN NOT EXISTS (SELECT FROM pg_proc p WHERE p.oid = to_regprocedure(function) AND (p.proowner <> captured.owner OR EXISTS (
      SELECT FROM pg_depend d JOIN pg_trigger t ON t.oid = d.objid
      WHERE (d.refclassid, d.refobjid) = ('pg_proc'::regclass, p.oid) AND t.tgparentid = 0 AND t.tgrelid <> source OFFSET 0)));
  END LOOP;
  EXECUTE format('CREATE OR REPLACE FUNCTION %1$s RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER %2$s AS %3$L; ALTER FUNCTION %1$s OWNER TO %4$s', function,
                 (SELECT string_agg(format(CASE s.name WHEN 'search_path' THEN 'SET %s = %s' ELSE 'SET %s = %L' END, s.name, s.value), ' ') FROM outbox._capture_settings() s),
                 outbox._trigger_body(source, definition), captured.owner);
  FOR role IN SELECT CASE a.grantee WHEN 0 THEN 'PUBLIC' ELSE a.grantee::regrole::text END
              FROM pg_proc p, aclexplode(coalesce(p.proacl, acldefault('f', p.proowner))) a WHERE p.oid = function::regprocedure AND a.grantee <> p.proowner
  LOOP
    EXECUTE format('REVOKE ALL ON FUNCTION %s FROM %s CASCADE', function, role);
  END LOOP;
  EXECUTE format('CREATE %1$s TRIGGER outbox_capture AFTER INSERT OR UPDATE OR DELETE ON %2$s FOR EACH ROW %3$s;
                  CREATE %1$s TRIGGER outbox_capture_truncate BEFORE TRUNCATE ON %2$s FOR EACH STATEMENT %3$s;
                  ALTER TABLE %2$s ENABLE ALWAYS TRIGGER outbox_capture, ENABLE ALWAYS TRIGGER outbox_capture_truncate',
                 CASE WHEN replaces THEN 'OR REPLACE' END, source, 'WHEN (NULL::outbox._capture_mark IS NULL) EXECUTE FUNCTION ' || function);
  PERFORM outbox._drop_function(captured.earlier) WHERE captured.earlier <> function::regprocedure;
END
$$;

-- The function of an earlier owner stays, and so does one that a trigger under another name still calls.
CREATE OR REPLACE FUNCTION outbox._drop_function(function regprocedure) RETURNS void
LANGUAGE plpgsql VOLATILE STRICT SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  EXECUTE format('DROP FUNCTION %s', function);
EXCEPTION WHEN insufficient_privilege OR dependent_objects_still_exist THEN
  NULL;
END
$$;

-- DROP TABLE leaves the trigger function, and a dump of that table needs it to be restored. So such functions go only
-- with the last capture of their schema.
CREATE OR REPLACE FUNCTION outbox._drop_unused_functions(schema regnamespace) RETURNS void
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp SET jit = off AS $$
  SELECT outbox._drop_function(oid)
  FROM pg_proc
  WHERE pronamespace = schema
    AND proname ~ '^_outbox_capture_[0-9a-f]{12}$'
    AND NOT EXISTS (SELECT FROM outbox._capture_triggers JOIN pg_class ON oid = source WHERE relnamespace = schema)
$$;
