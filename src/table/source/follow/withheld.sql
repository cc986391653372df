-- How a source keeps columns withheld through migrations, also in a schema that is not followed. The extension has a
-- hook for that (src/table/capture/define/withheld_hooks.sql). Here a new column is judged whenever the definition of
-- its table is read, until a look has stored the result.

-- A restore numbers the columns anew, and then only their names tell them apart.
CREATE OR REPLACE FUNCTION outbox._unjudged_columns(relation regclass, known_columns text[]) RETURNS text[]
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp SET jit = off AS $$
  SELECT coalesce(array_agg(present.name), '{}')
  FROM unnest(outbox._column_names(relation)) WITH ORDINALITY AS present (name, number)
  WHERE present.name IS NOT NULL
    AND (present.number > cardinality(known_columns) OR array_position(known_columns, present.name) IS NULL)
    AND NOT EXISTS (
      SELECT FROM outbox._captured, jsonb_to_recordset(seen -> 'columns') AS was (number integer, name text)
      WHERE source = relation
        AND seen -> 'published' ? was.name
        AND CASE WHEN numbered_in = source THEN was.number = present.number ELSE was.name = present.name END)
$$;

-- A table may have got its old name back. A rename also writes the table's row type, which otherwise only a new owner
-- or schema does, while the dependency of that type stays as CREATE TABLE has written it.
CREATE OR REPLACE FUNCTION outbox._may_have_been_renamed(relation regclass) RETURNS boolean
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp SET jit = off AS $$
  SELECT NOT EXISTS (SELECT FROM outbox._captured WHERE source = relation AND definition ->> 'name' = relation::text)
      OR EXISTS (SELECT FROM pg_class
                 JOIN pg_type AS type ON type.oid = reltype
                 JOIN pg_depend AS creation ON (classid, objid, deptype) = ('pg_type'::regclass, reltype, 'i')
                 WHERE pg_class.oid = relation AND type.xmin <> creation.xmin)
$$;

-- Returns the columns that the lists withhold, and that the definition with the `known_columns` lacks. A renamed table
-- may have had names that no look has seen, so an entry for a column counts for it if the entry matches no table.
CREATE OR REPLACE FUNCTION outbox._declared_meanwhile(relation regclass, known_columns text[]) RETURNS text[]
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
DECLARE
  judged constant text[] := ARRAY(SELECT jsonb_array_elements_text(definition -> 'declared') FROM outbox._captured
                                  WHERE source = relation AND definition -> 'names' = to_jsonb(known_columns));
  given outbox._captured_schema;
  added text[];
BEGIN
  SELECT stored.* INTO given FROM outbox._captured_schema AS stored JOIN outbox._table_names USING (schema)
  WHERE oid = relation AND exclude || exclude_future <> '{}';
  added := CASE WHEN FOUND THEN outbox._unjudged_columns(relation, known_columns) ELSE '{}' END;
  IF added = '{}' THEN
    RETURN judged;
  END IF;
  RETURN judged || ARRAY(
    SELECT name FROM outbox._listed_columns(given, ARRAY[relation::oid], added)
    UNION
    SELECT added_name
    FROM unnest(added) AS added_name, outbox._read_entries(given.schema, given.exclude_future)
    WHERE outbox._may_have_been_renamed(relation)
      AND of_column <> '*'
      AND outbox._name_matches(added_name, of_column, exactly => false)
      AND NOT is_exact
      AND of_table <> given.schema
      AND NOT EXISTS (SELECT FROM outbox._table_names
                      WHERE schema = given.schema AND outbox._is_excluded(relname, ARRAY[of_table]))
    ORDER BY 1);
END
$$;

-- Nothing tells the last name of a dropped table. So a new table that is suspected of its secrets, or is not judged
-- yet, may have taken its place. Returns those columns.
CREATE OR REPLACE FUNCTION outbox._secrets_of_dropped(new_table regclass) RETURNS text[]
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
DECLARE
  schema_name constant name := (SELECT schema FROM outbox._table_names WHERE oid = new_table);
BEGIN
  RETURN ARRAY(
    SELECT DISTINCT secret
    FROM outbox._withheld_table AS judged, unnest(outbox._excluded_columns(new_table, judged.subjects)) AS secret
    WHERE judged.schema = schema_name
      AND secret <> ALL (outbox._key_names_in(new_table))
      AND (cause = 'had_secrets' AND NOT EXISTS (SELECT FROM pg_class WHERE oid = relation)
           OR cause = 'secret_column' AND relation = new_table)
      AND EXISTS (SELECT FROM outbox._captured, jsonb_to_record(definition) AS was (exclude text[], declared text[],
                                                                                    renamed text[])
                  WHERE NOT EXISTS (SELECT FROM pg_class WHERE oid = source)
                    AND outbox._is_excluded(secret, exclude || declared || renamed)));
END
$$;

CREATE OR REPLACE FUNCTION outbox._judge_new_columns(schema_name name) RETURNS void
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp SET jit = off AS $$
  SELECT outbox._look_at(source, notes_causes => false)
  FROM outbox._captured
  JOIN outbox._table_names ON oid = source
  WHERE schema = schema_name AND NOT is_ended AND numbering IS DISTINCT FROM outbox._column_names(oid)
$$;

-- The table gets a row like that of an ended capture.
CREATE OR REPLACE FUNCTION outbox._exclude_from_next_capture(relation oid, names text[]) RETURNS void
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp SET jit = off AS $$
  SELECT outbox._bind_tables();
  INSERT INTO outbox._stored_capture AS kept (source, definition, is_ended, numbered_in, numbering)
  SELECT relation,
         jsonb_build_object('name', relation::regclass::text, 'names', numbering, 'renamed', inherited.renamed,
                            'exclude', outbox._merged(inherited.exclude, names)),
         true, relation, numbering
  FROM outbox._exclusions_of(relation) AS inherited, outbox._column_names(relation) AS present (numbering)
  ON CONFLICT (source) DO UPDATE
  SET definition = jsonb_set(kept.definition, '{exclude}', excluded.definition -> 'exclude')
$$;

-- A trigger function is created in the schema of its table, and has that schema's name in its definition. It stays
-- there when the table moves, so another name proves that the schema was renamed. outbox.capture_schema() then
-- generates the functions anew, and the proof ends. Without it, the tables that were left out tell the former name.
CREATE OR REPLACE FUNCTION outbox._former_schema_name(namespace oid) RETURNS name
LANGUAGE plpgsql STABLE STRICT SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
DECLARE
  new_name constant name := (SELECT nspname FROM pg_namespace WHERE oid = namespace);
  old_names name[] := ARRAY(
    SELECT (parse_ident(definition ->> 'name'))[1]
    FROM unnest(outbox._tables_in(new_name)) AS member,
    LATERAL (SELECT * FROM outbox._stored_definitions WHERE source = member OFFSET 0) AS stored
    WHERE (SELECT pronamespace FROM pg_proc WHERE oid = stored.function) = namespace
    ORDER BY stored.trigger DESC);
BEGIN
  IF new_name NOT IN (SELECT schema FROM outbox._captured_schema) THEN
    old_names := array_remove(old_names, new_name) || ARRAY(
      SELECT schema FROM outbox._withheld_table
      WHERE bound_in = (SELECT outbox._role_id_prefix()) AND relation = ANY (outbox._tables_in(new_name))
        AND schema NOT IN (SELECT nspname FROM pg_namespace));
  END IF;
  RETURN CASE WHEN new_name <> ALL (old_names) THEN old_names[1] END;
END
$$;

-- The lists under the new name may still be those of another renamed schema, which must get them first. They cannot be
-- passed to it here, since its own call would find the same proof and pass them again.
CREATE OR REPLACE FUNCTION outbox._take_over_lists(namespace oid) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
DECLARE
  new_name constant name := (SELECT nspname FROM pg_namespace WHERE oid = namespace);
  old_name constant name := outbox._former_schema_name(namespace);
  heir regnamespace;
BEGIN
  IF new_name IN (SELECT schema FROM outbox._captured_schema) THEN
    heir := (SELECT min(oid) FROM pg_namespace WHERE outbox._former_schema_name(oid) = new_name);
  END IF;
  IF heir IS NOT NULL THEN
    RAISE object_not_in_prerequisite_state USING
      MESSAGE = format('schema %s has not taken over the lists of its former name %I', heir, new_name),
      DETAIL = format('This call would replace them with those of %I.', old_name),
      HINT = format('First run: SELECT outbox.capture_schema(%L); If the two schemas have exchanged their names, give '
                    'that one an unused name until you have made both calls.', heir);
  END IF;
  PERFORM outbox._pass_lists(old_name, new_name) WHERE old_name IS NOT NULL;
END
$$;

CREATE OR REPLACE FUNCTION outbox._notice_new_name(namespace oid) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  PERFORM outbox._tell_follower('rename', namespace) WHERE outbox._former_schema_name(namespace) IS NOT NULL;
END
$$;

IF installed_tables IS NULL THEN
  CREATE TRIGGER new_lists BEFORE UPDATE OF exclude, exclude_future ON outbox._captured_schema
  FOR EACH ROW EXECUTE FUNCTION outbox._before_new_lists();
  CREATE TRIGGER schema_call AFTER UPDATE OF unapplied ON outbox._captured_schema
  FOR EACH ROW EXECUTE FUNCTION outbox._after_schema_call();
  ALTER TABLE outbox._captured_schema ENABLE ALWAYS TRIGGER new_lists, ENABLE ALWAYS TRIGGER schema_call;
END IF;
