-- Which missing topics the worker creates, and with what (send/deliver/topic_plans.hpp).

-- A JSON null is right for every setting: it removes a default of ours.
CREATE FUNCTION outbox._fault_of_topic_setting(name text, value jsonb) RETURNS text
LANGUAGE sql IMMUTABLE SET search_path = pg_catalog, pg_temp
AS $$
  SELECT CASE
    WHEN name = 'partitions' THEN
      CASE WHEN value #>> '{}' !~ '^[1-9][0-9]{0,4}$' THEN 'partitions is a whole number from 1 to 99999.' END
    WHEN name = 'replicas' THEN
      CASE WHEN value #>> '{}' !~ '^[1-9][0-9]{0,2}$' THEN 'replicas is a whole number from 1 to 999.' END
    WHEN name COLLATE "C" !~ '^([a-z][a-z0-9_-]*([.][a-z0-9_-]+)+|preallocate)$' OR length(name) > 249 THEN
      'Besides partitions and replicas it has the configurations of a topic, as Kafka names them.'
    WHEN jsonb_typeof(value) IN ('array', 'object') OR octet_length(value::text) > 10000 THEN
      'The value of a configuration is a number, a boolean, or a string of up to 10 kB.'
  END
$$;
COMMENT ON FUNCTION outbox._fault_of_topic_setting IS 'what is wrong with an entry of create_with; NULL if nothing is';

CREATE FUNCTION outbox._check_create_with(given jsonb) RETURNS void
LANGUAGE plpgsql IMMUTABLE STRICT SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  allowed CONSTANT text := 'create_with is true, false, or an object such as {"partitions": 6, "replicas": 3, "retention.ms": -1}.';
BEGIN
  IF jsonb_typeof(given) NOT IN ('object', 'boolean') THEN
    PERFORM outbox._refuse_setting(format('create_with cannot be a JSON %s', jsonb_typeof(given)), 'The rule is not changed.', allowed);
  ELSIF jsonb_typeof(given) = 'object' THEN
    PERFORM outbox._refuse_setting(
      format('create_with cannot have "%s": %s', left(setting.key, 100), left(setting.value::text, 100)),
      fault, allowed)
    FROM jsonb_each(given) AS setting,
         outbox._fault_of_topic_setting(setting.key, setting.value) AS fault
    WHERE fault IS NOT NULL;
  END IF;
END
$$;
COMMENT ON FUNCTION outbox._check_create_with IS 'an error unless a topic can be asked for with this';

-- The rule is read from its table, since the cache of outbox._rule() may be older than a message that was committed with the rule.
-- Events without a key are never compacted, whatever their prefix has.
CREATE FUNCTION outbox._topic_plans(topics text[])
RETURNS TABLE (topic text, is_captured boolean, insists boolean, creates boolean, key text, value text)
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET jit = off SET plan_cache_mode = force_generic_plan
AS $$
BEGIN
  RETURN QUERY
  WITH captured AS MATERIALIZED (SELECT coalesce(jsonb_object_agg(c.topic, c.has_key), '{}') AS has_key
                                 FROM outbox._topics_of_tables c WHERE c.topic = ANY ($1))
  SELECT n.topic, c.has_key ? n.topic, r.create_with IS NOT NULL, r.create_with IS DISTINCT FROM 'false', e.key, e.value
  FROM captured c CROSS JOIN unnest($1) n (topic)
  LEFT JOIN LATERAL (SELECT t.create_with FROM outbox._topic t
                     WHERE t.pattern = ANY (n.topic || ARRAY(SELECT left(n.topic, i) || '*' FROM generate_series(0, length(n.topic)) i))
                     ORDER BY t.pattern = n.topic DESC, length(t.pattern) DESC LIMIT 1) r ON true
  LEFT JOIN LATERAL jsonb_each_text(
    (CASE WHEN c.has_key -> n.topic = 'true' THEN '{"cleanup.policy": "compact"}'::jsonb ELSE '{}' END
     || CASE WHEN jsonb_typeof(r.create_with) = 'object' THEN r.create_with ELSE '{}' END
     || CASE WHEN n.topic IN (TABLE outbox._topics_of_descriptions)
             THEN '{"partitions": 1, "cleanup.policy": "compact"}'::jsonb ELSE '{}' END)
    - CASE c.has_key -> n.topic WHEN 'false' THEN 'cleanup.policy' ELSE '' END) e ON true
  WHERE c.has_key ? n.topic OR r.create_with IS NOT NULL;
END
$$;
COMMENT ON FUNCTION outbox._topic_plans IS
  'for those of the topics that are captured or have create_with: a row for each entry that they are created with, '
  'and one at least; the value is NULL where the rule removes a setting';
