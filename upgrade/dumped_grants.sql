-- What src/launcher/dumped_grants.cpp asks while the GRANTs of an older dump are restored.

CREATE FUNCTION outbox._successors(function text, arguments oidvector) RETURNS SETOF oidvector
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
  SELECT proargtypes FROM pg_proc
  WHERE pronamespace = 'outbox'::regnamespace AND proname = function::name AND outbox._is_retired(proname, arguments)
$$;
COMMENT ON FUNCTION outbox._successors IS 'the arguments of the functions that replace a retired one';

-- A role from an older dump lacks the private functions that today's views and public functions call. Nobody revokes
-- those by hand, so it gets them as soon as the restore has made it a producer, subscriber or operator. A public function
-- that it lacks may have been revoked on purpose, and waits for outbox.grant_producer() and its like.

CREATE FUNCTION outbox._rights_of(kind text) RETURNS text[]
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
  SELECT CASE kind WHEN 'producer' THEN outbox._producer_rights()
                   WHEN 'subscriber' THEN outbox._subscriber_rights()
                   WHEN 'operator' THEN outbox._operator_rights() END
$$;
COMMENT ON FUNCTION outbox._rights_of IS 'what a kind of role may use';

-- INSERT ... RETURNING * needs each column of outbox.messages, and 0.3 lacked one.
CREATE FUNCTION outbox._is_implied(given text) RETURNS boolean
LANGUAGE sql IMMUTABLE SET search_path = pg_catalog, pg_temp AS $$
  SELECT starts_with(given, 'EXECUTE ON ROUTINE outbox._') OR given = 'SELECT (payload_removed) ON TABLE outbox.messages'
$$;
COMMENT ON FUNCTION outbox._is_implied IS 'whether a right only serves the other rights of its role';

CREATE FUNCTION outbox._complete_role(granted_function text, grantee oid) RETURNS void
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp AS $$
  SELECT outbox._change_rights(ARRAY(SELECT given FROM unnest(outbox._rights_of(kind)) AS given
                                     WHERE outbox._is_implied(given)), role, true)
  FROM outbox._granted_roles()
  WHERE mark = granted_function AND role = grantee
$$;
COMMENT ON FUNCTION outbox._complete_role IS 'after a GRANT: if it gave the role a kind, grants what that implies';
