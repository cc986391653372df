
-- ---- the rights

CREATE FUNCTION outbox._is_private(given text) RETURNS boolean
LANGUAGE sql IMMUTABLE AS $$ SELECT starts_with(given, 'EXECUTE ON ROUTINE outbox._') $$;

-- A role gets what its kind did not have before, so a right that somebody has revoked does not come back. A function
-- that replaces a retired one has that one's rights instead, and a further overload goes to the whole kind. A private
-- function may have been created anew, so all of those are granted.
CREATE FUNCTION outbox._new_rights(kind text) RETURNS text[]
LANGUAGE sql STABLE AS $$
  SELECT ARRAY(
    SELECT given
    FROM outbox._before_update AS before,
         unnest(CASE kind WHEN 'producer' THEN outbox._producer_rights()
                          WHEN 'subscriber' THEN outbox._subscriber_rights()
                          WHEN 'operator' THEN outbox._operator_rights() END) AS given,
         substring(given FROM ' ON ROUTINE outbox[.]([a-z0-9_]+)') AS function,
         CAST(substring(given FROM ' ON ROUTINE (.*)') AS regprocedure) AS signature
    WHERE CASE WHEN outbox._is_private(given) THEN true
               WHEN function IS NULL THEN NOT before.rights -> kind ? given
               WHEN before.rights ->> kind !~ format('outbox[.]%s[^a-z0-9_]', function) THEN true
               ELSE signature <> ALL (before.functions)
                    AND signature NOT IN (SELECT successor FROM outbox._heirs(before.retired)) END)
$$;

-- The rights of operators include those of pg_monitor, which outbox._set_first_rights() grants only on new objects.
CREATE FUNCTION outbox._grant_new_rights() RETURNS void
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
  statement text;
BEGIN
  FOR statement IN SELECT outbox._inherited_grants(retired) FROM outbox._before_update LOOP
    EXECUTE statement;
  END LOOP;
  PERFORM outbox._change_rights(outbox._new_rights(kind), role, true) FROM outbox._granted_roles();
  PERFORM outbox._change_rights(ARRAY(SELECT unnest(outbox._monitor_rights())
                                      INTERSECT SELECT unnest(outbox._new_rights('operator'))), 'pg_monitor', true);
END
$$;

-- This comes after the last CREATE, since default privileges may have opened each new function.
SELECT outbox._set_first_rights(relations, functions) FROM outbox._before_update;

-- A view of pg_monitor may call an older private function by now. In a new database, that right is an initial one. A
-- GRANT here would make the rights of all other roles initial ones too, which a dump leaves out. So it is only recorded
-- here, and granted below.
UPDATE pg_init_privs SET initprivs = initprivs || makeaclitem('pg_monitor'::regrole, proowner, 'EXECUTE', false)
FROM unnest(outbox._monitor_rights()) AS given
JOIN pg_proc ON pg_proc.oid = substring(given FROM ' ON ROUTINE (.*)')::regprocedure
WHERE outbox._is_private(given) AND (classoid, objoid) = (pg_proc.tableoid, pg_proc.oid)
  AND 'pg_monitor'::regrole NOT IN (SELECT grantee FROM aclexplode(initprivs));

SELECT outbox._run_outside_script('SELECT outbox._grant_new_rights()');

DROP FUNCTION outbox._end_processes, outbox._run_outside_script, outbox._update_view, outbox._retired_functions,
              outbox._drop_retired, outbox._heirs, outbox._inherited_grants, outbox._is_private, outbox._new_rights,
              outbox._grant_new_rights;
DROP TABLE outbox._before_update;
