-- A handler declares by name what it needs (binding.hpp). One that has just the released types of its kind is called by
-- position, whatever its names are. A kind has the name of the function that registers it.

CREATE VIEW outbox._known_arguments AS
SELECT 'subscribe' AS kind, place, name, types, place <= 7 AS is_released
FROM (VALUES (1, 'topic', '{text}'::regtype[]), (2, 'partition', '{integer}'), (3, 'offset', '{bigint}'),
             (4, 'key', '{bytea, text}'), (5, 'payload', '{bytea, text, jsonb}'), (6, 'headers', '{jsonb}'),
             (7, 'timestamp', '{timestamptz}'), (8, 'message_id', '{text}')) AS known (place, name, types)
UNION ALL
SELECT kind, place, name, types, kind = 'on_ack' AND place <= 3
FROM (VALUES (1, 'message_id', '{uuid}'::regtype[], NULL), (2, 'consumer', '{text}', NULL),
             (3, 'result', '{jsonb}', 'on_ack'), (4, 'key', '{bytea, text}', NULL),
             (5, 'payload', '{bytea, text, jsonb}', NULL), (6, 'headers', '{jsonb}', NULL),
             (7, 'topic', '{text}', NULL), (8, 'late', '{boolean}', 'on_ack'), (9, 'state', '{text}', 'on_missing_ack'),
             (10, 'error_code', '{text}', 'on_missing_ack')) AS known (place, name, types, only_for)
JOIN (VALUES ('on_ack'), ('on_missing_ack')) AS kinds (kind) ON kind = coalesce(only_for, kind);
COMMENT ON VIEW outbox._known_arguments IS 'the arguments that each kind of handler can declare';

CREATE VIEW outbox._input_arguments AS
SELECT pg_proc.oid AS function, argument.*
FROM pg_catalog.pg_proc,
     LATERAL (SELECT row_number() OVER () AS number, name, type
              FROM unnest(coalesce(proallargtypes, proargtypes), proargnames, proargmodes) AS one (type, name, mode)
              WHERE mode IS NULL OR mode NOT IN ('o', 't')) AS argument;
COMMENT ON VIEW outbox._input_arguments IS 'the arguments with which each function is called';

CREATE FUNCTION outbox._places_of_arguments(wanted oid, of_kind text) RETURNS integer[]
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan SET jit = off
AS $$
DECLARE
  declared oid[];
  places integer[];
BEGIN
  SELECT array_agg(type ORDER BY number), array_agg(place ORDER BY number) INTO declared, places
  FROM outbox._input_arguments AS argument
  LEFT JOIN outbox._known_arguments AS known ON kind = of_kind AND known.name = argument.name AND type = ANY (types)
  WHERE function = wanted;
  IF declared = ARRAY(SELECT types[1]::oid FROM outbox._known_arguments
                      WHERE kind = of_kind AND is_released ORDER BY place) THEN
    RETURN NULL;
  ELSIF places IS NULL OR array_position(places, NULL) IS NOT NULL THEN
    RAISE invalid_function_definition USING
      MESSAGE = format('function %s has the wrong arguments', wanted::regprocedure),
      DETAIL = (SELECT format('It can have: %s.',
                              string_agg(format('%I %s', name, array_to_string(types, ' or ')), ', ' ORDER BY place))
                FROM outbox._known_arguments WHERE kind = of_kind),
      HINT = 'Declare one or more of them, with these names.';
  END IF;
  RETURN places;
END
$$;
COMMENT ON FUNCTION outbox._places_of_arguments IS 'what each argument of a function gets; NULL: it goes by position';

CREATE FUNCTION outbox._check_arguments(wanted oid, of_kind text, OUT is_by_position boolean)
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  is_by_position := outbox._places_of_arguments(wanted, of_kind) IS NULL;
  IF is_by_position AND EXISTS (SELECT FROM outbox._input_arguments JOIN outbox._known_arguments USING (name)
                                WHERE function = wanted AND kind = of_kind AND number <> place) THEN
    RAISE WARNING USING
      MESSAGE = format('function %s gets its arguments by position, and not by their names', wanted::regproc),
      DETAIL = (SELECT format('With these types it gets: %s.', string_agg(name, ', ' ORDER BY place))
                FROM outbox._known_arguments WHERE kind = of_kind AND is_released),
      HINT = 'Give them these names, or declare them in another order.';
  END IF;
END
$$;
COMMENT ON FUNCTION outbox._check_arguments IS 'an error for an unknown argument, and a warning for a misleading name';
