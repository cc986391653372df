-- Gives a table that the follower has created the columns of a description. `was` is the description that the table
-- has, and `now` the new one. Names and values are only ever quoted, and types are looked up, never pasted.

CREATE FUNCTION outbox._local_type(type text, modifier integer, is_array boolean, extension text, fallback text)
RETURNS text
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
  SELECT coalesce(min(format_type(known.oid, CASE WHEN typmodin <> 0 THEN greatest(modifier, -1) END)),
                  CASE fallback WHEN 'jsonb' THEN 'jsonb' ELSE 'text' END)
         || CASE WHEN is_array THEN '[]' ELSE '' END
  FROM pg_type AS known
  WHERE typname = type::name
    AND typtype IN ('b', 'r', 'm')
    AND typarray <> 0
    AND CASE WHEN extension IS NULL THEN typnamespace = 'pg_catalog'::regnamespace AND typname !~ '^(reg|aclitem$)'
             ELSE EXISTS (SELECT FROM pg_depend JOIN pg_extension ON pg_extension.oid = refobjid
                          WHERE classid = 'pg_type'::regclass AND objid = known.oid AND deptype = 'e'
                            AND extname = extension AND extname <> 'outbox') END
$$;
COMMENT ON FUNCTION outbox._local_type IS 'the type that a described column gets in this database, as SQL names it';

-- Another table has other ids, so its columns are paired by their names. A column that a person has removed is a new
-- one, unless it was given the very name that it has now. A type stays as long as its description does.
CREATE FUNCTION outbox._column_changes(relation regclass, was jsonb, now jsonb)
RETURNS TABLE (old_name text, new_name text, type text, is_retyped boolean)
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
  SELECT present.attname::text, new.name, local.type,
         (old.type, old.modifier, old."array") IS DISTINCT FROM (new.type, new.modifier, new."array")
           AND format_type(present.atttypid, present.atttypmod) <> local.type
  FROM outbox._columns_in(was) AS old
  FULL JOIN outbox._columns_in(now) WITH ORDINALITY AS new
    ON CASE WHEN was -> 'id' = now -> 'id' THEN old.id ELSE old.name END
     = CASE WHEN was -> 'id' = now -> 'id' THEN new.id ELSE new.name END
  LEFT JOIN LATERAL (
    SELECT * FROM pg_attribute
    WHERE attrelid = relation AND attnum > 0
      AND attname IN (old.name, (SELECT former_names ->> old.name FROM outbox._mirror
                                 WHERE target = relation AND former_names ->> old.name = new.name))
    ORDER BY attname <> old.name
    LIMIT 1) AS present ON true,
  outbox._local_type(new.type, new.modifier, new."array", new.extension, new.fallback) AS local (type)
  WHERE coalesce(present.attname, new.name) IS NOT NULL
  ORDER BY new.ordinality
$$;
COMMENT ON FUNCTION outbox._column_changes IS 'old_name is NULL for a column to add, and new_name for one to drop';

-- The owner may have added constraints and indexes, whose functions must not run with more rights than it has.
CREATE FUNCTION outbox._as_owner_of(relation regclass, statement text, VARIADIC arguments text[] DEFAULT '{}')
RETURNS void
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp AS $$
  SELECT outbox._run_as((SELECT relowner FROM pg_class WHERE oid = relation),
                        format(statement, VARIADIC relation::text || arguments))
$$;
COMMENT ON FUNCTION outbox._as_owner_of IS
  'runs a statement as the owner of a table; its first placeholder is the table';

CREATE FUNCTION outbox._stop_altering(what text, obstacle text, advice text) RETURNS void
LANGUAGE plpgsql STRICT SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  RAISE object_not_in_prerequisite_state USING MESSAGE = what, DETAIL = obstacle, HINT = advice;
END
$$;
COMMENT ON FUNCTION outbox._stop_altering IS 'the error for what stands in the way; nothing if obstacle is NULL';

CREATE FUNCTION outbox._users_columns(relation regclass, was jsonb, now jsonb) RETURNS text[]
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
  SELECT ARRAY(SELECT attname::text FROM pg_attribute WHERE attrelid = relation AND attnum > 0 AND NOT attisdropped
               EXCEPT
               SELECT old_name FROM outbox._column_changes(relation, was, now))
$$;
COMMENT ON FUNCTION outbox._users_columns IS 'the columns that the follower has not created';

CREATE FUNCTION outbox._check_column_changes(relation regclass, was jsonb, now jsonb) RETURNS void
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp AS $$
  SELECT outbox._stop_altering(format('column %I was replaced by a new one at the original', old_name),
                               'In its way: ' || outbox._dependents(relation, old_name) || '.',
                               'Remove that, or change the column yourself.')
  FROM outbox._column_changes(relation, was, now)
  WHERE new_name IS NULL;
  SELECT outbox._stop_altering(format('the original has a column %I now', name),
                               'A column of yours has that name.', 'Rename or drop yours.')
  FROM unnest(outbox._users_columns(relation, was, now)) AS name
  JOIN outbox._columns_in(now) USING (name);
$$;
COMMENT ON FUNCTION outbox._check_column_changes IS 'an error if a change would touch something of the user''s';

CREATE FUNCTION outbox._holds_for_all_rows(relation regclass, condition text) RETURNS boolean
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  PERFORM outbox._as_owner_of(relation, 'ALTER TABLE %s ADD CONSTRAINT outbox_probe CHECK (%s)', condition);
  PERFORM outbox._as_owner_of(relation, 'ALTER TABLE %s DROP CONSTRAINT outbox_probe');
  RETURN true;
EXCEPTION WHEN check_violation OR data_exception OR cannot_coerce OR syntax_error THEN
  RETURN false;
END
$$;
COMMENT ON FUNCTION outbox._holds_for_all_rows IS 'tests a condition as the owner of a table, and keeps it locked';

-- A cast may round or cut a value without an error, so each value must also come back as it was.
CREATE FUNCTION outbox._loses_values(relation regclass, name text, new_type text) RETURNS boolean
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp AS $$
  SELECT CASE WHEN atttypid = 'varchar'::regtype AND new_type ~ '^(text|character varying[(0-9)]*)$'
                   AND (new_type !~ '[0-9]' OR atttypmod - 4 BETWEEN 0 AND substring(new_type FROM '[0-9]+')::integer)
                THEN false  -- A longer text needs no scan.
              WHEN outbox._holds_for_all_rows(relation, format('%I IS NULL', name)) THEN false
              WHEN new_type IS NULL THEN true
              ELSE NOT outbox._holds_for_all_rows(relation, format('%I::%s::%s::text = %1$I::text', name, new_type,
                                                                   format_type(atttypid, atttypmod))) END
  FROM pg_attribute
  WHERE attrelid = relation AND attname = name
$$;
COMMENT ON FUNCTION outbox._loses_values IS 'whether a column loses a value by this type, or without one by a drop';

-- Such a column is the user's from now on, and no field reaches it under one of its former names.
CREATE FUNCTION outbox._set_columns_aside(relation regclass, was jsonb, now jsonb, OUT new_names jsonb)
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  change record;
  aside text;
BEGIN
  FOR change IN SELECT * FROM outbox._column_changes(relation, was, now) WHERE new_name IS NULL OR is_retyped LOOP
    EXIT WHEN (outbox._gate_of(relation)).may_drop_values;
    CONTINUE WHEN NOT outbox._loses_values(relation, change.old_name,
                                           CASE WHEN change.new_name IS NOT NULL THEN change.type END);
    -- Views would follow the rename, and show old values.
    PERFORM outbox._stop_altering(format('column %I has the type %s at the original', change.old_name, change.type),
                                  'Kept rows would lose values by it, so it is to be set aside. In its way: '
                                    || outbox._dependents(relation, change.old_name) || '.',
                                  'Remove that, or change the column yourself.');
    aside := outbox._former_name(change.old_name, ARRAY(SELECT attname::text FROM pg_attribute WHERE attrelid = relation
                                                        UNION ALL
                                                        SELECT name FROM outbox._columns_in(now)));
    PERFORM outbox._as_owner_of(relation, 'ALTER TABLE %s RENAME %I TO %I', change.old_name, aside);
    UPDATE outbox._mirror
    SET former_names = former_names - ARRAY(SELECT key FROM jsonb_each_text(former_names) WHERE value = aside)
    WHERE target = relation;
    new_names := coalesce(new_names, '{}') || jsonb_build_object(change.old_name, aside);
  END LOOP;
END
$$;
COMMENT ON FUNCTION outbox._set_columns_aside IS 'renames the columns that would lose values which the gate protects';

CREATE FUNCTION outbox._former_name(name text, taken text[]) RETURNS text
LANGUAGE sql IMMUTABLE SET search_path = pg_catalog, pg_temp
AS $$ SELECT outbox._free_name(left(name, 50 * length(name) / octet_length(name)) || '_former', '_', taken) $$;
COMMENT ON FUNCTION outbox._former_name IS 'the name of a table or column that is set aside';

CREATE FUNCTION outbox._note_unfilled(relation regclass, column_name text) RETURNS void
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$ SELECT outbox._mirror_differs(name, 'unfilled', column_name) FROM outbox._mirror WHERE target = relation $$;
COMMENT ON FUNCTION outbox._note_unfilled IS 'a column lacks values that the topic has';

CREATE FUNCTION outbox._literal_of(json_text text, type oid) RETURNS text
LANGUAGE c STABLE STRICT AS 'MODULE_PATHNAME', 'outbox_literal_of';
COMMENT ON FUNCTION outbox._literal_of IS 'the text that a mirror gives the input function of a type for a value';

-- The rows get the value as those of the original did, without a rewrite. The settings are those of a capture.
CREATE FUNCTION outbox._add_column(relation regclass, name text, type text, absent text) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp SET DateStyle = 'ISO, MDY'
SET IntervalStyle = 'postgres' SET lc_monetary = 'C' SET array_nulls = on SET xmloption = content
AS $$
BEGIN
  IF absent IS NOT NULL THEN
    BEGIN
      PERFORM outbox._as_owner_of(relation, 'ALTER TABLE %s ADD %I %s DEFAULT %L',
                                  name, type, outbox._literal_of(absent, type::regtype));
      PERFORM outbox._as_owner_of(relation, 'ALTER TABLE %s ALTER %I DROP DEFAULT', name);
      RETURN;
    EXCEPTION WHEN data_exception THEN
      PERFORM outbox._note_unfilled(relation, name);
    END;
  END IF;
  PERFORM outbox._as_owner_of(relation, 'ALTER TABLE %s ADD %I %s', name, type);
END
$$;
COMMENT ON FUNCTION outbox._add_column IS 'adds a column, with the value that it has in the records that lack it';

-- Two columns may have swapped their names, so each renamed one first gets a name that nothing has.
CREATE FUNCTION outbox._alter_columns(relation regclass, was jsonb, now jsonb) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  mirror constant outbox._mirror := (SELECT stored FROM outbox._mirror AS stored WHERE target = relation);
  change record;
  new_types jsonb := '{}';
BEGIN
  FOR change IN
    SELECT changed.*, new.former, new.absent, makes_room, md5(old_name) AS interim
    FROM outbox._column_changes(relation, was, now) WITH ORDINALITY AS changed
    LEFT JOIN outbox._columns_in(now) AS new ON new.name = new_name,
         unnest('{true, false}'::boolean[]) AS makes_room
    ORDER BY makes_room DESC, ordinality
  LOOP
    IF change.makes_room THEN
      PERFORM outbox._as_owner_of(relation, 'ALTER TABLE %s DROP %I', change.old_name) WHERE change.new_name IS NULL;
      PERFORM outbox._as_owner_of(relation, 'ALTER TABLE %s RENAME %I TO %I', change.old_name, change.interim)
      WHERE change.old_name <> change.new_name;
    ELSIF change.old_name IS NULL THEN
      PERFORM outbox._add_column(relation, change.new_name, change.type, change.absent);
      PERFORM outbox._note_unfilled(relation, change.new_name)
      WHERE change.former && (mirror.left_out || mirror.fields);
    ELSIF change.new_name IS NOT NULL THEN
      PERFORM outbox._as_owner_of(relation, 'ALTER TABLE %s RENAME %I TO %I', change.interim, change.new_name)
      WHERE change.old_name <> change.new_name;
      IF change.is_retyped THEN
        new_types := new_types || jsonb_build_object(change.new_name, change.type);
      END IF;
      -- Early records that have not waited have lost this field, or were made to fit the old type. A mirror
      -- cannot tell that it rounds an interval.
      PERFORM outbox._note_unfilled(relation, change.new_name)
      WHERE change.old_name <> change.new_name AND change.former && mirror.left_out
         OR change.is_retyped AND mirror.key <> '{}'
            AND (NOT now ? 'as_of' OR NOT isfinite(mirror.awaits_since) OR starts_with(change.type, 'interval'));
    END IF;
  END LOOP;
  PERFORM outbox._retype_columns(relation, new_types) WHERE new_types <> '{}';
END
$$;
COMMENT ON FUNCTION outbox._alter_columns IS 'drops, renames, adds and retypes columns';
