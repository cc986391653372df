-- Makes and publishes the description of a captured table.

-- A domain is described as its base type, and an enum as text. `fallback` is the type that holds the value's JSON where
-- a copy lacks the type itself. The OIDs in a regclass and its like mean nothing in another database.
CREATE FUNCTION outbox._describe_type(type oid, modifier integer) RETURNS jsonb
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  first_user_oid constant oid := 16384;
  known pg_type := (SELECT pg_type FROM pg_type WHERE oid = type);
  element jsonb;
  extension text;
  fallback text;
BEGIN
  IF known.typtype = 'd' THEN
    RETURN outbox._describe_type(known.typbasetype, known.typtypmod);
  ELSIF known.typsubscript = 'array_subscript_handler'::regproc THEN
    element := outbox._describe_type(known.typelem, modifier);
    RETURN CASE WHEN element ? 'array' THEN '{"type": "jsonb"}' ELSE element || '{"array": true}' END;
  ELSIF type < first_user_oid AND known.typtype <> 'c' AND known.typname !~ '^(reg|aclitem$|pg_node_tree$)' THEN
    RETURN jsonb_strip_nulls(jsonb_build_object('type', known.typname, 'modifier', nullif(modifier, -1)));
  END IF;
  PERFORM FROM pg_cast WHERE castsource = type AND casttarget = 'json'::regtype AND castmethod = 'f';
  fallback := CASE WHEN FOUND OR known.typtype = 'c' THEN 'jsonb' ELSE 'text' END;
  SELECT extname INTO extension
  FROM pg_depend
  JOIN pg_extension ON oid = refobjid
  WHERE classid = 'pg_type'::regclass AND objid = type AND deptype = 'e' AND known.typtype = 'b';
  IF NOT FOUND THEN
    RETURN jsonb_build_object('type', fallback);
  END IF;
  RETURN jsonb_strip_nulls(jsonb_build_object('type', known.typname, 'modifier', nullif(modifier, -1),
                                              'extension', extension, 'fallback', fallback));
END
$$;
COMMENT ON FUNCTION outbox._describe_type IS 'the type of a column, as a description has it';

-- The columns of the key are in each record, even if `columns` does not list them. Only a nondeterministic collation
-- is described, since it changes which values are equal.
CREATE VIEW outbox._described_columns AS
SELECT capture.source, NULL::text AS id, shape.number, shape.name, shape.family, shape.is_array, shape.room,
       array_position(capture.key, shape.name) AS place_in_key,
       (SELECT outbox._describe_type(atttypid, atttypmod) || jsonb_strip_nulls(jsonb_build_object(
                 'collation', (SELECT collname FROM pg_catalog.pg_collation
                               WHERE oid = attcollation AND NOT collisdeterministic)))
        FROM pg_catalog.pg_attribute
        WHERE attrelid = shape.source AND attnum = shape.number) AS type,
       (SELECT relnatts FROM pg_catalog.pg_class WHERE oid = shape.source) AS last_number,
       NULL::text[] AS former,  -- older_records.sql adds these two.
       NULL::text AS absent
FROM outbox._captures AS capture
JOIN outbox._column_shapes AS shape USING (source)
WHERE NOT shape.is_virtual
  AND (capture.columns IS NULL OR shape.name = ANY (capture.columns || capture.key))
  AND NOT outbox._is_excluded(shape.name, capture.exclude);
COMMENT ON VIEW outbox._described_columns IS 'the published columns of captured tables, still without their ids';

-- A restore numbers the columns anew, so after one they are recognised by their names.
CREATE FUNCTION outbox._identify_columns(original outbox._originals) RETURNS jsonb
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan
AS $$
DECLARE
  has_same_numbers constant boolean := original.numbered_in = outbox._role_id_prefix()
                                       OR NOT original.description ? 'name';
BEGIN
  RETURN (
    SELECT coalesce(jsonb_agg(to_jsonb(now) || jsonb_build_object('id', coalesce(was.id, gen_random_uuid()::text))
                              ORDER BY now.number), '[]')
    FROM outbox._described_columns AS now
    LEFT JOIN jsonb_populate_recordset(NULL::outbox._described_columns, original.described_columns) AS was
      ON CASE WHEN has_same_numbers THEN was.number = now.number ELSE was.name = now.name END
    WHERE now.source = original.relation);
END
$$;
COMMENT ON FUNCTION outbox._identify_columns IS 'the present rows of outbox._described_columns, with their lasting ids';

-- Older records mislead a copy if they have another key, values that the present type cannot hold, or a field whose
-- name means another column now. The rows are not sent again for the last two if a person has accepted stale ones.
CREATE FUNCTION outbox._outdates_records(original outbox._originals, columns jsonb) RETURNS boolean
LANGUAGE sql IMMUTABLE SET search_path = pg_catalog, pg_temp AS $$
  SELECT bool_or(was.place_in_key IS DISTINCT FROM now.place_in_key
                 OR (now.place_in_key IS NOT NULL OR NOT original.accepts_stale_rows)
                    AND (NOT is_widened AND (was.family <> now.family OR now.room < was.room)
                         OR was.is_array <> now.is_array
                         OR now.name IS DISTINCT FROM was.name
                            AND (now.place_in_key IS NOT NULL OR now.name = ANY (original.used_column_names)))) IS TRUE
  FROM jsonb_populate_recordset(NULL::outbox._described_columns, original.described_columns) AS was
  FULL JOIN jsonb_populate_recordset(NULL::outbox._described_columns, columns) AS now USING (id),
  LATERAL (SELECT (was.family, now.family) = ('integer', 'numeric') AND now.place_in_key IS NULL
                  AND original.description -> 'key' <> '[]' AS is_widened) AS its
$$;
COMMENT ON FUNCTION outbox._outdates_records IS 'whether a table with these columns must begin its records anew';

CREATE FUNCTION outbox._writers_of(captured oid) RETURNS text[]
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp AS $$
  SELECT ARRAY(SELECT DISTINCT virtualtransaction
               FROM pg_locks
               WHERE database = (SELECT oid FROM pg_database WHERE datname = current_database())
                 AND relation IN (SELECT unnest(members) FROM outbox._partition_trees WHERE source = captured)
                 AND mode = 'RowExclusiveLock')
$$;
COMMENT ON FUNCTION outbox._writers_of IS 'the open transactions that have written to a table';

-- A copy skips all records before rows_since, so each row needs a later one. A backfill would miss a row that an open
-- transaction has inserted before that time, and therefore waits for those writers.
CREATE FUNCTION outbox._begin_records_anew(original outbox._originals) RETURNS void
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp AS $$
  SELECT outbox._forget_backfill(original.relation);
  UPDATE outbox._originals
  SET description = description || jsonb_build_object(
    'rows_since', floor(extract(epoch FROM clock_timestamp()) * 1000),
    'rows', (SELECT sum(reltuples::bigint) FROM outbox._partition_trees JOIN pg_class ON oid = ANY (members)
             WHERE source = original.relation AND relkind = 'r' AND reltuples > 0))
  WHERE (followed, topic) = (original.followed, original.topic);
  UPDATE outbox._originals SET is_filled = false, awaited_writers = outbox._writers_of(relation)
  WHERE (followed, topic) = (original.followed, original.topic);
$$;
COMMENT ON FUNCTION outbox._begin_records_anew IS 'sets rows_since, and makes a backfill due';

-- A filled table has a record of each row after that time, unless the clock was set back. Its comparison checks that.
CREATE VIEW outbox._rows_since AS
SELECT relation AS source, (description ->> 'rows_since')::bigint AS time_ms FROM outbox._originals WHERE is_filled;
COMMENT ON VIEW outbox._rows_since IS 'the time before which copies skip the records of a filled table';

-- A table that was backfilled before it was followed is not sent again, unless its topic was another table's since.
-- The answer for dropped partitions belongs to the topic. So do the names of columns, since a copy that was away may
-- still have values of the earlier table under them. The columns of a table that is captured again keep their ids, by
-- which a copy knows those that it excludes.
CREATE FUNCTION outbox._register_original(schema outbox._followed, captured oid, its_topic text) RETURNS void
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp AS $$
  UPDATE outbox._originals SET relation = NULL WHERE relation = captured;
  WITH former AS (DELETE FROM outbox._originals WHERE (followed, topic) = (schema.topic, its_topic) RETURNING *)
  INSERT INTO outbox._followed_table (followed, topic, is_copy, relation, description, revision, history, is_filled,
                                      deletes_partitions, names, columns)
  SELECT schema.topic, its_topic, false, captured, jsonb_build_object('id', gen_random_uuid()),
         coalesce(max(former.revision), 0), (TABLE outbox._history),
         count(*) = 0 AND schema.held_epoch = 1
           AND EXISTS (SELECT FROM outbox._finished_backfills WHERE source = captured),
         bool_and(former.deletes_partitions), coalesce(max(former.used_column_names), '{}'),
         coalesce((SELECT described_columns FROM former
                   WHERE numbered_in = outbox._role_id_prefix()
                     AND described_columns -> 0 ->> 'source' = captured::text), '[]')
  FROM former;
$$;
COMMENT ON FUNCTION outbox._register_original IS 'gives a table that is new on its topic an id';

-- 0.6 has described no collation, so a table that has a nondeterministic one must get another version than it had then.
CREATE VIEW outbox._capture_versions AS
SELECT trigger.oid AS trigger,
       md5(concat(relname, trigger.tgargs, trigger.oid, (SELECT prosrc FROM pg_catalog.pg_proc WHERE oid = tgfoid),
                  ARRAY(SELECT concat(xmin, (SELECT collname FROM pg_catalog.pg_collation
                                             WHERE attcollation <> 0 AND oid = attcollation
                                               AND NOT collisdeterministic))
                        FROM pg_catalog.pg_attribute
                        WHERE attrelid = tgrelid AND attnum > 0 ORDER BY attnum))) COLLATE "default" AS version
FROM pg_catalog.pg_trigger AS trigger
JOIN pg_catalog.pg_class ON pg_class.oid = trigger.tgrelid;
COMMENT ON VIEW outbox._capture_versions IS
  'for the row trigger of a capture: a text that changes with its description';

-- A source cannot lock the table. So the version is read first, and a migration that comes between outdates it.
CREATE FUNCTION outbox._describe_shape(captured oid, has_other_records boolean) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan
AS $$
DECLARE
  as_of constant bigint := floor(extract(epoch FROM clock_timestamp()) * 1000);
  original outbox._originals := (SELECT stored FROM outbox._originals AS stored WHERE relation = captured);
  present_version constant text := (SELECT version FROM outbox._captures JOIN outbox._capture_versions USING (trigger)
                                WHERE source = captured);
  table_name constant text := (SELECT relname FROM pg_class WHERE oid = captured);
  capture outbox._captures;
  present jsonb;
  is_outdated boolean;
BEGIN
  PERFORM outbox._confirm_new_name(captured) WHERE original.description ->> 'name' <> table_name;
  SELECT * INTO capture FROM outbox._captures WHERE source = captured;
  present := outbox._identify_columns(original);
  is_outdated := CASE WHEN has_other_records THEN true
                      WHEN original.numbered_in IS NOT NULL THEN outbox._outdates_records(original, present)
                      WHEN capture.key = '{}' THEN original.revision > 0
                      ELSE NOT original.is_filled END;
  IF NOT is_outdated AND original.numbered_in IS NOT NULL THEN
    present := outbox._with_past(original, present);
  END IF;
  PERFORM outbox._note_unexplained(original, present);
  UPDATE outbox._originals
  SET described_columns = present,
      numbered_in = outbox._role_id_prefix(),
      used_column_names = outbox._merged(used_column_names, ARRAY(SELECT jsonb_array_elements(present) ->> 'name')),
      described_version = present_version,
      description = description || jsonb_build_object(
        'name', table_name, 'format', capture.format, 'key', capture.key, 'as_of', as_of,
        'columns', ARRAY(SELECT type || jsonb_strip_nulls(jsonb_build_object('id', id, 'name', name,
                                                                             'former', former, 'absent', absent))
                         FROM jsonb_populate_recordset(NULL::outbox._described_columns, present)))
  WHERE (followed, topic) = (original.followed, original.topic);
  UPDATE outbox._originals
  SET description = description || jsonb_build_object('outdated_in', revision + 1)
  WHERE (followed, topic) = (original.followed, original.topic) AND is_outdated AND capture.key = '{}';
  PERFORM outbox._begin_records_anew(original) WHERE is_outdated AND capture.key <> '{}';
END
$$;
COMMENT ON FUNCTION outbox._describe_shape IS 'brings the stored description of a table up to date';

CREATE FUNCTION outbox._publish_table(followed text, topic text, state jsonb) RETURNS void
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp AS $$
  UPDATE outbox._originals AS original
  SET revision = revision + 1, description = description - 'followed' || state
  WHERE (original.followed, original.topic) = (_publish_table.followed, _publish_table.topic)
  RETURNING outbox._publish_description(followed, '/' || topic,
                                        description || jsonb_build_object('topic', topic, 'revision', revision))
$$;
COMMENT ON FUNCTION outbox._publish_table IS 'publishes the stored description of a table, with these further fields';

CREATE FUNCTION outbox._end_original(followed text, topic text) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
#variable_conflict use_variable
BEGIN
  UPDATE outbox._followed_table AS stored
  SET is_ended = true, relation = NULL, description = '{}', local_name = coalesce(description ->> 'name', local_name)
  WHERE (stored.followed, stored.topic, stored.is_copy) = (followed, topic, false);
  PERFORM outbox._publish_table(followed, topic, '{"ended": true}');
END
$$;
COMMENT ON FUNCTION outbox._end_original IS 'tells copies that no table of the schema is captured to a topic any more';

-- A restored database, or one that may be behind its topics, must not replace newer descriptions.
CREATE FUNCTION outbox._say_goodbye(followed text) RETURNS void
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp SET jit = off AS $$
  SELECT CASE WHEN topic IN (SELECT topic FROM outbox._captures)
              THEN outbox._publish_table(original.followed, topic,
                                         '{"followed": false, "sending": false, "complete": false}')
              ELSE outbox._end_original(original.followed, topic) END
  FROM outbox._originals AS original
  WHERE original.followed = _say_goodbye.followed
    AND description ? 'name'
    AND outbox._is_adopted()
    AND history = (TABLE outbox._history)
    AND topic NOT IN (SELECT topic FROM outbox._difference JOIN outbox._cause_meanings USING (cause)
                      WHERE kind = 'topic_newer')
$$;
COMMENT ON FUNCTION outbox._say_goodbye IS 'publishes the last descriptions of a schema that is no longer followed';
