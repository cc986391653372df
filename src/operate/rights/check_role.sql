-- Checks a registration (registration.sql) before it is used. The script of a source does so for its subscriptions.

-- A role that does not exist at all is refused where the function is looked up (callee.cpp).
CREATE FUNCTION outbox._check_role(role text, role_id text, function text, registrar text) RETURNS void
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  IF split_part(role_id, '/', -1)::oid <> to_regrole(quote_ident(role))
     AND starts_with(role_id, outbox._role_id_prefix()) THEN
    RAISE undefined_object USING
      MESSAGE = format('role "%s" is not the one that has %s', role,
                       coalesce('registered function ' || function, 'subscribed')),
      DETAIL = 'That role was dropped or renamed, and another one has its name now.',
      HINT = CASE WHEN function IS NULL THEN 'Call outbox.subscribe_inbox() again.'
                  ELSE format('Register the function again with %s.', registrar) END;
  END IF;
END
$$;
COMMENT ON FUNCTION outbox._check_role(text, text, text, text) IS
  'an error if the name of a bound registration''s role belongs to another role now';
