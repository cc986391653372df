-- Roles that read all of the schema, as those of backups and reports do. access.sql calls these functions.

-- A view calls functions with its reader's rights. Those that are not volatile only read, and pg_read_all_data may read
-- whatever they do. Those for a relay still ask for its role.
CREATE OR REPLACE FUNCTION outbox._grant_functions_of_views() RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  EXECUTE (SELECT format('GRANT EXECUTE ON FUNCTION %s TO pg_read_all_data', string_agg(oid::regprocedure::text, ', '))
           FROM pg_proc
           WHERE pronamespace = 'outbox'::regnamespace AND provolatile <> 'v');
END
$$;

-- pg_dump fails if it cannot read one table or sequence. So whoever could read all tables before an update also gets
-- those that it has brought.
CREATE OR REPLACE FUNCTION outbox._keep_readers(earlier_relations oid[]) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  earlier_tables constant oid[] := ARRAY(SELECT oid FROM pg_class
                                         WHERE oid = ANY (earlier_relations) AND relkind IN ('r', 'p'));
  new_relations constant text := (SELECT string_agg(oid::regclass::text, ', ') FROM pg_class
                                  WHERE relnamespace = 'outbox'::regnamespace AND relkind IN ('r', 'p', 'S')
                                    AND oid <> ALL (earlier_relations));
  reader text;
BEGIN
  FOR reader IN
    SELECT CASE grantee WHEN 0 THEN 'PUBLIC' ELSE grantee::regrole::text END
    FROM pg_class, aclexplode(relacl)
    WHERE oid = ANY (earlier_tables) AND privilege_type = 'SELECT' AND grantee <> relowner AND new_relations IS NOT NULL
    GROUP BY grantee
    HAVING array_agg(oid) @> earlier_tables
  LOOP
    EXECUTE format('GRANT SELECT ON %s TO %s', new_relations, reader);
  END LOOP;
END
$$;

-- Default privileges give nothing in our schema, since the tables hold payloads. A role that they also let write is an
-- application's, such as Supabase's anon, and we must not advise to open the messages to that.
CREATE OR REPLACE FUNCTION outbox._warn_of_backups() RETURNS void
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  reader regrole;
BEGIN
  FOR reader IN
    SELECT grantee
    FROM pg_default_acl, aclexplode(defaclacl)
    WHERE defaclobjtype = 'r' AND grantee NOT IN (0, defaclrole)
    GROUP BY grantee
    HAVING bool_or(privilege_type = 'SELECT') AND NOT bool_or(privilege_type = 'INSERT')
       AND NOT has_table_privilege(grantee, 'outbox._outgoing'::regclass, 'SELECT')
    ORDER BY grantee
  LOOP
    RAISE WARNING USING
      MESSAGE = format('role %s cannot read the schema outbox, so its pg_dump of this database will fail', reader),
      DETAIL = 'Its default privileges do not apply there, because the tables hold the payloads of messages.',
      HINT = format('If it makes backups: GRANT USAGE ON SCHEMA outbox TO %1$s; '
                    'GRANT SELECT ON ALL TABLES IN SCHEMA outbox TO %1$s; '
                    'GRANT SELECT ON ALL SEQUENCES IN SCHEMA outbox TO %1$s', reader);
  END LOOP;
END
$$;
