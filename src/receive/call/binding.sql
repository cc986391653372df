-- The function of a subscription declares by name what it needs of a record (binding.hpp). One with all seven released
-- types is called by position, whatever its names are.

CREATE VIEW outbox._record_arguments (place, name, types) AS
VALUES (1, 'topic', '{text}'::regtype[]), (2, 'partition', '{integer}'::regtype[]),
       (3, 'offset', '{bigint}'::regtype[]), (4, 'key', '{bytea, text}'::regtype[]),
       (5, 'payload', '{bytea, text, jsonb}'::regtype[]), (6, 'headers', '{jsonb}'::regtype[]),
       (7, 'timestamp', '{timestamptz}'::regtype[]), (8, 'message_id', '{text}'::regtype[]);
COMMENT ON VIEW outbox._record_arguments IS 'the arguments that a function can declare';

CREATE VIEW outbox._input_arguments AS
SELECT pg_proc.oid AS function, argument.*
FROM pg_catalog.pg_proc,
     LATERAL (SELECT row_number() OVER () AS number, name, type
              FROM unnest(coalesce(proallargtypes, proargtypes), proargnames, proargmodes) AS one (type, name, mode)
              WHERE mode IS NULL OR mode NOT IN ('o', 't')) AS argument;
COMMENT ON VIEW outbox._input_arguments IS 'the arguments with which each function is called';

CREATE FUNCTION outbox._places_of_arguments(wanted oid) RETURNS integer[]
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan SET jit = off
AS $$
DECLARE
  released constant oid[] := '{text, integer, bigint, bytea, bytea, jsonb, timestamptz}'::regtype[];
  declared oid[];
  places integer[];
BEGIN
  SELECT array_agg(type ORDER BY number), array_agg(place ORDER BY number) INTO declared, places
  FROM outbox._input_arguments AS argument
  LEFT JOIN outbox._record_arguments AS known ON known.name = argument.name AND type = ANY (types)
  WHERE function = wanted;
  IF declared = released THEN
    RETURN NULL;
  ELSIF places IS NULL OR array_position(places, NULL) IS NOT NULL THEN
    RAISE invalid_function_definition USING
      MESSAGE = format('function %s has the wrong arguments', wanted::regprocedure),
      DETAIL = 'It can have: payload (jsonb, text or bytea), key (text or bytea), headers jsonb, message_id text, '
               'topic text, partition integer, "offset" bigint, "timestamp" timestamptz.',
      HINT = 'Declare one or more of them, with these names.';
  END IF;
  RETURN places;
END
$$;
COMMENT ON FUNCTION outbox._places_of_arguments IS 'what each argument of a function gets; NULL: it has all seven';

CREATE FUNCTION outbox._warn_of_misleading_names(wanted oid) RETURNS void
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  IF EXISTS (SELECT FROM outbox._input_arguments JOIN outbox._record_arguments USING (name)
             WHERE function = wanted AND number <> place) THEN
    RAISE WARNING USING
      MESSAGE = format('function %s gets its arguments by position, and not by their names', wanted::regproc),
      DETAIL = 'With these seven types it gets topic, partition, offset, key, payload, headers and timestamp.',
      HINT = 'Name them in that order, or leave out one that it does not need.';
  END IF;
END
$$;
COMMENT ON FUNCTION outbox._warn_of_misleading_names IS 'warns if an argument has the name of another';
