-- Subscriptions, watched groups and acknowledgements share these checks of arguments, and handlers. A handler is a function of the users
-- with the role that it runs as (handler.hpp).

CREATE FUNCTION outbox._check_topic_name(topic text) RETURNS void
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp AS $$ SELECT outbox._check_message($1, NULL, NULL, NULL) $$;
COMMENT ON FUNCTION outbox._check_topic_name(text) IS 'an error unless Kafka takes this as the name of a topic';

CREATE FUNCTION outbox._check_handler(function oid) RETURNS void
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  IF EXISTS (SELECT FROM pg_proc p WHERE p.oid = $1 AND (p.prokind <> 'f' OR p.proretset OR p.proisstrict)) THEN
    RAISE invalid_function_definition USING
      MESSAGE = format('function %s cannot be called by outbox', $1::regproc),
      DETAIL = 'It is a procedure or an aggregate, returns a set, or is STRICT and would be left out where an argument is null.',
      HINT = 'CREATE FUNCTION ... RETURNS void, without STRICT';
  END IF;
END
$$;
COMMENT ON FUNCTION outbox._check_handler(oid) IS 'an error unless this is a plain function that is called with nulls, too';

-- With pg_temp last, as for a SECURITY DEFINER function: the handler may run in the session of another role.
CREATE FUNCTION outbox._make_handler(function regproc, arguments text, role text, search_path text, OUT made outbox._handler)
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  SELECT p.oid::regprocedure, role, pg_get_userbyid(p.proowner), concat_ws(', ', nullif(btrim(search_path), ''), 'pg_temp') INTO made
  FROM pg_proc p
  WHERE p.oid = $1
    AND (arguments IS NULL
         OR ARRAY(SELECT unnest(p.proargtypes))
            = ARRAY(SELECT split_part(a, ' ', 2)::regtype::oid FROM string_to_table(arguments, ', ') a));
  IF NOT FOUND THEN
    RAISE invalid_function_definition USING
      MESSAGE = format('function %s has the wrong arguments', coalesce($1::regprocedure::text, 'NULL')),
      DETAIL = format('It is called with (%s).', arguments), HINT = 'Declare arguments of exactly these types. They can have any names.';
  ELSIF NOT has_function_privilege(role, $1, 'EXECUTE') THEN
    RAISE insufficient_privilege USING
      MESSAGE = format('permission denied for function %s', $1), DETAIL = format('It would run as "%s".', role),
      HINT = format('GRANT EXECUTE ON FUNCTION %s TO %I', $1, role);
  END IF;
  PERFORM outbox._check_handler($1);
END
$$;
COMMENT ON FUNCTION outbox._make_handler(regproc, text, text, text) IS 'checks a function against the arguments that it is to be called with';

CREATE FUNCTION outbox._call_handler(handler outbox._handler, VARIADIC arguments "any") RETURNS jsonb
LANGUAGE c VOLATILE AS 'MODULE_PATHNAME', 'outbox_call_handler';
COMMENT ON FUNCTION outbox._call_handler IS 'calls the function of a subscription, and returns its result if any';
