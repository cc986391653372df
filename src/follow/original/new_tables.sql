-- Which new tables the follower captures. The rules of outbox.capture_schema() apply, and some more, because no person
-- reads the result.

CREATE FUNCTION outbox._note_owners(schema_name name) RETURNS void
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp SET jit = off AS $$
  UPDATE outbox._followed_schema
  SET owners = outbox._merged(owners, present.names)
  FROM (SELECT array_agg(DISTINCT pg_get_userbyid(relowner)::text COLLATE "default") AS names
        FROM outbox._captures
        JOIN pg_class ON oid = source
        WHERE trigger IS NOT NULL AND relnamespace = to_regnamespace(quote_ident(schema_name))) AS present
  WHERE schema = schema_name AND NOT is_copy AND NOT present.names <@ owners
$$;
COMMENT ON FUNCTION outbox._note_owners IS 'remembers who has agreed that tables of theirs are published';

-- A migration may have renamed a table that an exclusion names, or a column before its table was ever captured.
CREATE FUNCTION outbox._possible_secret(relation regclass, its_exclude text[], given outbox._captured_schema,
                                        secret_names text[]) RETURNS text
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
  SELECT 'It may hold a secret: ' || coalesce(
    (SELECT 'another table excludes its column ' || min(name)
     FROM unnest(outbox._excluded_columns(relation, secret_names)) AS name
     WHERE NOT outbox._is_excluded(name, its_exclude || inherited.exclude || inherited.renamed)),
    (SELECT format('it has no column %s, which is excluded from it and may have been renamed', min(name))
     FROM unnest(its_exclude) AS name, unnest(given.exclude || given.exclude_future) AS entry
     WHERE strpos(entry, '*') = 0
       AND right(replace(entry, '"', ''), length(relname || '.' || name)) = relname || '.' || name
       AND outbox._excluded_columns(relation, name || inherited.renamed) = '{}'
     HAVING count(*) > 0)
  ) || '. Call outbox.capture() for it, with the columns to exclude.'
  FROM pg_class, outbox._exclusions_of(relation) AS inherited
  WHERE oid = relation
$$;
COMMENT ON FUNCTION outbox._possible_secret IS 'why a new table is left out although outbox.capture_schema() takes it';

-- A table whose trigger a person has dropped is no new one. A suspicion lasts, since a later migration or a restore
-- could hide its reason.
CREATE FUNCTION outbox._new_tables(schema outbox._followed, only_table oid DEFAULT NULL)
RETURNS TABLE (relation regclass, name text, topic text, format text, keyless boolean, exclude text[], reason text,
               is_lasting boolean, is_hidden boolean)
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
DECLARE
  given outbox._captured_schema := (SELECT its FROM outbox._captured_schema AS its WHERE its.schema = schema.schema);
  secret_names text[] := ARRAY(
    SELECT substring(replace(entry, '"', '') FROM '[.]([^.]+)$')
    FROM unnest(given.exclude || given.exclude_future) AS entry
    UNION
    SELECT unnest(capture.exclude) FROM outbox._captures AS capture JOIN pg_class ON oid = capture.source
    WHERE relnamespace = schema.namespace);
BEGIN
  RETURN QUERY
  SELECT plan.source, plan.name COLLATE "default", plan.topic, plan.format, given.keyless, plan.exclude, why.reason,
         starts_with(why.reason, 'It may hold a secret') OR why.reason = before.reason, plan.is_hidden
  FROM outbox._plan_schema(given, schema.namespace) AS plan
  JOIN pg_class AS its ON its.oid = plan.source
  LEFT JOIN outbox._left_out_table AS before ON before.followed = schema.topic AND before.relation = plan.source
                                            AND before.is_lasting,
  LATERAL (SELECT CASE
    WHEN plan.outcome = 'excluded' THEN 'It is excluded.'
    WHEN coalesce(before.reason, plan.reason) IS NOT NULL THEN coalesce(before.reason, plan.reason)
    WHEN its.relrowsecurity THEN 'It has row-level security. To publish all its rows, call outbox.capture() for it.'
    WHEN pg_get_userbyid(its.relowner) <> ALL (schema.owners || schema.role)
      THEN format('Its owner %s has had no captured table in this schema. Call outbox.capture_schema() again.',
                  its.relowner::regrole)
    ELSE outbox._possible_secret(plan.source, plan.exclude, given, secret_names)
  END COLLATE "default" OFFSET 0) AS why (reason)
  WHERE NOT plan.is_captured
    AND plan.source = coalesce(only_table, plan.source)
    AND NOT EXISTS (SELECT FROM outbox._captured WHERE source = plan.source AND NOT is_successor);
END
$$;
COMMENT ON FUNCTION outbox._new_tables IS 'the tables of a schema that are not captured; reason: why they stay so';

-- A renamed table keeps its topic, so a new table with its old name needs another one.
CREATE FUNCTION outbox._capture_new_table(schema outbox._followed, new_table oid) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
DECLARE
  its record;
  taken text[] := ARRAY(SELECT topic FROM outbox._topic_tables WHERE source IS DISTINCT FROM new_table) || schema.topic;
  topic text;
  arguments text;
BEGIN
  FOR its IN SELECT * FROM outbox._new_tables(schema, new_table) WHERE reason IS NULL LOOP
    topic := outbox._free_name(its.topic, '.', taken);
    arguments := format('(%L, %L, %L, %L, %L)', new_table, topic, its.format, its.keyless, its.exclude);
    PERFORM outbox._run_as(schema.role_oid, 'SELECT outbox._prepare_in_schema' || arguments) WHERE its.format = 'avro';
    PERFORM outbox._run_as(schema.role_oid, 'SELECT outbox._capture_in_schema' || arguments);
    RAISE LOG 'outbox has captured the new table % to topic "%"', its.relation, topic;
  END LOOP;
END
$$;
COMMENT ON FUNCTION outbox._capture_new_table IS 'the task capture';

CREATE FUNCTION outbox._free_name(wanted text, separator text, taken text[]) RETURNS text
LANGUAGE sql IMMUTABLE SET search_path = pg_catalog, pg_temp AS $$
  SELECT name
  FROM generate_series(1, cardinality(taken) + 1) AS number, concat(wanted, separator || nullif(number, 1)) AS name
  WHERE name <> ALL (taken)
  LIMIT 1
$$;
COMMENT ON FUNCTION outbox._free_name IS 'the wanted name, or that with the first number which makes it a new one';

CREATE FUNCTION outbox._list_left_out(followed text, wanted outbox._left_out_table[]) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  added outbox._left_out_table;
BEGIN
  -- An outbox.uncapture() that has committed just now is not among the wanted ones.
  DELETE FROM outbox._left_out_table AS its
  WHERE its.followed = _list_left_out.followed
    AND its <> ALL (wanted)
    AND (NOT its.is_lasting
         OR its.relation IN (SELECT relation FROM unnest(wanted))
         OR NOT EXISTS (SELECT FROM pg_class WHERE oid = its.relation));
  FOR added IN
    INSERT INTO outbox._left_out_table SELECT * FROM unnest(wanted) EXCEPT TABLE outbox._left_out_table RETURNING *
  LOOP
    RAISE LOG 'outbox leaves table "%" out', added.name USING DETAIL = added.reason;
  END LOOP;
END
$$;
COMMENT ON FUNCTION outbox._list_left_out IS 'stores which tables of a schema are left out now';

-- An exclusion may have been declared for the name that a captured table has got.
CREATE FUNCTION outbox._exclude_for_new_name(schema outbox._followed, renamed oid) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
DECLARE
  plan record;
BEGIN
  SELECT its.* INTO plan
  FROM outbox._captured_schema AS given, outbox._plan_schema(given, schema.namespace) AS its
  WHERE given.schema = schema.schema AND its.source = renamed;
  IF plan.outcome = 'excluded' THEN
    RAISE object_not_in_prerequisite_state USING
      MESSAGE = format('table %s has got an excluded name, but it is captured', plan.source),
      DETAIL = 'Its changes go on being published.',
      HINT = format('Take it out of the exclusions, or run: SELECT outbox.uncapture(%L);', plan.source);
  ELSIF plan.outcome = 'changed' THEN
    PERFORM outbox._run_as(schema.role_oid, format(
      'SELECT outbox._prepare_in_schema(%L, NULL, NULL, NULL, %L), '
      'outbox._capture_in_schema(%1$L, NULL, NULL, NULL, %2$L)', renamed, plan.exclude));
  END IF;
  PERFORM outbox._settle_names(renamed, of_columns => false);
END
$$;
COMMENT ON FUNCTION outbox._exclude_for_new_name IS 'a captured table was renamed, and nothing else has taken its name';
