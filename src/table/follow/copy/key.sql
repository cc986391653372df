-- Gives a table that the follower has created the key of a description, together with its columns (columns.sql).

CREATE FUNCTION outbox._has_new_key(was jsonb, now jsonb) RETURNS boolean
LANGUAGE sql IMMUTABLE STRICT SET search_path = pg_catalog, pg_temp AS $$
  SELECT was -> 'key' <> now -> 'key'
      OR was -> 'id' = now -> 'id'
         AND EXISTS (SELECT FROM outbox._columns_in(was) AS old JOIN outbox._columns_in(now) AS new USING (name)
                     WHERE now -> 'key' ? name AND old.id <> new.id)
$$;
COMMENT ON FUNCTION outbox._has_new_key IS 'whether the key of a description has other columns or names';

-- The task may have to wait for hours, and each try of the ALTER TABLE would lock readers out.
CREATE FUNCTION outbox._lacks_key(relation regclass, was jsonb, now jsonb) RETURNS boolean
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp AS $$
  SELECT CASE WHEN outbox._finds_rows_as(relowner, format(
                     'SELECT FROM ONLY %s WHERE num_nulls(%s) > 0 LIMIT 1', relation, key.columns)) THEN true
              ELSE outbox._finds_rows_as(relowner, format(
                     'SELECT FROM ONLY %s GROUP BY %s HAVING count(*) > 1 LIMIT 1', relation, key.columns)) END
  FROM pg_class,
       (SELECT string_agg(coalesce(quote_ident(old_name), 'NULL') || '::text', ', ') AS columns,
               every(old_name IS NOT NULL AND was -> 'key' ? old_name)
                 AND count(*) = jsonb_array_length(was -> 'key') AS is_same
        FROM outbox._column_changes(relation, was, now)
        WHERE now -> 'key' ? new_name) AS key
  WHERE oid = relation AND key.columns IS NOT NULL AND NOT key.is_same
$$;
COMMENT ON FUNCTION outbox._lacks_key IS 'true if rows have no value for a new key, or the same one; only reads them';

CREATE FUNCTION outbox._alter_key(relation regclass, key text[], former_key smallint[]) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  numbers constant smallint[] := outbox._column_numbers(relation, key);
  present pg_constraint := (SELECT primary_key FROM pg_constraint AS primary_key
                            WHERE conrelid = relation AND contype = 'p');
BEGIN
  IF present.conkey = numbers OR key = '{}' AND former_key = '{}' THEN
    RETURN;
  END IF;
  PERFORM outbox._as_owner_of(relation, 'ALTER TABLE %s DROP CONSTRAINT %I', present.conname) WHERE present.oid > 0;
  PERFORM outbox._as_owner_of(relation, 'ALTER TABLE %s ALTER %I DROP NOT NULL', attname)
  FROM pg_attribute
  WHERE attrelid = relation AND attnum = ANY (former_key) AND NOT attisdropped;
  PERFORM outbox._as_owner_of(relation, 'ALTER TABLE %s ADD PRIMARY KEY (%s)', string_agg(quote_ident(name), ', '))
  FROM unnest(key) AS name
  HAVING count(*) > 0;
END
$$;
COMMENT ON FUNCTION outbox._alter_key IS 'gives a table this primary key';

-- Rows that have no value for a new key cannot stay. They go only when the topic has all of them under that key.
CREATE FUNCTION outbox._fit_table(relation regclass, was jsonb, now jsonb, OUT is_emptied boolean,
                                  OUT set_aside jsonb)
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  former_key constant smallint[] := outbox._column_numbers(relation, outbox._key_in(was));
  what constant text := 'the original has a key that the rows of this table do not have';
  gate outbox._gate;
BEGIN
  PERFORM outbox._check_column_changes(relation, was, now);
  IF outbox._has_new_key(was, now) AND outbox._lacks_key(relation, was, now) THEN
    RAISE not_null_violation;
  END IF;
  PERFORM outbox._lock_views(relation, array_agg(old_name)) FROM outbox._column_changes(relation, was, now)
  WHERE is_retyped AND new_name IS NOT NULL;
  set_aside := outbox._set_columns_aside(relation, was, now);
  PERFORM outbox._alter_columns(relation, was, now), outbox._alter_key(relation, outbox._key_in(now), former_key);
  is_emptied := false;
EXCEPTION WHEN not_null_violation OR unique_violation THEN
  gate := outbox._gate_of(relation);
  IF now -> 'sending' = 'true' THEN
    RAISE object_in_use USING MESSAGE = 'it waits until the original has sent its rows with their new key';
  END IF;
  PERFORM outbox._stop_altering(what, 'It waits for the original, which has yet to send all rows again.',
                                'outbox.captures there says what to do.')
  WHERE gate.topic_state = 'filling';
  PERFORM outbox._stop_altering(what, CASE
            WHEN outbox._users_columns(relation, was, now) <> '{}' THEN 'The values of your columns would be lost.'
            WHEN gate.may_delete_rows IS NOT TRUE OR now -> 'rows_since' IS NOT DISTINCT FROM was -> 'rows_since'
              THEN 'The topic may lack some of them.' END,
          format('Save what you need in another table. To delete all rows and fill it anew, run: TRUNCATE %s;',
                 relation));
  PERFORM outbox._as_owner_of(relation, 'TRUNCATE ONLY %s');
  PERFORM outbox._alter_columns(relation, was, now), outbox._alter_key(relation, outbox._key_in(now), former_key);
  is_emptied := true;
END
$$;
COMMENT ON FUNCTION outbox._fit_table IS 'makes all changes of columns and key, or none';
