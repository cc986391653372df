-- A subscription knows its role by an OID. A restore changes OIDs, and a fresh cluster may well give the old one to
-- another role. So what is stored by an OID is *bound* to the database that has stored it.
--
-- The system identifier cannot tell that database. A provider may hide it, and pg_upgrade changes it although it keeps
-- all OIDs. But a row keeps its xmin for as long as it is only copied with its file. So each row of outbox._binding has
-- its own xmin as a value. There are two, from two subtransactions, and since a restore loads them with one COPY, they
-- cannot both match by chance.

-- The OID of this table is a part of outbox._location(), so it exists even where nothing fills it.
IF installed IS NULL THEN
  CREATE TABLE outbox._origin (one_row boolean PRIMARY KEY DEFAULT true CHECK (one_row), origin text NOT NULL);
END IF;
COMMENT ON TABLE outbox._origin IS 'the id of this database in the records of captured tables, once a relay has come';

CREATE OR REPLACE FUNCTION outbox._is_bound() RETURNS boolean
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
BEGIN
  RETURN (SELECT bool_and(written_by = xmin::text) IS TRUE FROM outbox._binding);
END
$$;

-- It changes with a clone, with pg_upgrade, and with most restores. A provider may forbid the first part.
CREATE OR REPLACE FUNCTION outbox._location() RETURNS text
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  server bigint;
BEGIN
  IF has_function_privilege('public', 'pg_control_system()', 'EXECUTE') THEN
    server := (pg_control_system()).system_identifier;
  END IF;
  RETURN (SELECT concat_ws('/', server, oid, 'outbox._origin'::regclass::oid) FROM pg_database
          WHERE datname = current_database());
END
$$;

-- Other tables store this beside their OIDs. It changes with each restore and with nothing else, so an unbound database
-- answers what it will store if it is bound anew.
CREATE OR REPLACE FUNCTION outbox._role_id_prefix() RETURNS text
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
DECLARE
  stored constant text := (SELECT min(prefix) FROM outbox._binding);
BEGIN
  RETURN CASE WHEN outbox._is_bound() THEN stored ELSE outbox._location() || '/' || left(md5(concat(stored)), 8) END;
END
$$;

CREATE OR REPLACE FUNCTION outbox._store_binding(new_prefix text) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  DELETE FROM outbox._binding WHERE true;
  FOR subtransaction IN 1..2 LOOP
    BEGIN
      INSERT INTO outbox._binding VALUES (new_prefix, '');
      UPDATE outbox._binding SET written_by = xmin::text WHERE written_by = '';
    EXCEPTION WHEN OTHERS THEN
      RAISE;  -- The handler only makes the block a subtransaction.
    END;
  END LOOP;
END
$$;

IF installed IS NULL THEN
  CREATE TABLE outbox._binding (prefix text NOT NULL, written_by text NOT NULL);
  ALTER TABLE outbox._binding REPLICA IDENTITY FULL;
  COMMENT ON TABLE outbox._binding IS 'tells whether the stored OIDs are of this database; written_by: the row''s xmin';
  PERFORM outbox._store_binding(outbox._location());
END IF;
