-- Drops the functions of retired.sql before the present ones are created, and passes their rights on. An update of the
-- extension or of a script calls outbox._drop_retired() first and outbox._inherited_grants() last, and drops all of these.

-- An error if an object of the user's depends on one of them.
CREATE FUNCTION outbox._retired_functions() RETURNS regprocedure[]
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  retired constant regprocedure[] := ARRAY(
    SELECT oid FROM (SELECT * FROM pg_proc WHERE pronamespace = 'outbox'::regnamespace OFFSET 0) AS ours
    WHERE NOT starts_with(proname, '_') AND outbox._is_retired(proname, proargtypes));
  users constant text := (
    SELECT string_agg(DISTINCT coalesce('view ' || rule.ev_class::regclass, pg_describe_object(classid, objid, 0)), ', ')
    FROM pg_depend
    LEFT JOIN pg_rewrite AS rule ON (classid, objid) = (rule.tableoid, rule.oid) AND rule.rulename = '_RETURN'
    WHERE refclassid = 'pg_proc'::regclass AND refobjid = ANY (retired::oid[]));
BEGIN
  IF users IS NOT NULL THEN
    RAISE dependent_objects_still_exist USING
      MESSAGE = format('cannot update outbox while it is used by %s', users),
      DETAIL = 'PostgreSQL has bound that to a function of outbox which gets other arguments. Nothing was changed.',
      HINT = 'Drop it, update outbox, and create it again with the same text.';
  END IF;
  RETURN retired;
END
$$;

-- Returns an array with an object for each right, or for a function that has none. An initial privilege is left out: a
-- script has granted it, and the present script decides that anew.
CREATE FUNCTION outbox._drop_retired(OUT rights jsonb)
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  retired constant regprocedure[] := outbox._retired_functions();
BEGIN
  SELECT coalesce(jsonb_agg(jsonb_build_object('function', proname, 'arguments', pronargs, 'grantee', granted.grantee,
                                               'is_grantable', granted.is_grantable)), '[]')
  INTO rights
  FROM pg_proc
  LEFT JOIN aclexplode(proacl) AS granted
    ON granted.grantee <> proowner
   AND granted.grantee NOT IN (SELECT (aclexplode(initprivs)).grantee FROM pg_init_privs
                               WHERE (classoid, objoid) = ('pg_proc'::regclass, pg_proc.oid))
  WHERE oid = ANY (retired::oid[]);
  IF retired <> '{}' THEN
    EXECUTE 'DROP ROUTINE ' || array_to_string(retired, ', ');
  END IF;
END
$$;

-- A successor has at least the arguments of its predecessor, so replay for one message does not replace that for a topic.
CREATE FUNCTION outbox._heirs(rights jsonb) RETURNS TABLE (successor regprocedure, grantee oid, is_grantable boolean)
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp
AS $$
  SELECT DISTINCT oid::regprocedure, grantee, is_grantable
  FROM jsonb_to_recordset(rights) AS earlier (function name, arguments integer, grantee oid, is_grantable boolean)
  JOIN pg_proc ON pronamespace = 'outbox'::regnamespace AND proname = earlier.function AND pronargs >= earlier.arguments
$$;

CREATE FUNCTION outbox._inherited_grants(rights jsonb) RETURNS SETOF text
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp
AS $$
  SELECT format('GRANT EXECUTE ON ROUTINE %s TO %s %s', string_agg(successor::text, ', '),
                CASE grantee WHEN 0 THEN 'PUBLIC' ELSE grantee::regrole::text END,
                CASE WHEN is_grantable THEN 'WITH GRANT OPTION' END)
  FROM outbox._heirs(rights)
  WHERE grantee IS NOT NULL
  GROUP BY grantee, is_grantable
$$;
