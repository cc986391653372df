-- Applies the list `include` of a following copy. src/table/capture/define/include.sql reads the list.

CREATE FUNCTION outbox._described_names(its_followed text) RETURNS text[]
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp
AS 'SELECT array_agg(name) FROM outbox._wanted_tables WHERE followed = its_followed';
COMMENT ON FUNCTION outbox._described_names IS 'the tables that a copy knows of its original; NULL if it knows none';

CREATE FUNCTION outbox._tell_of_ending_mirrors(tables regclass[]) RETURNS void
LANGUAGE plpgsql STABLE STRICT SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  RAISE WARNING USING
    MESSAGE = format('these tables have left include, so their mirrors end: %s', array_to_string(tables, ', ')),
    DETAIL = 'They keep their rows, and get no further change.',
    HINT = 'Drop them if they are not needed.';
END
$$;
COMMENT ON FUNCTION outbox._tell_of_ending_mirrors IS 'the warning for the tables that a new list include lacks';

CREATE FUNCTION outbox._change_include(its_followed text, new_include text[]) RETURNS void
LANGUAGE sql VOLATILE STRICT SET search_path = pg_catalog, pg_temp AS $$
  UPDATE outbox._followed_schema SET include = new_include WHERE topic = its_followed;
  SELECT outbox._warn_of_include(new_include, outbox._described_names(its_followed));
  SELECT outbox._tell_of_ending_mirrors(array_agg(relation::regclass ORDER BY local_name))
  FROM outbox._copies
  WHERE followed = its_followed AND NOT is_ended AND relation IS NOT NULL
    AND NOT outbox._is_included(description ->> 'name', new_include);
$$;
COMMENT ON FUNCTION outbox._change_include IS 'a following copy gets another list include';

-- Only a call takes a table out of the list. After a rename, reports would read old rows and nobody would be told.
CREATE FUNCTION outbox._include_new_name(its_followed text, new jsonb) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  UPDATE outbox._followed_schema
  SET include = include || (new ->> 'name')
  WHERE topic = its_followed
    AND NOT outbox._is_included(new ->> 'name', include)
    AND EXISTS (SELECT FROM outbox._all_copies
                WHERE (followed, topic) = (its_followed, new ->> 'topic') AND NOT is_ended
                  AND description -> 'id' = new -> 'id' AND outbox._is_included(description ->> 'name', include));
END
$$;
COMMENT ON FUNCTION outbox._include_new_name IS 'keeps a copied table in the list when the original renames it';
