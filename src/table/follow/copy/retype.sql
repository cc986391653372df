-- Changes the types of a copy's columns. PostgreSQL rebuilds the user's indexes and constraints, and views.sql the
-- views. `new_types` is a JSON object with the type for each name.

-- The original sends all rows again after such a change, so values that have no cast are not needed. With kept rows a
-- column that has such values was set aside before, so there the error is that of an index or a constraint.
--
-- Without a COLLATE clause the column would lose a collation that a person has given it.
CREATE FUNCTION outbox._retype_column(relation regclass, name text, type text) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  collate_clause constant text := (
    SELECT 'COLLATE ' || attcollation::regcollation
    FROM pg_attribute
    JOIN pg_type AS old ON old.oid = atttypid
    JOIN pg_type AS new ON new.oid = type::regtype
    WHERE attrelid = relation AND attname = name AND attcollation <> old.typcollation AND new.typcollation <> 0);
BEGIN
  PERFORM outbox._as_owner_of(relation, 'ALTER TABLE %s ALTER %I TYPE %s %s USING %2$I::%3$s',
                              name, type, collate_clause);
EXCEPTION WHEN data_exception OR cannot_coerce OR syntax_error THEN
  PERFORM outbox._stop_altering(format('column %I has the type %s at the original', _retype_column.name, type),
                                'Its values have no cast to it, and rows without a key are not sent again.',
                                'Change the column yourself.')
  FROM outbox._mirror
  WHERE target = relation AND key = '{}';
  IF NOT (outbox._gate_of(relation)).may_drop_values AND outbox._loses_values(relation, name, NULL) THEN
    RAISE;
  END IF;
  PERFORM outbox._as_owner_of(relation, 'ALTER TABLE %s ALTER %I TYPE %s %s USING NULL', name, type, collate_clause);
  PERFORM outbox._note_unfilled(relation, name);
END
$$;
COMMENT ON FUNCTION outbox._retype_column IS 'changes the type of a column, and keeps its values if it can';

CREATE FUNCTION outbox._rebuilt_objects(relation regclass, columns text[]) RETURNS text
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
  SELECT string_agg(DISTINCT pg_describe_object(classid, objid, objsubid), ' or ')
  FROM pg_depend
  WHERE (refclassid, refobjid) = ('pg_class'::regclass, relation)
    AND refobjsubid = ANY (outbox._column_numbers(relation, columns))
    AND NOT EXISTS (SELECT FROM pg_constraint WHERE (tableoid, oid) = (classid, objid) AND contype IN ('p', 'n'))
$$;
COMMENT ON FUNCTION outbox._rebuilt_objects IS 'the objects of the user that depend on these columns, or NULL';

-- PostgreSQL's error does not name the view or index. Its text may quote the value of a row, unless it is about
-- definitions. An object that an extension has made depend on the column causes an internal error. The settings make
-- the constants of a view come back as they were.
CREATE FUNCTION outbox._retype_under_views(relation regclass, new_types jsonb) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp SET DateStyle = 'ISO, MDY' SET extra_float_digits = 1
SET array_nulls = on
AS $$
DECLARE
  names constant text[] := ARRAY(SELECT jsonb_object_keys(new_types));
  views constant regclass[] := outbox._lock_views(relation, names);
  saved constant jsonb[] := ARRAY(SELECT outbox._save_view(unnest(views)));
  suspect text;
  detail text;
BEGIN
  FOR place IN REVERSE cardinality(views)..1 LOOP
    suspect := 'view ' || views[place];
    PERFORM outbox._as_owner_of(views[place], 'DROP VIEW %s');
  END LOOP;
  suspect := outbox._rebuilt_objects(relation, names);
  PERFORM outbox._retype_column(relation, key, value) FROM jsonb_each_text(new_types);
  FOR place IN 1..cardinality(views) LOOP
    suspect := 'view ' || (saved[place] ->> 'name');
    PERFORM outbox._restore_view(saved[place]);
  END LOOP;
EXCEPTION WHEN syntax_error_or_access_rule_violation OR dependent_objects_still_exist OR feature_not_supported
               OR data_exception OR unique_violation OR check_violation OR foreign_key_violation OR internal_error THEN
  GET STACKED DIAGNOSTICS detail = PG_EXCEPTION_DETAIL;
  PERFORM outbox._stop_altering(
    (SELECT string_agg(format('column %I has the type %s', key, value), ' and ') FROM jsonb_each_text(new_types))
      || ' at the original',
    'In its way: ' || suspect || ', which cannot be created anew (' || CASE
      WHEN SQLSTATE = '2BP01' THEN coalesce(nullif(detail, ''), SQLERRM)
      WHEN SQLSTATE LIKE '22%' THEN 'a value does not fit the new type'
      WHEN SQLSTATE NOT LIKE 'XX%' OR starts_with(SQLERRM, 'unexpected object') THEN SQLERRM END || ').',
    'Drop or change that.');
  RAISE;
END
$$;
COMMENT ON FUNCTION outbox._retype_under_views IS 'drops the views on columns, changes the types, and restores them';

-- A task that fails is tried again every few seconds, and each try would lock readers out for a rewrite of the table.
-- So the change is first tried without rows. The trial always ends in an error, which brings the rows back.
CREATE FUNCTION outbox._retype_columns(relation regclass, new_types jsonb) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  names constant text[] := ARRAY(SELECT jsonb_object_keys(new_types));
  analyzed constant text := (SELECT string_agg(quote_ident(name), ', ') FROM unnest(names) AS name, pg_class
                             WHERE oid = relation AND reltuples > 0);
BEGIN
  IF outbox._dependent_views(relation, names) <> '{}' AND NOT EXISTS (SELECT FROM pg_trigger WHERE tgrelid = relation)
  THEN
    BEGIN
      PERFORM outbox._as_owner_of(relation, 'TRUNCATE ONLY %s');
      PERFORM outbox._retype_under_views(relation, new_types);
      RAISE no_data_found;
    EXCEPTION WHEN no_data_found THEN
      NULL;
    END;
  END IF;
  PERFORM outbox._retype_under_views(relation, new_types);
  -- PostgreSQL has dropped their statistics, and autovacuum would come only after many changes.
  PERFORM outbox._as_owner_of(relation, 'ANALYZE %s (%s)', analyzed) WHERE analyzed IS NOT NULL;
END
$$;
COMMENT ON FUNCTION outbox._retype_columns IS 'changes the types of columns; an error that names what is in the way';

-- outbox creates no collation, so it asks for one. The difference is a finding only while the column lacks it.
CREATE FUNCTION outbox._note_collations(its_mirror text, description jsonb) RETURNS void
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp AS $$
  DELETE FROM outbox._mirror_difference
  WHERE (mirror, cause) = (its_mirror, 'collation_missing')
    AND NOT description -> 'columns' @> jsonb_build_array(jsonb_build_object('name', subject, 'collation', other));
  SELECT outbox._mirror_differs(its_mirror, 'collation_missing', name, "collation")
  FROM jsonb_to_recordset(description -> 'columns') AS (name text, "collation" text)
  WHERE "collation" IS NOT NULL;
$$;
COMMENT ON FUNCTION outbox._note_collations IS 'stores which columns have a nondeterministic collation at the original';
