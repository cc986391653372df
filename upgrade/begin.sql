\echo Use "ALTER EXTENSION outbox UPDATE" to load this file. \quit

-- make has written this script from the folders upgrade/ and src/.
--
-- Applications go on while it runs. Whoever wants a lock that the script waits for queues behind it, so it waits only for a moment.
SET LOCAL search_path = pg_catalog, pg_temp;
SET LOCAL default_tablespace = '';
SET LOCAL lock_timeout = '300ms';

-- For end.sql: the objects that keep their rights, and what each kind of role was given. Subscribers came with 0.3. The
-- table is unlogged, so that no publication sends it to a subscriber.
CREATE UNLOGGED TABLE outbox._before_update AS
SELECT ARRAY(SELECT c.oid::regclass FROM pg_class c WHERE c.relnamespace = 'outbox'::regnamespace) AS relations,
       ARRAY(SELECT p.oid::regprocedure FROM pg_proc p WHERE p.pronamespace = 'outbox'::regnamespace) AS functions,
       jsonb_build_object('producer', outbox._producer_rights(), 'operator', outbox._operator_rights()) AS rights,
       NULL::jsonb AS retired;
DO $$
BEGIN
  IF to_regproc('outbox._subscriber_rights') IS NOT NULL THEN
    UPDATE outbox._before_update SET rights = rights || jsonb_build_object('subscriber', outbox._subscriber_rights())
    WHERE true;
  END IF;
END
$$;

@INCLUDE upgrade/retired.sql

@INCLUDE upgrade/retire.sql

DO $do$
BEGIN
  CREATE FUNCTION outbox._end_processes() RETURNS void LANGUAGE c VOLATILE AS 'MODULE_PATHNAME', 'outbox_end_processes';
EXCEPTION WHEN undefined_function THEN
  RAISE object_not_in_prerequisite_state USING
    MESSAGE = 'the server still runs an older library of outbox', DETAIL = 'That cannot work with the new SQL.',
    HINT = 'Restart the server. outbox then updates the extension by itself, unless outbox.auto_update is off.';
END
$do$;

-- Our processes would hold locks that the script needs, and would keep what they have read of the old SQL. They come
-- back when the transaction has ended. An update that a user's view blocks is tried again and again, so it fails first.
SELECT outbox._retired_functions();
SELECT outbox._end_processes();

UPDATE outbox._before_update SET retired = outbox._drop_retired() WHERE true;

-- CREATE OR REPLACE VIEW takes ACCESS EXCLUSIVE even if it changes nothing. So the definition is first made into a view of another
-- name, and PostgreSQL itself tells whether the two differ.
CREATE FUNCTION outbox._update_view(name text, definition text) RETURNS void
LANGUAGE plpgsql AS $$
DECLARE
  unchanged boolean;
BEGIN
  EXECUTE 'CREATE VIEW outbox._candidate ' || definition;
  SELECT pg_get_viewdef(present.oid) = pg_get_viewdef(candidate.oid) AND present.reloptions IS NOT DISTINCT FROM candidate.reloptions
  INTO unchanged FROM pg_class present, pg_class candidate
  WHERE present.oid = to_regclass(name) AND candidate.oid = to_regclass('outbox._candidate');
  DROP VIEW outbox._candidate;
  IF unchanged IS NOT TRUE THEN
    EXECUTE format('CREATE OR REPLACE VIEW %s %s', name, definition);
  END IF;
END
$$;


-- A GRANT or REVOKE in a script makes all rights on its object initial ones, which a dump leaves out. Inside this
-- function it does not.
CREATE FUNCTION outbox._run_outside_script(statement text) RETURNS void
LANGUAGE c VOLATILE STRICT AS 'MODULE_PATHNAME', 'outbox_run_outside_script';
