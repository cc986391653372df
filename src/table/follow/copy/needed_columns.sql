-- A column that the original drops is *needed* while an object of the user's depends on it. It then stays as a column
-- of the user's, with a problem, and the rest of the table follows.

-- DROP COLUMN removes indexes and constraints even without CASCADE. An index without another column may go with it.
CREATE FUNCTION outbox._dependents(relation regclass, column_name text) RETURNS text
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
  SELECT string_agg(DISTINCT coalesce(pg_describe_object('pg_class'::regclass, rule.ev_class, 0),
                                      pg_describe_object(classid, objid, objsubid)), ', ')
  FROM pg_depend AS link
  JOIN pg_attribute ON attrelid = refobjid AND attnum = refobjsubid
  LEFT JOIN pg_rewrite AS rule ON (rule.tableoid, rule.oid) = (classid, objid) AND rule.ev_class <> relation
  WHERE refclassid = 'pg_class'::regclass AND refobjid = relation AND attname = column_name
    AND NOT EXISTS (SELECT FROM pg_constraint WHERE (tableoid, oid) = (classid, objid) AND contype IN ('p', 'n'))
    AND NOT EXISTS (SELECT FROM pg_attrdef WHERE (tableoid, oid) = (classid, objid) AND adnum = attnum)
    AND NOT (classid = 'pg_class'::regclass
             AND EXISTS (SELECT FROM pg_index WHERE indexrelid = objid)
             AND NOT EXISTS (SELECT FROM pg_depend
                             WHERE (classid, objid) = (link.classid, link.objid) AND refobjsubid NOT IN (0, attnum)))
$$;
COMMENT ON FUNCTION outbox._dependents IS 'the objects of the user that the drop of a column would take along, or NULL';

-- A column cannot stay if the original has given its name to another one.
CREATE FUNCTION outbox._needed_columns(relation regclass, was jsonb, now jsonb) RETURNS text[]
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  RETURN ARRAY(SELECT old_name FROM outbox._column_changes(relation, was, now)
               WHERE was -> 'columns' <> now -> 'columns'
                 AND new_name IS NULL
                 AND old_name NOT IN (SELECT name FROM outbox._columns_in(now))
                 AND outbox._dependents(relation, old_name) IS NOT NULL);
END
$$;
COMMENT ON FUNCTION outbox._needed_columns IS 'the dropped columns that stay';

-- The number tells the column from one of its name that a person has added later.
CREATE FUNCTION outbox._note_needed(its_mirror text, relation regclass, name text) RETURNS void
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp AS $$
  DELETE FROM outbox._mirror_difference WHERE (mirror, cause, subject) = (its_mirror, 'column_needed', name);
  INSERT INTO outbox._mirror_difference (mirror, cause, subject, other, column_number)
  SELECT its_mirror, 'column_needed', name, outbox._dependents(relation, name), attnum
  FROM pg_attribute
  WHERE attrelid = relation AND attname = name;
  SELECT outbox._wake_alerts();
$$;
COMMENT ON FUNCTION outbox._note_needed IS 'sets the problem of a dropped column that stays';

CREATE VIEW outbox._unneeded_columns AS
SELECT stored.id, target::oid AS relation, subject AS name
FROM outbox._mirror_difference AS stored
JOIN outbox._mirror ON name = mirror
WHERE cause = 'column_needed'
  AND (SELECT outbox._dependents(target, subject) IS NULL AND (outbox._gate_of(target)).may_drop_values
       FROM pg_catalog.pg_attribute
       WHERE (attrelid, attnum, attname) = (target, column_number, subject::name));
COMMENT ON VIEW outbox._unneeded_columns IS 'the dropped columns that have stayed, and may go now';

CREATE FUNCTION outbox._drop_unneeded_columns(copy regclass) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  unneeded record;
BEGIN
  FOR unneeded IN SELECT * FROM outbox._unneeded_columns WHERE relation = copy LOOP
    DELETE FROM outbox._mirror_difference WHERE id = unneeded.id;
    PERFORM outbox._as_owner_of(copy, 'ALTER TABLE %s DROP %I', unneeded.name) WHERE FOUND;
  END LOOP;
END
$$;
COMMENT ON FUNCTION outbox._drop_unneeded_columns IS 'drops them, unless a person has just accepted them';
