-- Rights. Nobody but the owner can read or write a table: producers and the relay call functions.
--
-- The ACL of a function is not enough. After a restore with --no-acl everybody may call every function, and a GRANT on all functions of the
-- schema includes those of the relay. So each kind of role also has a right that neither of these gives: producers INSERT on
-- outbox.messages, and relays, subscribers and operators REFERENCES on a column, which is of no other use.

-- Inside a SECURITY DEFINER function only the role of the session is known. The caller of a producer's function may be another one, the
-- owner of a function of the application. So those functions ask here only while their ACL lets everybody in.
CREATE OR REPLACE FUNCTION outbox._require_role(kind text) RETURNS void
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  caller name := coalesce(nullif(current_setting('role'), 'none'), session_user);
BEGIN
  IF NOT (CASE kind WHEN 'producer' THEN has_table_privilege(caller, 'outbox.messages'::regclass, 'INSERT')
                    WHEN 'operator'
                      THEN has_column_privilege(caller, 'outbox._inbox_visit'::regclass, 'life', 'REFERENCES')
                    ELSE has_column_privilege(caller, 'outbox._relay'::regclass, 'one_row', 'REFERENCES') END) THEN
    RAISE insufficient_privilege USING
      MESSAGE = format('permission denied: role "%s" is not %s %s', caller,
                       CASE kind WHEN 'operator' THEN 'an' ELSE 'a' END, kind),
      DETAIL = 'The right to call the function is not enough. A restore without privileges gives it to everybody.',
      HINT = format('As the owner: SELECT outbox.grant_%s(%L)', kind, quote_ident(caller));
  END IF;
END
$$;

-- Where no right on the schema was ever granted, the source is new or was restored without privileges. Then all that the owner's default
-- privileges have given is revoked. A role with CREATE on the schema could add a variant of a private function, which would run as the owner.
CREATE OR REPLACE FUNCTION outbox._revoke_defaults(is_new boolean) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  granted record;
BEGIN
  REVOKE ALL ON ALL ROUTINES IN SCHEMA outbox FROM PUBLIC;
  IF NOT is_new AND (SELECT n.nspacl IS NOT NULL FROM pg_namespace n WHERE n.nspname = 'outbox') THEN
    RETURN;
  END IF;
  FOR granted IN
    SELECT DISTINCT o.what, CASE a.grantee WHEN 0 THEN 'PUBLIC' ELSE a.grantee::regrole::text END AS role
    FROM (SELECT CASE c.relkind WHEN 'S' THEN 'ALL SEQUENCES IN' ELSE 'ALL TABLES IN' END, c.relacl, c.relowner
          FROM pg_class c WHERE c.relnamespace = 'outbox'::regnamespace
          UNION ALL SELECT 'ALL ROUTINES IN', p.proacl, p.proowner FROM pg_proc p WHERE p.pronamespace = 'outbox'::regnamespace
          UNION ALL SELECT '', n.nspacl, n.nspowner FROM pg_namespace n WHERE n.nspname = 'outbox') o (what, acl, owner),
         aclexplode(o.acl) a
    WHERE a.grantee <> o.owner
  LOOP
    EXECUTE format('REVOKE ALL ON %s SCHEMA outbox FROM %s', granted.what, granted.role);
  END LOOP;
  GRANT USAGE ON SCHEMA outbox TO pg_monitor;
  GRANT SELECT ON outbox.backlog TO pg_monitor;
  PERFORM outbox._change_rights_for_tables('monitor', 'pg_monitor', true), outbox._grant_functions_of_views();
END
$$;

CREATE FUNCTION outbox._apply_rights(functions name[], rights text[], role regrole, give boolean) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  what text;
BEGIN
  FOR what IN
    SELECT 'EXECUTE ON ROUTINE ' || oid::regprocedure FROM pg_proc
    WHERE pronamespace = 'outbox'::regnamespace AND proname = ANY (functions)
    UNION ALL SELECT unnest(rights)
  LOOP
    EXECUTE format(CASE WHEN give THEN 'GRANT %s TO %s' ELSE 'REVOKE %s FROM %s' END, what, role);
  END LOOP;
END
$$;

CREATE VIEW outbox._granted_roles AS
SELECT 'producer' AS kind, granted.grantee::regrole AS role
FROM pg_proc, aclexplode(proacl) AS granted
WHERE pronamespace = 'outbox'::regnamespace AND proname = '_enqueue' AND granted.grantee <> 0
  AND has_table_privilege(granted.grantee, 'outbox.messages'::regclass, 'INSERT')
UNION ALL
SELECT mark.kind, granted.grantee::regrole
FROM (VALUES ('relay', 'outbox._relay', 'one_row'), ('subscriber', 'outbox._subscription', 'topic'),
             ('operator', 'outbox._inbox_visit', 'life')) AS mark (kind, relation, name)
JOIN pg_attribute ON attrelid = mark.relation::regclass AND attname = mark.name
CROSS JOIN aclexplode(attacl) AS granted
WHERE granted.privilege_type = 'REFERENCES' AND granted.grantee <> 0;

CREATE OR REPLACE FUNCTION outbox._change_rights(kind text, role regrole, give boolean) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  names name[] := CASE kind
    WHEN 'producer' THEN '{enqueue, _enqueue, cancel, reschedule, consume_once, _text, _refuse_as_replica,
                           _refuse_topic, reset_for_tests, ack, nack}'
    WHEN 'subscriber' THEN outbox._subscriber_functions()
    WHEN 'operator' THEN outbox._subscriber_functions()
      || '{adopt, cancel, reschedule, expect_ack, unexpect_ack, set_ack_topic, ack, nack, waive_ack, waive_acks,
           _try_decode}'
    ELSE '{_take, _open_window, _fetch, _settle, _tidy, _await_window, _count_waiting, _captured_tables,
           _poll, _hold_topics, _swap_rules, _guard_topics, _give_up, _swap_alerts,
           _admit, _look_at_standbys, _commit_on_standbys, _fetch_by_ids,
           _list_subscriptions, _list_with_filters, _tend_subscription, _store_batch, _inbox_figures, _tend_answers,
           _note_discarded}' END;
  rights text[] := CASE kind WHEN 'producer' THEN ARRAY['SELECT, INSERT ON outbox.messages']
    WHEN 'subscriber' THEN outbox._subscriber_views() || ARRAY['REFERENCES (topic) ON outbox._subscription']
    -- outbox.messages shows its rows to who may read outbox._outgoing.
    WHEN 'operator' THEN outbox._subscriber_views() || ARRAY[
      'REFERENCES (life) ON outbox._inbox_visit',
      'SELECT ON outbox.messages, outbox._outgoing, outbox.scheduled_messages, outbox._inbox_problems',
      'SELECT ON outbox.expected_acks, outbox.missing_acks', 'SELECT, DELETE ON outbox.waived_acks']
    ELSE ARRAY['REFERENCES (one_row) ON outbox._relay'] END;
  owner regrole := (SELECT c.relowner FROM pg_class c WHERE c.oid = 'outbox._outgoing'::regclass);
BEGIN
  IF NOT pg_has_role(owner, 'USAGE') THEN
    RAISE insufficient_privilege USING
      MESSAGE = 'permission denied to change the rights of outbox', DETAIL = format('Its tables belong to role %s.', owner),
      HINT = 'Call the function as that role.';
  ELSIF role IS NULL THEN
    RAISE null_value_not_allowed USING
      MESSAGE = 'role must not be null', DETAIL = 'Rights are granted to a role.', HINT = 'Pass the name of a role.';
  END IF;
  PERFORM outbox._revoke_defaults(false);
  IF role = owner THEN
    -- The owner has all rights, and enqueue would fail for everybody without them.
    RETURN;
  END IF;
  PERFORM outbox._change_rights_for_tables(kind, role, give);
  PERFORM outbox._apply_rights(names, rights, role, give);
  -- Kinds of roles share some rights.
  IF NOT give THEN
    PERFORM outbox._change_rights(other.kind, other.role, true)
    FROM outbox._granted_roles AS other WHERE other.role = $2;
  END IF;
  IF give OR NOT EXISTS (SELECT FROM pg_proc p, aclexplode(p.proacl) a WHERE p.pronamespace = 'outbox'::regnamespace AND a.grantee = role) THEN
    PERFORM outbox._apply_rights('{}', ARRAY['USAGE ON SCHEMA outbox', 'SELECT ON outbox.backlog'], role, give);
  END IF;
END
$$;

CREATE OR REPLACE FUNCTION outbox.grant_producer(role regrole) RETURNS void
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp AS $$ SELECT outbox._change_rights('producer', $1, true) $$;
COMMENT ON FUNCTION outbox.grant_producer(regrole) IS
  'lets a role enqueue, cancel, reschedule and consume messages, and with outbox-source.sql capture its tables';
CREATE OR REPLACE FUNCTION outbox.revoke_producer(role regrole) RETURNS void
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp AS $$ SELECT outbox._change_rights('producer', $1, false) $$;
COMMENT ON FUNCTION outbox.revoke_producer(regrole) IS 'takes back what outbox.grant_producer() granted';
CREATE OR REPLACE FUNCTION outbox.grant_relay(role regrole) RETURNS void
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp AS $$ SELECT outbox._change_rights('relay', $1, true) $$;
COMMENT ON FUNCTION outbox.grant_relay(regrole) IS 'lets the role as which a relay connects read and delete messages';
CREATE OR REPLACE FUNCTION outbox.revoke_relay(role regrole) RETURNS void
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp AS $$ SELECT outbox._change_rights('relay', $1, false) $$;
COMMENT ON FUNCTION outbox.revoke_relay(regrole) IS 'takes back what outbox.grant_relay() granted';

-- A function that is new in this run has rights from the owner's default privileges. These are revoked, and so are
-- those on all private functions. Then each kind of role gets its own again. _enqueue and _text stay, since they may
-- have been granted by hand together with enqueue or outbox.messages.
DECLARE
  granted record;
BEGIN
  PERFORM outbox._revoke_defaults(is_new => table_owner IS NULL);
  -- So may a table or view that an update has brought.
  FOR granted IN
    SELECT DISTINCT c.oid::regclass AS relation, CASE a.grantee WHEN 0 THEN 'PUBLIC' ELSE a.grantee::regrole::text END AS role
    FROM pg_catalog.pg_class c, pg_catalog.aclexplode(c.relacl) a
    WHERE c.relnamespace = 'outbox'::regnamespace AND a.grantee <> c.relowner AND c.oid <> ALL (relations_before) AND table_owner IS NOT NULL
  LOOP
    EXECUTE pg_catalog.format('REVOKE ALL ON %s FROM %s', granted.relation, granted.role);
  END LOOP;
  FOR granted IN
    SELECT p.oid::regprocedure AS function, a.grantee::regrole AS role FROM pg_catalog.pg_proc p, pg_catalog.aclexplode(p.proacl) a
    WHERE p.pronamespace = 'outbox'::regnamespace AND a.grantee <> p.proowner
      AND (p.proname ~ '^_' AND p.proname NOT IN ('_enqueue', '_text') OR p.oid <> ALL (routines_before))
  LOOP
    EXECUTE pg_catalog.format('REVOKE ALL ON ROUTINE %s FROM %s', granted.function, granted.role);
  END LOOP;
  PERFORM outbox._grant_functions_of_views(), outbox._keep_readers(relations_before);
  PERFORM outbox._warn_of_backups() WHERE table_owner IS NULL;
  PERFORM outbox._change_rights(kind, role, true) FROM outbox._granted_roles;
END;
