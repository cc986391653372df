-- outbox.sync_nodes() gives the workers of Citus the settings of the coordinator. PL/pgSQL looks a name up when it reaches it, so these
-- functions can be created without Citus.

CREATE FUNCTION outbox._on_workers(command text) RETURNS TABLE (node text, result text)
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  success boolean;
BEGIN
  FOR node, success, result IN SELECT w.nodename || ':' || w.nodeport, w.success, w.result FROM run_command_on_workers(command) w ORDER BY 1 LOOP
    IF NOT success OR starts_with(result, 'ERROR') THEN
      RAISE object_not_in_prerequisite_state USING
        MESSAGE = format('the call has failed on node %s', node), DETAIL = result,
        HINT = 'The other nodes keep what they have done. Remove the cause, and repeat the call.';
    END IF;
    RETURN NEXT;
  END LOOP;
END
$$;
COMMENT ON FUNCTION outbox._on_workers IS 'runs a statement on all workers of Citus, each in a transaction of its own; an error if one fails';

-- The option outbox.database names the node that a server belongs to. Citus copies it to a new node, where it must be removed.
CREATE FUNCTION outbox._node_settings() RETURNS TABLE (kind text, name text, value jsonb)
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp SET bytea_output = hex SET intervalstyle = postgres SET timezone = 'UTC' AS $$
  SELECT 'server', s.srvname::text, jsonb_build_object(
           'wrapper', w.fdwname, 'owner', pg_get_userbyid(s.srvowner),
           'options', array_remove(coalesce(s.srvoptions, '{}'), 'outbox.database=' || outbox._this_database()),
           'mappings', (SELECT jsonb_object_agg(m.usename, coalesce(m.umoptions, '{}')) FROM pg_user_mappings m WHERE m.srvid = s.oid))
  FROM pg_foreign_server s JOIN pg_foreign_data_wrapper w ON w.oid = s.srvfdw WHERE w.fdwname IN ('outbox_kafka', 'outbox_webhook')
  UNION ALL
  SELECT kind, pg_get_userbyid(role), 'true' FROM outbox._granted_roles()
  UNION ALL
  SELECT 'topic rule', t.pattern COLLATE "default", jsonb_strip_nulls(to_jsonb(t)) FROM outbox._topic t
  UNION ALL
  SELECT 'record format', f.pattern COLLATE "default", to_jsonb(f) FROM outbox._record_format f
  UNION ALL
  SELECT 'alert rule', r.code, to_jsonb(r) FROM outbox._alert_rule r
  UNION ALL
  SELECT 'schema', concat_ws(' ', t.topic, t.part, nullif(t.type, '')) COLLATE "default", jsonb_build_object('topic', t, 'schema', s)
  FROM outbox._topic_schema t JOIN outbox._schema s USING (id)
$$;
COMMENT ON FUNCTION outbox._node_settings() IS 'the settings that all nodes must share, with their secrets';

CREATE FUNCTION outbox._options_clause(dropped text[], added jsonb) RETURNS text
LANGUAGE sql IMMUTABLE SET search_path = pg_catalog, pg_temp AS $$
  SELECT 'OPTIONS (' || string_agg(o.change, ', ' ORDER BY o.step, o.n) || ')'
  FROM (SELECT 1, 0, format('DROP %I', split_part(d, '=', 1)) FROM unnest($1) d
        UNION ALL
        SELECT 2, n, format('%I %L', split_part(a, '=', 1), substr(a, strpos(a, '=') + 1))
        FROM jsonb_array_elements_text($2) WITH ORDINALITY e (a, n)) o (step, n, change)
$$;
COMMENT ON FUNCTION outbox._options_clause IS 'the clause that replaces options, which are given as name=value; NULL if there are none';

CREATE FUNCTION outbox._take_server(server text, wanted jsonb) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  role text;
  options jsonb;
  changes text := outbox._options_clause((SELECT s.srvoptions FROM pg_foreign_server s WHERE s.srvname = server), wanted -> 'options');
BEGIN
  FOR role IN SELECT m.usename FROM pg_user_mappings m WHERE m.srvname = server LOOP
    EXECUTE format('DROP USER MAPPING FOR %I SERVER %I', role, server);
  END LOOP;
  IF wanted IS NULL THEN
    EXECUTE format('DROP SERVER %I', server);
    RETURN;
  ELSIF NOT EXISTS (SELECT FROM pg_foreign_server s WHERE s.srvname = server) THEN
    EXECUTE format('CREATE SERVER %I FOREIGN DATA WRAPPER %I %s', server, wanted ->> 'wrapper', changes);
  ELSIF changes IS NOT NULL THEN
    EXECUTE format('ALTER SERVER %I %s', server, changes);
  END IF;
  EXECUTE format('ALTER SERVER %I OWNER TO %I', server, wanted ->> 'owner');
  FOR role, options IN SELECT * FROM jsonb_each(nullif(wanted -> 'mappings', 'null')) LOOP
    EXECUTE format('CREATE USER MAPPING FOR %I SERVER %I %s', role, server, outbox._options_clause(NULL, options));
  END LOOP;
END
$$;
COMMENT ON FUNCTION outbox._take_server IS 'makes a foreign server and its user mappings equal to a value of outbox._node_settings(); NULL drops it';

CREATE FUNCTION outbox._take_setting(kind text, name text, wanted jsonb) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  CASE kind
  WHEN 'server' THEN
    PERFORM outbox._take_server(name, wanted);
  WHEN 'topic rule' THEN
    DELETE FROM outbox._topic t WHERE t.pattern = name;
    INSERT INTO outbox._topic SELECT * FROM jsonb_populate_record(NULL::outbox._topic, wanted) WHERE wanted IS NOT NULL;
    -- The call checks the rule, and gives its server a lane.
    PERFORM outbox.set_topic(name) WHERE wanted IS NOT NULL;
  WHEN 'record format' THEN
    DELETE FROM outbox._record_format f WHERE f.pattern = name;
    INSERT INTO outbox._record_format
    SELECT * FROM jsonb_populate_record(NULL::outbox._record_format, wanted) WHERE wanted IS NOT NULL;
  WHEN 'alert rule' THEN
    DELETE FROM outbox._alert_rule r WHERE r.code = name;
    INSERT INTO outbox._alert_rule SELECT * FROM jsonb_populate_record(NULL::outbox._alert_rule, wanted) WHERE wanted IS NOT NULL;
  WHEN 'schema' THEN
    DELETE FROM outbox._topic_schema t WHERE concat_ws(' ', t.topic, t.part, nullif(t.type, '')) = name;
    DELETE FROM outbox._schema s WHERE s.id = (wanted #>> '{schema, id}')::integer;
    INSERT INTO outbox._schema SELECT * FROM jsonb_populate_record(NULL::outbox._schema, wanted -> 'schema') WHERE wanted IS NOT NULL;
    INSERT INTO outbox._topic_schema SELECT * FROM jsonb_populate_record(NULL::outbox._topic_schema, wanted -> 'topic') WHERE wanted IS NOT NULL;
  ELSE
    EXECUTE format('SELECT outbox.%I(%L)', CASE WHEN wanted IS NULL THEN 'revoke_' ELSE 'grant_' END || kind, quote_ident(name));
  END CASE;
END
$$;
COMMENT ON FUNCTION outbox._take_setting IS 'sets one row of outbox._node_settings(); NULL removes it';

-- An error is returned as text, since PostgreSQL would log a failed statement, and this one has secrets in it. Servers come first,
-- because rules name them.
CREATE FUNCTION outbox._take_settings(settings jsonb) RETURNS text
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp SET lock_timeout = '3s' SET intervalstyle = postgres
AS $$
DECLARE
  change record;
  done jsonb := '[]';
BEGIN
  PERFORM set_config('citus.enable_ddl_propagation', 'off', true);
  FOR change IN
    SELECT kind, name, w.value, CASE WHEN w.value IS NULL THEN 'removed' WHEN h.value IS NULL THEN 'added' ELSE 'changed' END AS action
    FROM jsonb_to_recordset(settings) w (kind text, name text, value jsonb) FULL JOIN outbox._node_settings() h USING (kind, name)
    WHERE w.value IS DISTINCT FROM h.value ORDER BY kind <> 'server', kind, name
  LOOP
    PERFORM outbox._take_setting(change.kind, change.name, change.value);
    done := done || (to_jsonb(change) - 'value');
  END LOOP;
  RETURN done;
EXCEPTION WHEN OTHERS THEN
  RETURN 'ERROR:  ' || SQLERRM;
END
$$;
COMMENT ON FUNCTION outbox._take_settings IS 'makes the settings of this node equal to those of the coordinator, and returns the changes as JSON';

CREATE FUNCTION outbox.sync_nodes() RETURNS TABLE (node text, kind text, name text, action text)
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  IF to_regclass('pg_catalog.pg_dist_node') IS NULL THEN
    RAISE object_not_in_prerequisite_state USING
      MESSAGE = 'this database has no nodes', DETAIL = 'The extension citus is not installed in it.', HINT = 'A single server needs no outbox.sync_nodes().';
  ELSIF NOT EXISTS (SELECT FROM pg_dist_node n JOIN pg_dist_local_group g USING (groupid) WHERE groupid = 0) THEN
    RAISE object_not_in_prerequisite_state USING
      MESSAGE = 'outbox.sync_nodes() must be called at the coordinator', DETAIL = 'This server is not the coordinator in pg_dist_node.',
      HINT = 'Connect to the coordinator. If this is it, call citus_set_coordinator_host() first.';
  ELSIF outbox._has_copied_servers() THEN
    RAISE object_not_in_prerequisite_state USING
      MESSAGE = 'this database is a copy', DETAIL = 'Its workers would publish to the Kafka of the original.', HINT = 'If they should, call outbox.adopt() first.';
  END IF;
  -- pg_monitor sees the beginning of each statement, so blanks push the secrets beyond track_activity_query_size.
  RETURN QUERY
    SELECT w.node, c.* FROM outbox._on_workers(format('SELECT outbox._take_settings(%s%L)',
                                                      repeat(' ', pg_size_bytes(current_setting('track_activity_query_size'))::integer),
                                                      (SELECT jsonb_agg(s) FROM outbox._node_settings() s))) w,
                            jsonb_to_recordset(w.result::jsonb) c (kind text, name text, action text);
  -- The head of commit.cpp explains this table. It is no member of the extension, since Citus would not manage one.
  IF NOT EXISTS (SELECT FROM pg_dist_partition p WHERE p.logicalrelid = to_regclass('outbox._two_phase')) THEN
    CREATE TABLE IF NOT EXISTS outbox._two_phase (nothing text);
    COMMENT ON TABLE outbox._two_phase IS 'stays empty; an INSERT without rows makes Citus commit in two phases';
    PERFORM citus_add_local_table_to_metadata('outbox._two_phase');
    RETURN QUERY SELECT n.nodename || ':' || n.nodeport, 'table', 'outbox._two_phase', 'added' FROM pg_dist_node n WHERE n.groupid = 0 AND n.noderole = 'primary';
  END IF;
END
$$;
COMMENT ON FUNCTION outbox.sync_nodes() IS 'gives every worker of Citus the rights, rules, schemas and servers of the coordinator, and returns what it has changed';
