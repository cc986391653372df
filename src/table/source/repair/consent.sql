-- How a relay gets to compare and repair a table whose rows its role cannot read (src/table/compare/source/).
--
-- The table's owner consents with an *agent*: a function in the table's schema that runs as that owner, and only calls
-- outbox._serve_relay(). The relay chooses a request and keys. The definition of the capture decides what is run and
-- what is returned.

CREATE OR REPLACE FUNCTION outbox._agent_name(owner name) RETURNS name
LANGUAGE sql IMMUTABLE RETURN '_outbox_agent_' || left(md5(owner), 12);

CREATE OR REPLACE VIEW outbox._agents AS
SELECT pronamespace AS schema, pg_get_userbyid(proowner) AS owner, oid AS function
FROM pg_proc
WHERE proname LIKE E'\\_outbox\\_agent\\_%' AND proname = outbox._agent_name(pg_get_userbyid(proowner))
  AND prosecdef AND oidvectortypes(proargtypes) = 'oid, text, jsonb, outbox._capture_mark';
COMMENT ON VIEW outbox._agents IS 'the agents that exist; the tables of one owner in a schema share one';

-- In a followed schema, an owner has agreed to the repair of each table that it has captured.
CREATE OR REPLACE VIEW outbox._consents AS
SELECT its.oid AS source, relnamespace AS schema, pg_get_userbyid(relowner) AS owner
FROM outbox._captured
JOIN pg_class AS its ON its.oid = source
WHERE repair_allowed_by = pg_get_userbyid(relowner)
   OR relnamespace IN (SELECT to_regnamespace(quote_ident(schema)) FROM outbox._followed_schema)
      AND EXISTS (SELECT FROM outbox._capture_triggers WHERE source = its.oid AND runs_as = relowner OFFSET 0)
UNION ALL
SELECT NULL, to_regnamespace(quote_ident(schema)), role::name FROM outbox._followed_schema;
COMMENT ON VIEW outbox._consents IS 'who has agreed to the repair of a table, or, without one, follows a schema';

-- Creates the caller's agents that a schema needs now, and drops the others. Everybody may execute an agent, since
-- outbox._serve_relay() checks the role of the session. The last argument makes DROP SCHEMA outbox drop the agent,
-- which would else call whatever gets that name next.
CREATE OR REPLACE FUNCTION outbox._put_agents(its_schema regnamespace) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
DECLARE
  needed constant name[] := ARRAY(SELECT DISTINCT owner FROM outbox._consents WHERE schema = its_schema);
  lacking name;
BEGIN
  PERFORM outbox._drop_function(function) FROM outbox._agents WHERE schema = its_schema AND owner <> ALL (needed);
  FOR lacking IN SELECT rolname FROM pg_roles WHERE rolname = ANY (needed) AND pg_has_role(oid, 'USAGE')
                 EXCEPT SELECT owner FROM outbox._agents WHERE schema = its_schema
  LOOP
    EXECUTE format(
      'CREATE OR REPLACE FUNCTION %1$s RETURNS TABLE (key bytea, value bytea, more bytea)
       LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS %2$L;
       ALTER FUNCTION %1$s OWNER TO %3$I;
       GRANT EXECUTE ON FUNCTION %1$s TO PUBLIC',
      format('%s.%I(oid, text, jsonb, outbox._capture_mark)', its_schema, outbox._agent_name(lacking)),
      'BEGIN RETURN QUERY SELECT * FROM outbox._serve_relay($1, $2, $3); END', lacking);
  END LOOP;
END
$$;

-- Returns NULL if the role has no agent there.
CREATE OR REPLACE FUNCTION outbox._agent_to_call(its_schema regnamespace, role name) RETURNS text
LANGUAGE plpgsql STABLE STRICT SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  IF NOT has_schema_privilege(session_user, its_schema, 'USAGE') THEN
    RAISE insufficient_privilege USING
      MESSAGE = format('permission denied for schema %s', its_schema),
      DETAIL = 'The function by which the owner lets the relay work on its tables is in that schema.',
      HINT = format('Run at the source: GRANT USAGE ON SCHEMA %s TO %I;', its_schema, session_user);
  END IF;
  RETURN (SELECT format('%s.%I', its_schema, outbox._agent_name(role)) FROM outbox._agents
          WHERE (schema, owner) = (its_schema, role));
END
$$;

CREATE OR REPLACE FUNCTION outbox.allow_repair(source regclass, allowed boolean DEFAULT true) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
#variable_conflict use_variable
DECLARE
  relation constant pg_class := (SELECT its FROM pg_class AS its WHERE oid = source);
BEGIN
  IF allowed IS NULL THEN
    RAISE null_value_not_allowed USING
      MESSAGE = 'allowed must not be null', DETAIL = 'It gives or withdraws the consent.', HINT = 'Pass true or false.';
  END IF;
  PERFORM outbox._open_table(source, 'ACCESS SHARE'), outbox._require_capture(source, allowed), outbox._look_at(source);
  UPDATE outbox._own_captured AS its
  SET repair_allowed_by = CASE WHEN allowed THEN pg_get_userbyid(relation.relowner) END
  WHERE its.source = source;
  IF NOT allowed AND EXISTS (SELECT FROM outbox._consents AS its WHERE its.source = source) THEN
    RAISE object_not_in_prerequisite_state USING
      MESSAGE = format('the schema of table %s is followed', source),
      DETAIL = 'That allows the repair of all its captured tables.',
      HINT = 'Pass follow => false to outbox.capture_schema() first.';
  END IF;
  PERFORM outbox._put_agents(relation.relnamespace);
END
$$;
COMMENT ON FUNCTION outbox.allow_repair IS
  'lets the relay compare a captured table with its topic, and repair that; it gets only what the capture publishes';

-- A relay calls this function and the next. A name without a schema is enough if only one captured table has it.
CREATE OR REPLACE FUNCTION outbox._table_to_compare(table_name text, OUT relation text, OUT agent text,
                                                    OUT full_name text, OUT its_topic text)
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
DECLARE
  parts constant text[] := parse_ident(table_name);
  its record;
BEGIN
  PERFORM outbox._require_role('relay');
  SELECT named.oid, named.name, consent.schema, consent.owner, count(*) OVER () AS matches INTO its
  FROM outbox._table_names AS named
  JOIN outbox._capture_triggers AS capture ON capture.source = named.oid
  LEFT JOIN LATERAL (SELECT * FROM outbox._consents WHERE source = named.oid OFFSET 0) AS consent ON true
  WHERE parts IN (ARRAY[named.relname::text], ARRAY[named.schema::text, named.relname::text]);
  IF its.matches IS DISTINCT FROM 1 THEN
    RAISE undefined_object USING
      MESSAGE = format('%s captured table has the name %s', CASE WHEN FOUND THEN 'more than one' ELSE 'no' END,
                       table_name),
      DETAIL = 'The name is read as in SQL.',
      HINT = 'Pass it as outbox.source_captures shows it.';
  END IF;
  SELECT source, outbox._agent_to_call(its.schema, its.owner), its.name, definition ->> 'topic'
  INTO relation, agent, full_name, its_topic
  FROM outbox._stored_definitions
  WHERE source = its.oid;
  IF agent IS NULL THEN
    RAISE insufficient_privilege USING
      MESSAGE = format('the owner of table %s has not allowed its repair', its.name),
      DETAIL = 'The role of the relay cannot read the table.',
      HINT = format('Run at the source, as its owner: SELECT outbox.allow_repair(%L);', its.name);
  END IF;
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
          FROM (SELECT max(id) AS last_id FROM outbox._outgoing_by_index
                WHERE topic = its_topic AND id <= up_to
                GROUP BY key HAVING count(dead_reason) = 0) AS waiting);
END
$$;
