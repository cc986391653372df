-- The relay encodes a message with the Avro schema that its topic has at that moment. So the messages of a new shape
-- (shapes.sql) are *held* here until the earlier ones have left, and the task `register` has given the relay their
-- schemas. A shape outlasts its table, so this also works if the table is dropped or altered again at once.

CREATE OR REPLACE FUNCTION outbox._avro_schemas(captured oid) RETURNS text[]
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
  SELECT ARRAY[outbox.avro_schema(oid, 'value'), outbox.avro_schema(oid, 'key')] FROM pg_class WHERE oid = captured
$$;

-- Has the first held shape of each topic. Many migrations change no schema, and several writers may note one shape.
CREATE OR REPLACE VIEW outbox._held_shapes AS
SELECT DISTINCT ON (topic) *
FROM outbox._sent_shape AS shape
WHERE is_held
  AND (schemas = (SELECT schemas FROM outbox._sent_shape
                  WHERE topic = shape.topic AND NOT is_held ORDER BY after_id DESC LIMIT 1)) IS NOT TRUE
  AND followed IN (SELECT topic FROM outbox._followed_schema WHERE holder IS NULL OR holder = outbox.origin())
ORDER BY topic, after_id;

CREATE OR REPLACE VIEW outbox._local_urgent_tasks AS
SELECT followed, topic, 0::oid AS relation,
       coalesce((SELECT name FROM outbox._table_names WHERE oid = source), topic) AS name, 'register' AS work
FROM outbox._held_shapes;

-- Changes that were not held were encoded with the former schema, or have become dead letters. The id of its schema
-- is a part of each key. The relay tells of a registration only with its next look.
CREATE OR REPLACE FUNCTION outbox._registers_late(its_topic text, shape outbox._held_shapes, wanted text[])
RETURNS boolean
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
  SELECT CASE
    WHEN shape.topic IS NULL THEN NOT EXISTS (
      SELECT FROM outbox._sent_shape
      WHERE topic = its_topic AND schemas = wanted AND registered_at > now() - interval '1 min')
    WHEN outbox._has_dead_letters(its_topic) THEN true  -- A writer's old snapshot does not show a new type.
    WHEN wanted[2]::json ->> 'outbox.derived' <> hashes ->> 'key' THEN true
    WHEN shape.schemas IS NULL AND NOT array_remove(shape.names, NULL) <@ outbox._column_names(shape.source) THEN true
    ELSE wanted[1]::json ->> 'outbox.derived' <> hashes ->> 'value'
         AND NOT EXISTS (SELECT FROM outbox._sent_shape WHERE topic = its_topic AND NOT is_held) END
  FROM outbox._relay_schema
  WHERE topic = its_topic AND hashes <> '{}'
$$;

CREATE OR REPLACE FUNCTION outbox._schemas_to_register(task outbox._follow_task) RETURNS text[]
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  shape constant outbox._held_shapes := (SELECT held FROM outbox._held_shapes AS held WHERE topic = task.topic);
  wanted constant text[] := coalesce(shape.schemas, outbox._avro_schemas(coalesce(shape.source, task.relation)));
BEGIN
  IF task.topic NOT IN (TABLE outbox._unregistered_topic)
     AND outbox._last_unpublished(task.topic, shape.after_id) IS NOT NULL THEN
    RAISE object_in_use USING MESSAGE = 'it waits until Kafka has the messages from before the migration';
  END IF;
  PERFORM outbox._topic_differs(task.topic, 'schema_registered_late')
  WHERE wanted IS NOT NULL AND outbox._registers_late(task.topic, shape, wanted);
  UPDATE outbox._sent_shape SET schemas = wanted WHERE after_id = shape.after_id AND schemas IS NULL;
  PERFORM set_config('outbox_source.shape', concat(shape.after_id), false);
  RETURN wanted;
END
$$;

-- No wait would change the registry's answer, and it would hold the messages of a migration that undoes this one.
CREATE OR REPLACE FUNCTION outbox._end_registration(task outbox._follow_task, is_refused boolean) RETURNS void
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp AS $$
  UPDATE outbox._sent_shape SET is_held = false, registered_at = CASE WHEN NOT is_refused THEN now() END
  WHERE topic = task.topic AND is_held AND after_id <= nullif(current_setting('outbox_source.shape', true), '')::bigint;
  SELECT outbox._topic_differs(task.topic, 'schema_registered_late') WHERE is_refused;
$$;

-- The id above which each topic is held (managed/source/hold.sql). A withheld topic is held as a whole.
CREATE OR REPLACE FUNCTION outbox._held_by_captures() RETURNS jsonb
LANGUAGE plpgsql VOLATILE SET enable_seqscan = on
AS $$
DECLARE
  newest constant text := (SELECT max(after_id) FROM outbox._sent_shape WHERE is_held OR NOT is_described);
  held jsonb := (SELECT jsonb_object_agg(topic, 0)
                 FROM (SELECT topic FROM outbox._withheld_topic UNION ALL TABLE outbox._unregistered_topic) AS whole);
BEGIN
  IF newest IS NOT NULL THEN
    held := outbox._lowest_ids(held, (SELECT jsonb_object_agg(topic, after_id) FROM outbox._held_shapes));
  END IF;
  IF newest <> concat(current_setting('outbox_source.newest_shape', true)) THEN
    RAISE INFO 'outbox has news';
  END IF;
  PERFORM set_config('outbox_source.newest_shape', concat(newest), false);
  RETURN held;
END
$$;
