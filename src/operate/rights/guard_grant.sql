-- Private functions trust their caller: _call_handler runs a function as any role, and _latest_messages reads messages. Only their ACL
-- protects them, and "GRANT EXECUTE ON ALL FUNCTIONS IN SCHEMA" is a habit of many set-up scripts. So the outcome of each GRANT is checked.
--
-- Nobody grants this function by its name. A GRANT that includes it is one on all functions, and is refused. A private function that no
-- kind of role needs is revoked with a warning instead, since a dump may grant it, and must be restored.
CREATE FUNCTION outbox._guard_grant() RETURNS event_trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off SET enable_indexscan = on
AS $$
DECLARE
  opened regprocedure[];
BEGIN
  IF NOT EXISTS (SELECT FROM pg_event_trigger_ddl_commands() c WHERE c.object_type IN ('FUNCTION', 'PROCEDURE', 'ROUTINE')) THEN
    RETURN;
  END IF;
  -- pg_depend has an index by which the functions of a schema are found, and pg_proc has none.
  opened := ARRAY(
    SELECT p.oid FROM pg_depend d JOIN pg_proc p ON p.oid = d.objid
    WHERE (d.refclassid, d.refobjid, d.classid) = ('pg_namespace'::regclass, 'outbox'::regnamespace, 'pg_proc'::regclass)
      AND starts_with(p.proname, '_') AND EXISTS (SELECT FROM aclexplode(p.proacl) a WHERE a.grantee <> p.proowner)
      AND p.proname <> ALL (ARRAY(
        SELECT (regexp_matches(r, 'outbox[.](_[a-z0-9_]+)', 'g'))[1]
        FROM unnest(outbox._producer_rights() || outbox._subscriber_rights() || outbox._operator_rights()) r))
    ORDER BY p.proname);
  IF 'outbox._guard_grant()'::regprocedure = ANY (opened) THEN
    RAISE invalid_grant_operation USING
      MESSAGE = 'cannot grant all functions of schema "outbox"',
      DETAIL = 'Its private functions read and delete messages, and act as other roles.',
      HINT = 'Leave this schema out, and call outbox.grant_producer(), outbox.grant_subscriber() or outbox.grant_operator().';
  ELSIF opened <> '{}' THEN
    PERFORM outbox._revoke_function(f) FROM unnest(opened) f;
    RAISE WARNING USING
      MESSAGE = 'private functions of outbox are for its owner only',
      DETAIL = format('All other roles have lost their right to call %s.', array_to_string(opened, ', ')),
      HINT = 'outbox.grant_producer(), outbox.grant_subscriber() and outbox.grant_operator() grant all that a role needs.';
  END IF;
END
$$;
COMMENT ON FUNCTION outbox._guard_grant() IS 'refuses a GRANT on all functions of the schema, and revokes private functions that no kind of role needs';

CREATE EVENT TRIGGER outbox_guard_grant ON ddl_command_end WHEN TAG IN ('GRANT') EXECUTE FUNCTION outbox._guard_grant();
ALTER EVENT TRIGGER outbox_guard_grant ENABLE ALWAYS;
COMMENT ON EVENT TRIGGER outbox_guard_grant IS 'keeps a GRANT from opening the private functions of outbox';
