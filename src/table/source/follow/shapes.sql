-- A look comes some time after a migration, and misses one that another has followed. So the first change that a
-- followed table sends with other columns notes them, in its own transaction. That tells the relay of the migration at
-- once, and the follower of each name that records have had. register.sql also holds Avro records by it.

-- NULL if the table notes no shapes, as with a trigger function from before 0.6.
CREATE OR REPLACE FUNCTION outbox._shape_digest(captured regclass) RETURNS text
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET jit = off SET plan_cache_mode = force_generic_plan
AS $$
BEGIN
  RETURN (SELECT md5(concat(prosrc, outbox._column_names(captured),
                            ARRAY(SELECT (atttypid, atttypmod) FROM pg_attribute
                                  WHERE attrelid = captured AND attnum > 0 ORDER BY attnum)))
          FROM outbox._capture_triggers
          WHERE source = captured AND notes_shapes
            AND EXISTS (SELECT FROM outbox._tables_in_care WHERE source = captured)
          LIMIT 1);
END
$$;

-- Returns the digest that a trigger has to note, or NULL. As with outbox._fits(), PostgreSQL evaluates the call when it
-- plans it, so writers pay nothing while the table stays as it is described.
CREATE OR REPLACE FUNCTION outbox._new_shape(captured regclass) RETURNS text
LANGUAGE plpgsql IMMUTABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
BEGIN
  RETURN nullif(outbox._shape_digest(captured), (SELECT CASE WHEN is_described THEN digest END FROM outbox._sent_shape
                                                 WHERE source = captured ORDER BY after_id DESC LIMIT 1));
END
$$;

-- A migration waits for all writers, so the messages of one shape have lower ids than those of the next. An old
-- snapshot would show the catalog as it was before the migration, and then the schemas are left to the follower.
CREATE OR REPLACE FUNCTION outbox._note_shape(captured regclass, expected_digest text) RETURNS void
LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
DECLARE
  last_digest constant text := (SELECT digest FROM outbox._sent_shape
                                WHERE source = captured ORDER BY after_id DESC LIMIT 1);
BEGIN
  IF last_digest = expected_digest OR outbox._is_restoring() THEN
    RETURN;
  ELSIF has_function_privilege('public', 'outbox._note_shape'::regproc, 'EXECUTE') THEN
    PERFORM outbox._require_role('producer');
  END IF;
  expected_digest := nullif(outbox._shape_digest(captured), last_digest);
  IF expected_digest IS NULL THEN
    RETURN;
  END IF;
  INSERT INTO outbox._sent_shape (followed, topic, source, after_id, digest, names, schemas, is_held)
  SELECT followed, topic, source, nextval('outbox._message_id'), expected_digest,
         ARRAY(SELECT CASE WHEN its = ANY (published) THEN its END FROM unnest((now).names) AS its),
         CASE WHEN format = 'avro' AND current_setting('transaction_isolation') = 'read committed'
              THEN outbox._avro_schemas(source) END,
         format = 'avro'
  FROM outbox._followed_captures, outbox._published(source, now) AS published
  WHERE source = captured AND (now).names IS NOT NULL;
END
$$;

CREATE OR REPLACE FUNCTION outbox._note_present_shape(captured regclass) RETURNS void
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$ SELECT outbox._note_shape(captured, expected_digest => '') $$;

-- A column may have had a name that is neither its described nor its present one. Without an earlier shape that
-- cannot be ruled out for a renamed column.
CREATE OR REPLACE FUNCTION outbox._note_interim_names(original outbox._originals) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  present constant text[] := outbox._column_names(original.relation);
  interim record;
BEGIN
  FOR interim IN
    WITH described AS (SELECT * FROM jsonb_to_recordset(original.described_columns) AS (name text, number bigint))
    SELECT sent.* FROM outbox._sent_shape, unnest(names) WITH ORDINALITY AS sent (name, number)
    WHERE source = original.relation AND NOT is_described
      AND name IS NOT NULL AND name IS DISTINCT FROM present[number] AND (name, number) NOT IN (TABLE described)
    UNION
    SELECT * FROM described
    WHERE name <> present[number] AND original.numbered_in = outbox._role_id_prefix()
      AND NOT EXISTS (SELECT FROM outbox._sent_shape WHERE source = original.relation AND is_described)
  LOOP
    PERFORM outbox._differs(original.relation, 'column_unexplained',
                            ARRAY[quote_ident(coalesce(present[interim.number], interim.name))], warns => false)
    WHERE original.description -> 'key' <> '[]'
      AND (present[interim.number] IS NOT NULL OR interim.name = ANY (original.used_column_names));
    UPDATE outbox._originals SET used_column_names = used_column_names || interim.name
    WHERE relation = original.relation AND interim.name <> ALL (used_column_names);
  END LOOP;
END
$$;

CREATE OR REPLACE FUNCTION outbox._mark_described(captured oid) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  UPDATE outbox._sent_shape SET is_described = true
  WHERE source = captured AND NOT is_described
    AND outbox._version_of(captured) IN (SELECT described_version FROM outbox._originals WHERE relation = captured);
END
$$;

-- Each table keeps its last shape, and those that have yet to be described or registered.
CREATE OR REPLACE FUNCTION outbox._tidy_shapes() RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  PERFORM outbox._mark_described(source) FROM outbox._sent_shape WHERE NOT is_described GROUP BY source;
  UPDATE outbox._sent_shape SET is_held = false WHERE is_held AND topic NOT IN (SELECT topic FROM outbox._held_shapes);
  DELETE FROM outbox._sent_shape AS shape
  WHERE topic NOT IN (SELECT topic FROM outbox._sent_shape WHERE is_held)
    AND (NOT EXISTS (SELECT FROM outbox._topic_tables WHERE (source, topic) = (shape.source, shape.topic))
         OR EXISTS (SELECT FROM outbox._sent_shape
                    WHERE source = shape.source AND after_id > shape.after_id AND is_described));
END
$$;
