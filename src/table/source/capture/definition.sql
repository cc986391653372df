-- The definition of a captured table at a source, and how it follows the table.
--
-- It stands in the table's trigger function (trigger.sql), so that every kind of dump carries it. No hook tells of a migration here. So the
-- definition has the names that the columns had, by position, and the position tells what has become of each.

-- A query of pg_attribute would show an old shape to a REPEATABLE READ transaction. This function of PostgreSQL reads the present one.
CREATE OR REPLACE FUNCTION outbox._column_names(source regclass, OUT names text[])
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  name text;
BEGIN
  names := '{}';
  LOOP
    name := (pg_identify_object_as_address('pg_class'::regclass, source, cardinality(names) + 1)).object_names[3];
    EXIT WHEN name IS NULL;
    names := names || CASE WHEN NOT starts_with(name, '........pg.dropped.') THEN name END;
  END LOOP;
END
$$;

-- A restore renumbers the columns, so in a copy that was not looked at yet only their names tell them apart. That is safe if no column
-- that is withheld has lost its name, and if the others have kept their order and have not moved to the right.
CREATE OR REPLACE FUNCTION outbox._names_suffice(stored outbox._definition, names text[]) RETURNS boolean
LANGUAGE sql IMMUTABLE SET search_path = pg_catalog, pg_temp AS $$
  SELECT names[1:cardinality($1.names)] = $1.names OR $1.columns IS NULL AND $1.exclude = '{}' OR bool_and(
    CASE WHEN c.place IS NULL THEN c.name = ANY (coalesce($1.columns, ARRAY[c.name])) AND NOT outbox._is_excluded(c.name, $1.exclude || $1.renamed)
         ELSE c.place <= c.rank AND c.place >= c.highest END)
  FROM (SELECT s.name, s.rank, place, max(place) OVER (ORDER BY s.rank) AS highest
        FROM unnest(array_remove($1.names, NULL)) WITH ORDINALITY s (name, rank), array_position($2, s.name) place) c
$$;

-- Returns the definition with the present names; a column of the key or the condition that is gone becomes NULL. `names` is NULL if the
-- columns cannot be told apart, and then nothing is sent.
CREATE OR REPLACE FUNCTION outbox._follow_names(source regclass, stored outbox._definition, OUT now outbox._definition)
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
DECLARE
  names text[] := outbox._column_names(source);
  earlier text[];
  is_original boolean;
  new_names jsonb;
BEGIN
  now := stored;
  now.names := names;
  SELECT m.numbering, m.numbered_in = $1::oid INTO earlier, is_original FROM outbox._captured m
  WHERE m.source = $1 AND m.definition -> 'names' = to_jsonb(stored.names);
  stored.names := coalesce(earlier, stored.names);
  IF names = stored.names AND names @> (stored.key || stored.condition_columns || stored.columns) THEN
    RETURN;
  ELSIF is_original IS NOT TRUE AND NOT outbox._names_suffice(stored, names) THEN
    now.names := NULL;
    RETURN;
  END IF;
  -- A later column may have taken the name of a renamed one, and the definition means the first of the two.
  SELECT jsonb_object_agg(c.was, c.name ORDER BY c.number DESC),
         stored.renamed || array_agg(c.name) FILTER (WHERE c.name <> c.was AND c.name <> ALL (stored.renamed) AND outbox._is_excluded(c.was, stored.exclude || stored.renamed))
  INTO new_names, now.renamed
  FROM unnest(CASE WHEN is_original THEN earlier ELSE names END, names) WITH ORDINALITY c (was, name, number)
  WHERE c.was IS NOT NULL;
  -- A key is often replaced by a wider column, which then takes its name.
  now.key := ARRAY(SELECT coalesce(new_names ->> k, CASE WHEN k = ANY (names) AND NOT outbox._is_excluded(k, now.exclude || now.renamed) THEN k END)
                   FROM unnest(stored.key) k);
  now.condition_columns := ARRAY(SELECT new_names ->> k FROM unnest(stored.condition_columns) k);
  now.columns := CASE WHEN stored.columns IS NOT NULL THEN array_remove(ARRAY(SELECT new_names ->> k FROM unnest(stored.columns) k), NULL) END;
END
$$;

CREATE OR REPLACE FUNCTION outbox._published(source regclass, definition outbox._definition) RETURNS text[]
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET jit = off SET plan_cache_mode = force_generic_plan AS $$
BEGIN
  RETURN ARRAY(SELECT c.name FROM unnest($2.names) WITH ORDINALITY c (name, number)
               WHERE c.name = ANY (coalesce($2.columns, $2.names)) AND ($2.exclude = '{}' OR NOT outbox._is_excluded(c.name, $2.exclude || $2.renamed))
                 AND c.number <> ALL (ARRAY(SELECT a.attnum FROM pg_attribute a WHERE a.attrelid = $1 AND a.attgenerated = 'v')) ORDER BY c.number);
END
$$;

-- The columns of the key in the order of its unique index, with the index's operators: those of an extension are not in our search_path.
-- No row if the key does not identify a row. Without a SET clause, the query becomes part of its caller's plan, which is kept.
-- `collated` is a COLLATE clause if the index has another collation than the column.
CREATE OR REPLACE FUNCTION outbox._key_index(source regclass, key text[])
RETURNS TABLE (n bigint, name name, type text, equals text, greater text, less text, collated text)
LANGUAGE sql STABLE AS $$
  SELECT k.n, a.attname, format_type(a.atttypid, a.atttypmod), min(o.spelled) FILTER (WHERE m.amopstrategy = 3),
         min(o.spelled) FILTER (WHERE m.amopstrategy = 5), min(o.spelled) FILTER (WHERE m.amopstrategy = 1),
         min('COLLATE ' || nullif(nullif(k.collation_id, 0), a.attcollation)::regcollation)
  FROM (SELECT i.* FROM pg_index i,
               LATERAL (SELECT array_agg(a.attnum) FROM pg_attribute a WHERE a.attrelid = $1 AND a.attname = ANY ($2) AND a.attnotnull) c (numbers)
        WHERE i.indrelid = $1 AND i.indisunique AND NOT i.indisexclusion AND i.indimmediate AND i.indisvalid AND i.indpred IS NULL
          AND i.indnkeyatts = cardinality($2) AND cardinality(c.numbers) = cardinality($2) AND c.numbers <@ (i.indkey::smallint[])[0:i.indnkeyatts - 1]
        ORDER BY i.indexrelid LIMIT 1) i,
       unnest(i.indkey::smallint[], i.indclass::oid[], i.indcollation::oid[])
         WITH ORDINALITY k (number, class, collation_id, n)
  JOIN pg_attribute a ON a.attrelid = $1 AND a.attnum = k.number JOIN pg_opclass c ON c.oid = k.class
  JOIN pg_amop m ON (m.amopfamily, m.amoplefttype, m.amoprighttype) = (c.opcfamily, c.opcintype, c.opcintype),
       LATERAL (SELECT format('OPERATOR(%s.%s)', p.oprnamespace::regnamespace, p.oprname) FROM pg_operator p WHERE p.oid = m.amopopr) o (spelled)
  GROUP BY 1, 2, 3 ORDER BY 1
$$;

-- Children by INHERITS are tables of their own.
CREATE OR REPLACE FUNCTION outbox._rows_of(source regclass) RETURNS text
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
AS $$ BEGIN RETURN concat((SELECT 'ONLY ' FROM pg_class c WHERE c.oid = $1 AND c.relkind = 'r'), $1); END $$;
