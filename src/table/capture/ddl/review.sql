-- The hook for DDL (review.cpp) and outbox.capture() remember captures here. What capture_schema() calls for each table
-- is PL/pgSQL with generic plans, since writers wait meanwhile and planning would take half of that time.

CREATE FUNCTION outbox._causes_of(source oid) RETURNS text[]
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp
AS 'SELECT ARRAY(SELECT description FROM outbox._harmful_causes(source))';
COMMENT ON FUNCTION outbox._causes_of IS 'the descriptions of the lasting causes that leave a difference';

-- The remembered condition may be older than the table's, or missing, so the hook passes the present one.
CREATE FUNCTION outbox._shape_with(captured oid, condition text) RETURNS text
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp
AS $$ SELECT (outbox._shape_of(captured) || jsonb_build_object('condition', condition))::text $$;
COMMENT ON FUNCTION outbox._shape_with IS 'the shape of a captured table, for the hook';

CREATE FUNCTION outbox._review_shapes(captured oid, seen text, shape text, is_migration boolean, casts text[],
                                      expressions text[], warns boolean) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  conversions jsonb := jsonb_object(casts, array_fill('cast'::text, ARRAY[cardinality(casts)]))
    || jsonb_object(expressions, array_fill('expression'::text, ARRAY[cardinality(expressions)]));
BEGIN
  PERFORM outbox._note_changes(captured, seen::jsonb, shape::jsonb,
                               jsonb_build_object('is_migration', is_migration, 'using', conversions), warns);
  PERFORM outbox._wake_follower(of_columns => true)
  FROM outbox._originals
  WHERE relation = captured AND seen::jsonb -> 'columns' <> shape::jsonb -> 'columns';
END
$$;
COMMENT ON FUNCTION outbox._review_shapes IS
  'stores what a statement has changed; casts and expressions: the columns that it has converted with one';

-- A default changes no shape, but it ends the dormancy of a difference.
CREATE FUNCTION outbox._after_new_default(captured oid, column_name text) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
BEGIN
  IF EXISTS (SELECT FROM outbox._difference
             WHERE cause = 'column_absent' AND subjects[1] = quote_ident(column_name)) THEN
    PERFORM outbox._wake_alerts(), outbox._warn_of_capture(captured, format(description, quote_ident(column_name)))
    FROM outbox._change_cause_list
    WHERE cause = 'column_absent';
  END IF;
END
$$;
COMMENT ON FUNCTION outbox._after_new_default IS 'warns if the topic has records that lack this column';

-- No table is locked or altered, so its shape is compared with itself.
CREATE FUNCTION outbox._type_differs(type oid) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
DECLARE
  is_composite boolean := (SELECT typtype = 'c' FROM pg_type WHERE oid = type);
  capture record;
  shape jsonb;
BEGIN
  FOR capture IN
    SELECT source, topic
    FROM outbox._captures
    WHERE EXISTS (SELECT FROM pg_attribute
                  WHERE attrelid = source AND outbox._spellings(atttypid) ? type::text OFFSET 0)
  LOOP
    UPDATE outbox._derived_schema SET columns = NULL WHERE is_composite AND topic = capture.topic AND part = 'value';
    shape := outbox._shape_of(capture.source);
    PERFORM outbox._note_changes(capture.source, shape, shape,
                                 jsonb_build_object('is_migration', true, 'altered_type', type), warns => true);
  END LOOP;
  -- The attributes are the columns of a table that was created OF the type.
  PERFORM outbox._differs(source, 'table_type_altered')
  FROM outbox._captures
  JOIN pg_class ON pg_class.oid = source
  WHERE CASE WHEN reloftype = type AND key <> '{}' THEN outbox._has_rows(source) END;
END
$$;
COMMENT ON FUNCTION outbox._type_differs IS 'a label of an enum or an attribute of a composite type was changed';

-- `schema` and `relname` are the table's before the statement. Nothing is written without a change, since that could fail a migration
-- with 40001.
CREATE FUNCTION outbox._remember_capture(source oid, schema text, relname text, arguments bytea, condition text, gone_columns text[])
RETURNS text[]
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp SET jit = off SET plan_cache_mode = force_generic_plan
AS $$
#variable_conflict use_column
BEGIN
  INSERT INTO outbox._captured AS m SELECT $1, $2, $3, $4, $5, $6
  WHERE NOT EXISTS (SELECT FROM outbox._captured k WHERE k.source = $1 AND k.arguments = $4 AND k.former_columns @> $6 AND NOT k.is_successor
                                                     AND (k.condition = $5 OR $5 IS NULL))
  ON CONFLICT (source) DO UPDATE
  SET arguments = $4, former_columns = ARRAY(SELECT DISTINCT unnest(m.former_columns || $6)), is_successor = false,
      condition = CASE WHEN (outbox._trigger_arguments($4))[5] <> 'all rows' THEN coalesce($5, m.condition) END;
  RETURN (SELECT m.former_columns FROM outbox._captured m WHERE m.source = $1);
END
$$;
COMMENT ON FUNCTION outbox._remember_capture IS 'keeps the definition of a capture, and returns the names that its published columns had before';

CREATE FUNCTION outbox._remembered(source oid, OUT arguments bytea, OUT condition text, OUT is_namesake boolean, OUT is_listed boolean)
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp SET jit = off SET plan_cache_mode = force_generic_plan
AS $$
BEGIN
  SELECT m.arguments, m.condition, m.is_successor OR m.source <> $1, m.source = $1
  INTO arguments, condition, is_namesake, is_listed
  FROM (SELECT k.source, k.schema, k.relname, k.arguments, k.condition, k.is_successor FROM outbox._captured k
        UNION ALL SELECT 0, e.*, NULL, true FROM outbox._ended_capture e) m, outbox._table_names n
  WHERE n.oid = $1 AND (m.source = $1 OR (m.schema, m.relname) = (n.schema, n.relname))
  ORDER BY m.source = $1 DESC, m.source DESC LIMIT 1;
END
$$;
COMMENT ON FUNCTION outbox._remembered IS 'the definition of a capture as it was last seen, or else that of an earlier table with its name; is_listed: outbox.captures shows the table';

-- A table that takes the name of a dropped one gets its row, and shows as a capture without triggers until its owner decides.
CREATE FUNCTION outbox._name_differs(named oid) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
DECLARE
  earlier oid;
BEGIN
  PERFORM outbox._exclude_for_new_name(named);
  PERFORM outbox._wake_follower(of_columns => false)
  FROM outbox._followed_schema
  JOIN pg_class ON oid = named AND relnamespace = to_regnamespace(quote_ident(schema))
  WHERE NOT is_copy AND NOT relispartition;
  FOR earlier IN SELECT m.source FROM outbox._table_names n JOIN outbox._captured m USING (schema, relname) WHERE n.oid = $1 AND m.source <> $1 LOOP
    IF EXISTS (SELECT FROM pg_class c WHERE c.oid = earlier) THEN
      PERFORM outbox._differs(earlier, cause, subjects) FROM outbox._harmful_causes(earlier) WHERE cause = 'name_taken';
    ELSIF EXISTS (SELECT FROM outbox._captures c WHERE c.source = $1) THEN
      DELETE FROM outbox._captured m WHERE m.source = earlier;
    ELSE
      UPDATE outbox._captured m SET source = $1, former_columns = '{}', is_successor = true WHERE m.source = earlier;
      PERFORM outbox._warn_of_capture($1);
    END IF;
  END LOOP;
END
$$;
COMMENT ON FUNCTION outbox._name_differs IS 'a table has got a name under which another one may have been captured';

CREATE FUNCTION outbox._names_differ(schema text, old_name text) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
#variable_conflict use_column
DECLARE
  new_name constant name := schema;
BEGIN
  PERFORM outbox._pass_lists(old_name, new_name);
  PERFORM outbox._keep_exclusions(new_name, ended.relname, kept.exclude, kept.renamed)
  FROM outbox._ended_capture ended, outbox._exclusions_in(ended.arguments) kept WHERE ended.schema = old_name;
  PERFORM outbox._name_differs(named.oid)
  FROM outbox._table_names AS named
  JOIN outbox._captured AS earlier USING (schema, relname)
  WHERE named.schema = new_name AND named.oid <> earlier.source;
END
$$;
COMMENT ON FUNCTION outbox._names_differ IS
  'outbox._name_differs() for the tables of a renamed schema; its new name also gets what was kept for the old one';

CREATE FUNCTION outbox._after_drop(source oid, name text, leaves_rows boolean) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  successor oid := (SELECT n.oid FROM outbox._captured m JOIN outbox._table_names n USING (schema, relname) WHERE m.source = $1);
BEGIN
  PERFORM outbox._forget_backfill($1);
  -- The table may have been renamed since it was captured, and a new one may take either name.
  PERFORM outbox._keep_exclusions(last_name[1], last_name[2], kept.exclude, kept.renamed)
  FROM outbox._captured m, outbox._exclusions_in(m.arguments) kept, parse_ident($2) last_name
  WHERE m.source = $1 AND (m.schema, m.relname) <> (last_name[1]::name, last_name[2]::name);
  IF successor IS NOT NULL THEN
    PERFORM outbox._name_differs(successor);
  ELSIF leaves_rows THEN
    RAISE WARNING USING
      MESSAGE = format('the rows of dropped table %s stay on topic "%s"', $2,
                       (SELECT (outbox._trigger_arguments(m.arguments))[1] FROM outbox._captured m WHERE m.source = $1)),
      HINT = 'If another table takes its name, outbox.captures.problem says what to run.';
  ELSE
    PERFORM outbox._forget_capture($1);
  END IF;
END
$$;
COMMENT ON FUNCTION outbox._after_drop IS 'a captured table was dropped';

CREATE FUNCTION outbox._begin_capture(source oid, arguments bytea, condition text, names_columns boolean) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp SET jit = off SET plan_cache_mode = force_generic_plan
AS $$
BEGIN
  PERFORM outbox._remember_capture($1, '', '', $2, $3, '{}');
  PERFORM outbox._settle_names($1, $4), outbox._remember_start($1, (outbox._exclusions_in($2)).topic);
  DELETE FROM outbox._ended_capture ended
  USING outbox._partition_trees tree JOIN outbox._table_names member ON member.oid = ANY (tree.members)
  WHERE tree.source = $1 AND (ended.schema, ended.relname) = (member.schema, member.relname);
END
$$;
COMMENT ON FUNCTION outbox._begin_capture IS 'outbox.capture() has made the triggers of a table';

-- The exclusions are kept under the name that the table was captured with, too.
CREATE FUNCTION outbox._forget_capture(source oid) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
DECLARE
  topic text := (SELECT (outbox._trigger_arguments(m.arguments))[1] FROM outbox._captured m WHERE m.source = $1);
BEGIN
  PERFORM outbox._keep_exclusions(m.schema, m.relname, kept.exclude, kept.renamed)
  FROM outbox._captured m, outbox._exclusions_in(m.arguments) kept WHERE m.source = $1;
  DELETE FROM outbox._captured m WHERE m.source = $1;
  PERFORM outbox._forget_backfill($1);
  -- A table that has got the trigger of a parent is not left out.
  PERFORM outbox._remember_end(source)
  WHERE NOT EXISTS (SELECT FROM pg_trigger WHERE tgrelid = source AND tgfoid = 'outbox._capture'::regproc);
  IF topic IN (SELECT h.topic FROM outbox._held_topic h) THEN
    RAISE WARNING USING
      MESSAGE = format('earlier changes are still parked for topic "%s", and are published when Kafka takes them', topic),
      HINT = 'If they must not be published, let an operator make them dead letters and discard them.';
  END IF;
END
$$;
COMMENT ON FUNCTION outbox._forget_capture IS 'a capture has ended';
