-- @SCRIPT@ @VERSION@: outbox.enqueue() for a database that cannot load the extension. A relay publishes the messages.
-- outbox-events.sql sends and consumes messages. outbox-source.sql also publishes tables, and can be run over it later.
--
-- Run it as the owner of the database, on PostgreSQL 14 or newer, and again for an update. It is plain SQL, so a migration tool can run
-- it. It changes no setting of the session.
--
-- The whole script is one statement. So applications and the relay see either the old version or the new one, and a refusal below also
-- stops a psql that goes on after errors.
DO $outbox$
DECLARE
  role_before text := pg_catalog.current_setting('role');
  lock_timeout_before text := pg_catalog.current_setting('lock_timeout');
  search_path_before text := pg_catalog.current_setting('search_path');
  checks_before text := pg_catalog.current_setting('check_function_bodies');
  last_attempt_at timestamptz;
  -- A tool that takes these for placeholders has also changed the functions below, and PostgreSQL might accept those.
  -- The colon follows a letter, since SQLAlchemy would otherwise ask for a value. script.awk refuses the other colons.
  placeholders constant text := '? a:word %s $1';
BEGIN
-- Whoever wants a lock that the script waits for queues behind it, so it waits only for a moment.
SET LOCAL lock_timeout = '300ms';
-- A view is bound to the functions and operators that the search_path leads to when it is created.
SET LOCAL search_path = pg_catalog, pg_temp;
-- As in the script of an extension, a function may name one that comes later.
SET LOCAL check_function_bodies = off;

IF convert_to(placeholders, 'UTF8') <> decode('3f20613a776f7264202573202431', 'hex') THEN
  RAISE syntax_error USING
    MESSAGE = '@SCRIPT@ was changed on its way to the server',
    DETAIL = format('A tool has replaced what it took for placeholders. The script''s sample of them now reads "%s".',
                    placeholders),
    HINT = 'Have the tool send the file as it is, without parameters, or escape its question marks.';
END IF;

-- An attempt that begins in the first half of a statement_timeout has at least as much time as any earlier one took.
last_attempt_at := least(
  clock_timestamp() + interval '10 s',
  statement_timestamp() + nullif(current_setting('statement_timeout')::interval, '0') / 2);

-- Each turn is one attempt, which end.sql rolls back if it does not get a lock.
LOOP
DECLARE
  schema_owner name := (SELECT pg_get_userbyid(nspowner) FROM pg_namespace WHERE nspname = 'outbox');
  outgoing oid := (SELECT oid FROM pg_class WHERE relnamespace = to_regnamespace('outbox') AND relname = '_outgoing');
  table_owner name := (SELECT pg_get_userbyid(relowner) FROM pg_class WHERE oid = outgoing);
  changes_role boolean := table_owner <> current_user;
  relations_before oid[] := '{}';
  routines_before oid[] := '{}';
  retired_rights jsonb;
  has_whole_script boolean;
  installed integer[];  -- the version that this database has, as {0,3}; NULL: none
  installed_tables integer[];  -- the same for the parts that publish tables, which set it themselves
BEGIN
  IF pg_catalog.current_setting('server_version_num')::integer < 140000 THEN
    RAISE feature_not_supported USING
      MESSAGE = '@SCRIPT@ needs PostgreSQL 14 or newer', DETAIL = 'This is ' || pg_catalog.version() || '.',
      HINT = 'Upgrade the server.';
  ELSIF EXISTS (SELECT FROM pg_catalog.pg_extension e WHERE e.extname = 'outbox') THEN
    RAISE duplicate_object USING
      MESSAGE = 'this database has the extension outbox', DETAIL = '@SCRIPT@ takes the place of the extension.',
      HINT = 'Run it in the database of the application, not in that of the relay.';
  ELSIF table_owner IS NOT NULL THEN
    IF changes_role AND NOT pg_has_role(session_user, table_owner, 'MEMBER') THEN
      RAISE insufficient_privilege USING
        MESSAGE = 'permission denied to update outbox', DETAIL = format('Its tables belong to role %I.', table_owner),
        HINT = 'Run @SCRIPT@ as that role, or give its objects to another one with REASSIGN OWNED.';
    ELSIF NOT EXISTS (SELECT FROM pg_index WHERE indisprimary AND indrelid = outgoing) THEN
      RAISE data_corrupted USING
        MESSAGE = 'table outbox._outgoing has lost its primary key',
        DETAIL = 'A restore over an existing schema has probably failed in part, and may have mixed their messages.',
        HINT = 'Restore into an empty database.';
    ELSIF changes_role THEN
      -- New objects must belong to the owner of the others, whose functions use them.
      PERFORM pg_catalog.set_config('role', table_owner, true);
    END IF;
    -- Two runs that replace a function at once fail with "tuple concurrently updated". Nobody else needs this lock.
    LOCK TABLE outbox.settings IN SHARE UPDATE EXCLUSIVE MODE;
    relations_before := ARRAY(SELECT oid FROM pg_class WHERE relnamespace = 'outbox'::regnamespace);
    routines_before := ARRAY(SELECT oid FROM pg_proc WHERE pronamespace = 'outbox'::regnamespace);
    -- The version is a part of the view, so every kind of dump has it. The view of 0.3 lacks the column.
    installed := pg_catalog.string_to_array(coalesce((SELECT pg_catalog.to_jsonb(b) ->> 'version' FROM outbox.backlog b), '0.3'), '.');
    has_whole_script := installed < '{1,0}';
    IF NOT has_whole_script THEN
      has_whole_script := outbox._has_tables();
    END IF;
  ELSIF EXISTS (SELECT FROM pg_catalog.pg_depend d JOIN pg_catalog.pg_namespace n ON n.oid = d.refobjid
                WHERE d.refclassid = 'pg_catalog.pg_namespace'::regclass AND n.nspname = 'outbox'
                  AND d.classid <> 'pg_catalog.pg_default_acl'::regclass) THEN
    RAISE duplicate_schema USING
      MESSAGE = 'schema "outbox" already exists', DETAIL = 'It is not empty, and @SCRIPT@ does not share it.',
      HINT = 'Rename or drop the existing schema, then run @SCRIPT@ again.';
  ELSIF schema_owner <> current_user THEN
    RAISE duplicate_schema USING
      MESSAGE = pg_catalog.format('schema "outbox" belongs to role "%s"', schema_owner),
      DETAIL = 'That role could put functions into it that would run with your rights.',
      HINT = 'Run @SCRIPT@ as that role, or drop the schema.';
  ELSIF schema_owner IS NULL THEN
    CREATE SCHEMA outbox;
  END IF;

  IF installed > pg_catalog.string_to_array('@VERSION@', '.')::integer[] THEN
    RAISE object_not_in_prerequisite_state USING
      MESSAGE = format('this database has version %s of the script', array_to_string(installed, '.')),
      DETAIL = 'This script has the older version @VERSION@, and its functions may not fit the tables.',
      HINT = 'Keep the newer version, and take either script from that.';
  ELSIF has_whole_script AND '@SCRIPT@' = 'outbox-events.sql' THEN
    -- The functions for tables would stay as they are, and no longer fit the others.
    RAISE object_not_in_prerequisite_state USING
      MESSAGE = 'this database has outbox-source.sql',
      DETAIL = 'That script has all of outbox-events.sql, and also publishes tables. A database keeps using it.',
      HINT = 'Run outbox-source.sql of version @VERSION@ in place of this script.';
  END IF;
