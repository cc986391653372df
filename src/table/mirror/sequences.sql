-- A mirror writes the values of the original and draws none from a sequence. When it ends, the application's first
-- INSERT would get a value that a row has already.

CREATE VIEW outbox._column_sequences AS
SELECT dependency.refobjid AS sequence, its_default.adrelid AS target, its_default.adnum AS attnum
FROM pg_catalog.pg_attrdef AS its_default
JOIN pg_catalog.pg_depend AS dependency
  ON dependency.classid = 'pg_attrdef'::regclass AND dependency.objid = its_default.oid
WHERE dependency.refclassid = 'pg_class'::regclass
UNION
SELECT objid, refobjid, refobjsubid
FROM pg_catalog.pg_depend
WHERE classid = 'pg_class'::regclass AND refclassid = 'pg_class'::regclass AND deptype = 'i';
COMMENT ON VIEW outbox._column_sequences IS 'the relations that the default or the identity of a column uses';

-- A statement returns a row only if it has moved the sequence, which never goes back or out of its range.
CREATE FUNCTION outbox._sequence_moves(mirrored regclass, schema regnamespace)
RETURNS TABLE (sequence text, statement text, owner oid, may_run boolean)
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
  SELECT seqrelid::regclass::text,
         format('SELECT pg_catalog.setval(%1$L, farthest) '
                'FROM (SELECT pg_catalog.%2$s(%3$I) AS farthest FROM %4$s '
                'WHERE %3$I OPERATOR(pg_catalog.>=) %5$L::bigint AND %3$I OPERATOR(pg_catalog.<=) %6$L::bigint) t, '
                '%1$s s WHERE farthest OPERATOR(pg_catalog.%7$s) s.last_value',
                seqrelid::regclass, CASE WHEN seqincrement > 0 THEN 'max' ELSE 'min' END, attname, mirror.target,
                seqmin, seqmax, CASE WHEN seqincrement > 0 THEN '>=' ELSE '<=' END),
         its_table.relowner,
         has_sequence_privilege(its_table.relowner, seqrelid, 'UPDATE')
           AND has_sequence_privilege(its_table.relowner, seqrelid, 'SELECT')
           AND has_column_privilege(its_table.relowner, mirror.target, attname, 'SELECT')
           AND has_schema_privilege(its_table.relowner, its_table.relnamespace, 'USAGE')
           AND has_schema_privilege(its_table.relowner, its_sequence.relnamespace, 'USAGE')
  FROM outbox._mirror AS mirror
  JOIN pg_class AS its_table ON its_table.oid = mirror.target
  JOIN outbox._column_sequences AS used ON used.target = mirror.target
  JOIN pg_sequence ON seqrelid = used.sequence
  JOIN pg_class AS its_sequence ON its_sequence.oid = seqrelid
  JOIN pg_attribute ON attrelid = mirror.target AND pg_attribute.attnum = used.attnum
  WHERE (mirror.target = mirrored OR its_table.relnamespace = schema)
    AND atttypid = ANY ('{smallint, integer, bigint}'::regtype[])
  ORDER BY 1
$$;
COMMENT ON FUNCTION outbox._sequence_moves IS
  'for a mirror or those of a schema: the statements that move the sequences of their columns past their rows';
