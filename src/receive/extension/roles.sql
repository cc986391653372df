-- Who may manage which subscriptions in the extension.

-- Operators manage all subscriptions. A subscriber manages its own: those that run as a role whose privileges it has.
-- The two kinds of role are told apart by a private function that only they may execute, outbox._rule() and
-- outbox._subscriber().
--
-- The role that runs a query need not be the one whose rights were checked: a cursor outlasts SET ROLE. So a role of
-- neither kind must itself have the right on the function or view, and each decision is a single CASE, within which the
-- role cannot change.
CREATE FUNCTION outbox._subscriber() RETURNS void
LANGUAGE sql IMMUTABLE SET search_path = pg_catalog, pg_temp AS '';
COMMENT ON FUNCTION outbox._subscriber() IS 'does nothing: whoever may execute it is a subscriber';

CREATE VIEW outbox._views_shown_whole AS
SELECT v.name
FROM unnest(ARRAY['outbox.subscriptions', 'outbox.inbox', 'outbox.dead_records', 'outbox.settled_dead_records'])
  AS v (name)
WHERE CASE WHEN has_function_privilege('outbox._subscriber'::regproc, 'EXECUTE')
           THEN has_function_privilege('outbox._rule'::regproc, 'EXECUTE')
           ELSE has_table_privilege(v.name, 'SELECT') END;
COMMENT ON VIEW outbox._views_shown_whole IS 'the views in which the current role sees the rows of all subscriptions';

CREATE VIEW outbox._own_subscriptions AS
SELECT s.name FROM outbox._subscription s
WHERE CASE WHEN s.name <> 'outbox.acks' AND has_function_privilege('outbox._subscriber'::regproc, 'EXECUTE')
           THEN pg_has_role(to_regrole(quote_ident((s.handler).role)), 'USAGE') END;
COMMENT ON VIEW outbox._own_subscriptions IS 'the subscriptions that the current role manages as a subscriber';

CREATE FUNCTION outbox._is_subscriber(role text) RETURNS boolean
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  RETURN has_function_privilege(role, 'outbox._subscriber'::regproc, 'EXECUTE');
END
$$;
COMMENT ON FUNCTION outbox._is_subscriber IS 'whether outbox.grant_subscriber() holds for a role';

CREATE FUNCTION outbox._manages_all(role text, called regproc) RETURNS boolean
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  RETURN has_function_privilege(role, CASE WHEN outbox._is_subscriber(role) THEN 'outbox._rule' ELSE called END,
                                'EXECUTE');
END
$$;
COMMENT ON FUNCTION outbox._manages_all IS 'whether a role may make this public call for any subscription';

CREATE FUNCTION outbox._is_producer(role text) RETURNS boolean
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp
AS $$
  SELECT has_function_privilege(role, 'outbox.enqueue(text, text, text, jsonb, timestamptz, text)', 'EXECUTE')
$$;
COMMENT ON FUNCTION outbox._is_producer IS 'whether a role may enqueue';
