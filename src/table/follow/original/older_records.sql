-- A description says how an older record is read as a row of today. Each column has its `former` names, and `absent`,
-- its value in the records that lack it. A migration is *light* if that is enough, and otherwise *heavy*.

-- PostgreSQL keeps the constant default of a new column beside each partition, until that is rewritten. A partition
-- that lacks it and still has its first file is younger than the column.
--
-- The settings are those of a capture. A user's cast to json must not run with our rights, so an enum is read as text,
-- and a composite type has no answer.
CREATE FUNCTION outbox._absent_value(added outbox._described_columns) RETURNS text
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp SET TimeZone = 'UTC' SET DateStyle = 'ISO, MDY'
SET IntervalStyle = 'postgres' SET extra_float_digits = 1 SET bytea_output = 'hex' SET lc_monetary = 'C'
SET array_nulls = on
AS $$
  SELECT min(value)
  FROM outbox._partition_trees AS tree
  JOIN pg_class AS leaf ON leaf.oid = ANY (tree.members) AND relkind = 'r'
  JOIN pg_attribute ON attrelid = leaf.oid AND attname = added.name::name,
       outbox._describe_type(atttypid, atttypmod) AS type,
       outbox._value_type(atttypid, atttypmod),
  LATERAL (SELECT CASE WHEN type @> '{"type": "jsonb"}' AND family <> 'jsonb'::regtype::oid::text THEN NULL
                       WHEN NOT type @> '{"type": "text"}' THEN array_to_json(attmissingval) -> 0
                       WHEN is_array THEN to_json((attmissingval::text::text[])[1]::text[])
                       ELSE to_json((attmissingval::text::text[])[1]) END::text AS value) AS its
  WHERE tree.source = added.source AND (atthasmissing OR relfilenode <> leaf.oid)
  HAVING count(value) = count(*) AND count(DISTINCT value) = 1 AND max(octet_length(value)) <= 10000
$$;
COMMENT ON FUNCTION outbox._absent_value IS 'the JSON of the value that a new column has got in all rows, or NULL';

-- A column that the table had before it was published may have any values.
CREATE FUNCTION outbox._with_past(original outbox._originals, columns jsonb) RETURNS jsonb
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
  WITH was AS (SELECT * FROM jsonb_populate_recordset(NULL::outbox._described_columns, original.described_columns))
  SELECT coalesce(jsonb_agg(to_jsonb(now) || jsonb_build_object(
           'former', CASE WHEN was.name <> now.name THEN was.former || was.name ELSE was.former END,
           'absent', CASE WHEN was.id IS NOT NULL THEN was.absent
                          WHEN now.number > (SELECT max(coalesce(last_number, number)) FROM was)
                            THEN outbox._absent_value(now) END) ORDER BY now.number), '[]')
  FROM jsonb_populate_recordset(NULL::outbox._described_columns, columns) AS now
  LEFT JOIN was USING (id)
$$;
COMMENT ON FUNCTION outbox._with_past IS 'adds former and absent to the present columns of a table';

-- A migration looks light when it is made. It turns out heavy if its value is lost before it is described, if records
-- may have a name that was never described, or if that name has meant another column.
CREATE FUNCTION outbox._note_unexplained(original outbox._originals, columns jsonb) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan
AS $$
BEGIN
  UPDATE outbox._difference AS stored
  SET cause = 'column_unexplained', subjects = ARRAY[quote_ident(described.name)]
  FROM jsonb_populate_recordset(NULL::outbox._described_columns, columns) AS described,
  LATERAL (SELECT ARRAY(SELECT quote_ident(unnest(described.former || described.name))) AS names) AS its
  WHERE stored.topic = original.topic
    AND stored.subjects && its.names
    AND CASE stored.cause
          WHEN 'column_filled' THEN described.absent IS NULL
          WHEN 'column_renamed' THEN cardinality(stored.subjects) = 1 OR NOT stored.subjects <@ its.names OR EXISTS (
            SELECT FROM outbox._captured WHERE source = original.relation AND described.name = ANY (former_columns))
        END;
END
$$;
COMMENT ON FUNCTION outbox._note_unexplained IS 'gives a heavy cause to the differences that a description leaves';

-- A description has the version 2 if its readers must not ignore `former` and `absent`.
CREATE FUNCTION outbox._version_to_publish(captured oid, its_topic text) RETURNS integer
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan
AS $$
BEGIN
  PERFORM FROM outbox._difference JOIN outbox._light_causes USING (cause), outbox._unrewritten_tables
  WHERE topic = its_topic AND source = captured
    AND (cause <> 'column_absent'
         OR subjects[1] IN (SELECT name FROM outbox._defaulted_columns AS its WHERE its.source = captured));
  RETURN CASE WHEN FOUND THEN 2 ELSE 1 END;
END
$$;
COMMENT ON FUNCTION outbox._version_to_publish IS '2 if the older records of a table need its description, or else 1';
