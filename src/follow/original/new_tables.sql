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

CREATE FUNCTION outbox._column_set(relation oid) RETURNS text
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
  SELECT array_agg((attname, atttypid) ORDER BY attname)::text
  FROM pg_attribute
  WHERE attrelid = relation AND attnum > 0 AND NOT attisdropped
$$;
COMMENT ON FUNCTION outbox._column_set IS 'the same text for a partitioned table and a table that could be attached';

-- A table whose trigger a person has dropped is no new one. A suspicion lasts, since a later migration or a restore
-- could hide its reason.
CREATE FUNCTION outbox._new_tables(schema outbox._followed, only_table oid DEFAULT NULL,
                                   arguments outbox._captured_schema DEFAULT NULL)
RETURNS TABLE (relation regclass, name text, topic text, format text, keyless boolean, exclude text[], reason text,
               is_lasting boolean, is_hidden boolean)
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
DECLARE
  given outbox._captured_schema := coalesce(arguments, (SELECT its FROM outbox._captured_schema AS its
                                                        WHERE its.schema = schema.schema));
  secret_names text[] := ARRAY(
    SELECT substring(replace(entry, '"', '') FROM '[.]([^.]+)$')
    FROM unnest(given.exclude || given.exclude_future) AS entry
    UNION
    SELECT unnest(capture.exclude) FROM outbox._captures AS capture JOIN pg_class ON oid = capture.source
    WHERE relnamespace = schema.namespace);
  of_parents text[] := ARRAY(
    SELECT outbox._column_set(oid) FROM outbox._captures JOIN pg_class ON oid = source WHERE relkind = 'p');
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
    WHEN before.reason IS NOT NULL THEN before.reason
    WHEN plan.reason IS NOT NULL THEN replace(plan.reason, 'Add to exclude, or call outbox.capture() for it.',
                                              'Call outbox.capture() for it, with the columns to exclude.')
    WHEN its.relrowsecurity THEN 'It has row-level security. To publish all its rows, call outbox.capture() for it.'
    WHEN NOT pg_has_role(schema.role_oid, its.relowner, 'USAGE')
      THEN format('Its owner %s is not among the roles of %I, who follows the schema. Call outbox.capture() for it.',
                  its.relowner::regrole, schema.role)
    WHEN pg_get_userbyid(its.relowner) <> ALL (schema.owners || schema.role)
      THEN format('Its owner %s has had no captured table in this schema. Call outbox.capture() for one.',
                  its.relowner::regrole)
    ELSE coalesce(outbox._possible_secret(plan.source, plan.exclude, given, secret_names),
                  -- A captured table could not be attached.
                  CASE WHEN outbox._column_set(plan.source) = ANY (of_parents)
                       THEN 'It has the columns of a partitioned table, and may be meant as its partition. If it is '
                            'not, call outbox.capture() for it.' END)
  END COLLATE "default" OFFSET 0) AS why (reason)
  WHERE NOT plan.is_captured
    AND plan.source = coalesce(only_table, plan.source)
    AND NOT EXISTS (SELECT FROM outbox._capture_states WHERE source = plan.source AND NOT is_successor OFFSET 0);
END
$$;
COMMENT ON FUNCTION outbox._new_tables IS 'the tables of a schema that are not captured; reason: why they stay so';

CREATE FUNCTION outbox._reasons_to_leave_out(given outbox._captured_schema) RETURNS jsonb
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
  SELECT coalesce(jsonb_object_agg(new.relation::oid, new.reason), '{}')
  FROM outbox._followed AS its, outbox._new_tables(its, NULL, given) AS new
  WHERE its.schema = given.schema AND NOT its.is_copy AND new.reason IS NOT NULL
$$;
COMMENT ON FUNCTION outbox._reasons_to_leave_out IS 'keeps outbox.capture_schema() to the rules of the follower';

CREATE FUNCTION outbox._followed_defaults(relation oid)
RETURNS TABLE (topic_prefix text, format text, exclude text[], is_excluded boolean, role oid)
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
BEGIN
  IF NOT EXISTS (TABLE outbox._followed_schema) THEN
    RETURN;
  END IF;
  RETURN QUERY
  SELECT given.topic_prefix, given.format, coalesce(its.patterns, '{}'), its.is_whole, relowner
  FROM outbox._followed AS followed
  JOIN outbox._captured_schema AS given USING (schema)
  JOIN pg_class ON relnamespace = followed.namespace,
  LATERAL (SELECT array_agg(DISTINCT pattern) FILTER (WHERE pattern IS NOT NULL) AS patterns,
                  bool_or(pattern IS NULL) AS is_whole
           FROM outbox._exclusions(relnamespace, given.exclude || given.exclude_future)
           WHERE source = relation) AS its
  WHERE oid = relation AND NOT followed.is_copy;
END
$$;
COMMENT ON FUNCTION outbox._followed_defaults IS 'what a followed schema has declared for a table, and who owns that';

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

CREATE FUNCTION outbox._confirm_new_name(renamed regclass) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  IF (SELECT is_excluded FROM outbox._followed_defaults(renamed)) THEN
    RAISE object_not_in_prerequisite_state USING
      MESSAGE = format('table %s has got an excluded name, but it is captured', renamed),
      DETAIL = 'Its changes go on being published.',
      HINT = format('Take it out of the exclusions, or run: SELECT outbox.uncapture(%L);', renamed);
  END IF;
  PERFORM outbox._settle_names(renamed, of_columns => false);
END
$$;
COMMENT ON FUNCTION outbox._confirm_new_name IS 'a captured table was renamed, and nothing else has taken its name';
