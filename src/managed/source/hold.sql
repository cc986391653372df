-- A topic is *held* while its messages above an id stay here, and the relay fetches the others. Captures hold the
-- topics that are withheld or wait for a schema, and the relay those for which it has no room or lacks a rule.
--
-- The first window after a release has all rows above that id, so each key keeps its order. The session's settings
-- carry this from outbox._open_window() to outbox._fetch(). Each has a JSON object with an id by topic:
--   outbox_source.held_above      what the window leaves out
--   outbox_source.released_above  what it has although an earlier window would have had it
--   outbox_source.held_by_relay   the relay's part of the first

CREATE OR REPLACE FUNCTION outbox._held_above() RETURNS jsonb
LANGUAGE plpgsql STABLE
AS $$
BEGIN
  RETURN nullif(current_setting('outbox_source.held_above', true), '');
END
$$;

CREATE OR REPLACE FUNCTION outbox._lowest_ids(one jsonb, other jsonb) RETURNS jsonb
LANGUAGE plpgsql IMMUTABLE
AS $$
BEGIN
  IF one IS NULL OR other IS NULL THEN
    RETURN coalesce(one, other);
  END IF;
  RETURN one || other || (SELECT coalesce(jsonb_object_agg(key, value), '{}')
                          FROM jsonb_each(one)
                          WHERE value < other -> key);
END
$$;

-- Decides what a new window holds and releases. Returns the id above which it has released rows, or NULL.
CREATE OR REPLACE FUNCTION outbox._release_topics() RETURNS bigint
LANGUAGE plpgsql VOLATILE
AS $$
DECLARE
  before constant jsonb := outbox._held_above();
  held constant jsonb := outbox._lowest_ids(outbox._held_for_tables(),
                                            nullif(current_setting('outbox_source.held_by_relay', true), '')::jsonb);
  released jsonb;
  lowest bigint;
BEGIN
  IF before IS NOT NULL THEN
    SELECT jsonb_object_agg(key, value), min(value::bigint) INTO released, lowest
    FROM jsonb_each(before)
    WHERE (held -> key <= value) IS NOT TRUE;
  END IF;
  PERFORM set_config('outbox_source.held_above', concat(held), false),
          set_config('outbox_source.released_above', concat(released), false);
  RETURN lowest;
END
$$;

-- `above` replaces all holds of the relay. A new one applies to the next fetch, and a release to the next window.
CREATE OR REPLACE FUNCTION outbox._hold_topics(relay text, above jsonb) RETURNS void
LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lock_timeout = '1s'
AS $$
DECLARE
  mode text := outbox._begin_call(relay);
  held constant jsonb := nullif(above, '{}');
BEGIN
  PERFORM set_config('outbox_source.held_by_relay', concat(held), false),
          set_config('outbox_source.held_above', concat(outbox._lowest_ids(outbox._held_above(), held)), false);
END
$$;
