-- How a relay gets to compare and repair a table whose rows its role cannot read (src/compare/source/).
--
-- The table's owner consents with an *agent*: a function in the table's schema that runs as that owner, and only calls
-- outbox._serve_relay(). The relay chooses a request and keys. The definition of the capture decides what is run and
-- what is returned.

CREATE OR REPLACE VIEW outbox._agents AS
SELECT oid AS source,
       relnamespace AS schema,
       pg_get_userbyid(relowner) AS owner,
       ('_outbox_agent_' || left(md5(pg_get_userbyid(relowner)), 12))::name AS name
FROM pg_class;
COMMENT ON VIEW outbox._agents IS 'the agent that each table would have; those of one owner in a schema share one';

-- Everybody may execute an agent, since outbox._serve_relay() checks the role of the session. The last
-- argument makes DROP SCHEMA outbox drop the agent, which would else call whatever gets that name next.
CREATE OR REPLACE FUNCTION outbox._put_agent(agent outbox._agents) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  EXECUTE format(
    'CREATE OR REPLACE FUNCTION %1$s RETURNS TABLE (key bytea, value bytea, more bytea)
     LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS %2$L;
     ALTER FUNCTION %1$s OWNER TO %3$I;
     GRANT EXECUTE ON FUNCTION %1$s TO PUBLIC',
    format('%s.%I(oid, text, jsonb, outbox._capture_mark)', agent.schema::regnamespace, agent.name),
    'BEGIN RETURN QUERY SELECT * FROM outbox._serve_relay($1, $2, $3); END', agent.owner);
END
$$;

CREATE OR REPLACE FUNCTION outbox._drop_unused_agent(its_table oid) RETURNS void
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp AS $$
  SELECT outbox._drop_function(pg_proc.oid)
  FROM outbox._agents AS agent
  JOIN pg_proc ON (pronamespace, proname) = (agent.schema, agent.name)
  WHERE source = its_table
    AND NOT EXISTS (SELECT FROM outbox._own_captured JOIN outbox._agents AS used USING (source)
                    WHERE (used.schema, repair_allowed_by) = (agent.schema, agent.owner))
$$;

CREATE OR REPLACE FUNCTION outbox.allow_repair(source regclass, allowed boolean DEFAULT true) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
#variable_conflict use_variable
DECLARE
  agent outbox._agents := (SELECT its FROM outbox._agents AS its WHERE its.source = source);
BEGIN
  IF allowed IS NULL THEN
    RAISE null_value_not_allowed USING
      MESSAGE = 'allowed must not be null', DETAIL = 'It gives or withdraws the consent.', HINT = 'Pass true or false.';
  END IF;
  PERFORM outbox._open_table(source, 'ACCESS SHARE'), outbox._require_capture(source, allowed), outbox._look_at(source);
  UPDATE outbox._own_captured AS its SET repair_allowed_by = CASE WHEN allowed THEN agent.owner END
  WHERE its.source = source;
  PERFORM outbox._put_agent(agent) WHERE allowed;
  PERFORM outbox._drop_unused_agent(source);
END
$$;
COMMENT ON FUNCTION outbox.allow_repair IS
  'lets the relay compare a captured table with its topic, and repair that; it gets only what the capture publishes';

-- Relays call this function and the next from 0.5 on, so their arguments and results never change. A name without a
-- schema is enough if only one captured table has it.
CREATE OR REPLACE FUNCTION outbox._table_to_compare(table_name text, OUT relation text, OUT agent text)
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
DECLARE
  parts constant text[] := parse_ident(table_name);
  its record;
BEGIN
  PERFORM outbox._require_role('relay');
  SELECT named.oid, named.name, expected.schema::regnamespace, function.proname, count(*) OVER () AS matches INTO its
  FROM outbox._table_names AS named
  JOIN outbox._capture_triggers AS capture ON capture.source = named.oid
  JOIN outbox._agents AS expected USING (source)
  LEFT JOIN pg_proc AS function
    ON (pronamespace, proname, pg_get_userbyid(proowner)) = (expected.schema, expected.name, expected.owner)
   AND prosecdef AND oidvectortypes(proargtypes) = 'oid, text, jsonb, outbox._capture_mark'
   AND EXISTS (SELECT FROM outbox._captured WHERE source = named.oid AND repair_allowed_by = expected.owner)
  WHERE parts IN (ARRAY[named.relname::text], ARRAY[named.schema::text, named.relname::text]);
  IF its.matches IS DISTINCT FROM 1 THEN
    RAISE undefined_object USING
      MESSAGE = format('%s captured table has the name %s', CASE WHEN FOUND THEN 'more than one' ELSE 'no' END,
                       table_name),
      DETAIL = 'The name is read as in SQL.',
      HINT = 'Pass it as outbox.source_captures shows it.';
  ELSIF its.proname IS NULL THEN
    RAISE insufficient_privilege USING
      MESSAGE = format('the owner of table %s has not allowed its repair', its.name),
      DETAIL = 'The role of the relay cannot read the table.',
      HINT = format('Run at the source, as its owner: SELECT outbox.allow_repair(%L);', its.name);
  ELSIF NOT has_schema_privilege(session_user, its.schema, 'USAGE') THEN
    RAISE insufficient_privilege USING
      MESSAGE = format('permission denied for schema %s', its.schema),
      DETAIL = 'The function by which the owner has allowed the repair is in that schema.',
      HINT = format('Run at the source: GRANT USAGE ON SCHEMA %s TO %I;', its.schema, session_user);
  END IF;
  SELECT its.oid, format('%s.%I', its.schema, its.proname) INTO relation, agent;
END
$$;

-- Returns the id of the last message of a topic that is not published yet, up to an id. A published message stays here
-- as long as an earlier one of its key is dead.
CREATE OR REPLACE FUNCTION outbox._last_unpublished(its_topic text, up_to bigint) RETURNS text
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
BEGIN
  PERFORM outbox._require_role('relay');
  RETURN (SELECT max(last_id)
          FROM (SELECT max(id) AS last_id FROM outbox._outgoing
                WHERE topic = its_topic AND id <= up_to
                GROUP BY key HAVING count(dead_reason) = 0) AS waiting);
END
$$;
