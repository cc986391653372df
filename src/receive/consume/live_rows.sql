-- Finds the rows of a subscription and of its positions, as quickly beside an old snapshot as without one.
--
-- Each batch leaves a dead version of these rows. While a snapshot stays open, as during a dump, the versions pile up,
-- and a plain look-up steps over all of them. A B-tree keeps equal keys in the order of the heap, so a backward scan
-- meets the live version first. With = in place of BETWEEN, the planner would drop that order. The indexes must not
-- deduplicate, because a posting list is always read forwards.

CREATE FUNCTION outbox._subscription_named(wanted text, OUT its outbox._subscription)
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off SET enable_sort = off SET jit = off SET plan_cache_mode = force_generic_plan
AS $$
BEGIN
  SELECT * INTO its FROM outbox._subscription WHERE name BETWEEN wanted AND wanted ORDER BY name DESC LIMIT 1;
END
$$;
COMMENT ON FUNCTION outbox._subscription_named IS 'a subscription by its name, or NULLs';

CREATE FUNCTION outbox._subscription_at(wanted uuid, OUT its outbox._subscription)
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off SET enable_sort = off SET jit = off SET plan_cache_mode = force_generic_plan
AS $$
BEGIN
  SELECT * INTO its FROM outbox._subscription WHERE version BETWEEN wanted AND wanted ORDER BY version DESC LIMIT 1;
END
$$;
COMMENT ON FUNCTION outbox._subscription_at IS 'a subscription by its version, or NULLs';

CREATE FUNCTION outbox._lock_subscription(wanted uuid, OUT its outbox._subscription)
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off SET enable_sort = off SET jit = off SET plan_cache_mode = force_generic_plan
AS $$
BEGIN
  SELECT * INTO its FROM outbox._subscription WHERE version BETWEEN wanted AND wanted
  ORDER BY version DESC LIMIT 1 FOR NO KEY UPDATE SKIP LOCKED;
END
$$;
COMMENT ON FUNCTION outbox._lock_subscription IS 'locks a subscription; NULLs if it is being changed, or was';

CREATE FUNCTION outbox._place_of_subscription(wanted text) RETURNS tid
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off SET enable_sort = off SET jit = off SET plan_cache_mode = force_generic_plan
AS $$
BEGIN
  RETURN (SELECT ctid FROM outbox._subscription WHERE name BETWEEN wanted AND wanted ORDER BY name DESC LIMIT 1);
END
$$;
COMMENT ON FUNCTION outbox._place_of_subscription IS 'the ctid of a subscription that this transaction has locked';

CREATE FUNCTION outbox._positions_of(name text) RETURNS SETOF outbox._position
LANGUAGE plpgsql STABLE ROWS 10 SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off SET enable_sort = off SET jit = off SET plan_cache_mode = force_generic_plan
AS $$
BEGIN
  RETURN QUERY
  SELECT live.*
  FROM generate_series(0, (SELECT partition FROM outbox._position WHERE subscription = name
                           ORDER BY partition DESC LIMIT 1)) AS number,
       LATERAL (SELECT * FROM outbox._position WHERE subscription = name AND partition BETWEEN number AND number
                ORDER BY partition DESC LIMIT 1) AS live;
END
$$;
COMMENT ON FUNCTION outbox._positions_of IS 'the positions of a subscription';

-- The lock keeps another process, which notes the ends, from moving a row away from under the caller's UPDATE.
CREATE FUNCTION outbox._lock_positions(name text, partitions integer[]) RETURNS tid[]
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off SET enable_sort = off SET jit = off SET plan_cache_mode = force_generic_plan
AS $$
BEGIN
  RETURN ARRAY(SELECT (SELECT ctid FROM outbox._position
                       WHERE subscription = name AND partition BETWEEN number AND number
                       ORDER BY partition DESC LIMIT 1 FOR NO KEY UPDATE)
               FROM unnest(partitions) AS number);
END
$$;
COMMENT ON FUNCTION outbox._lock_positions IS 'locks these positions, and returns the ctid of each';
