-- The saved rules that this relay cannot use, for example because it lacks the Kafka server that one of them names.
--
-- Such a rule is *set aside*. It still counts among the rules of this relay, so it stays in the saved document for the
-- relays that can use it, in place of an earlier rule of its name. The workers know nothing of it. So its topics wait
-- at the sources (rules.hpp), and are not read, sent again or compared.

CREATE TABLE outbox._set_aside_rule (
  kind       text        NOT NULL,
  name       text        NOT NULL,
  value      jsonb       NOT NULL,
  schema     jsonb,
  is_foreign boolean     NOT NULL,
  reason     text        NOT NULL,
  since      timestamptz NOT NULL DEFAULT clock_timestamp(),
  PRIMARY KEY (kind, name)
);
COMMENT ON TABLE outbox._set_aside_rule IS
  'the saved rules that this relay could not load; schema: the text of one that sets a schema, as it is saved; '
  'is_foreign: its id is of a registry that this relay does not have';
SELECT pg_extension_config_dump('outbox._set_aside_rule', '');
CREATE TRIGGER announce AFTER INSERT OR UPDATE OR DELETE ON outbox._set_aside_rule
FOR EACH ROW EXECUTE FUNCTION outbox._announce();
CREATE TRIGGER ignore_replicated BEFORE INSERT OR UPDATE OR DELETE ON outbox._set_aside_rule
FOR EACH ROW EXECUTE FUNCTION outbox._ignore_replicated();
ALTER TABLE outbox._set_aside_rule ENABLE ALWAYS TRIGGER announce, ENABLE ALWAYS TRIGGER ignore_replicated;
COMMENT ON TRIGGER announce ON outbox._set_aside_rule IS 'tells the relay process about changes';
COMMENT ON TRIGGER ignore_replicated ON outbox._set_aside_rule IS
  'leaves out what a subscription brings from another server';

CREATE VIEW outbox._unusable_rules AS
SELECT kind, name, reason, since,
       CASE kind WHEN 'schema' THEN replace(value ->> 'topic', '_', E'\\_')
                 WHEN 'alert rule' THEN NULL
                 ELSE replace(replace(name, '_', E'\\_'), '*', '%') END AS topics,
       CASE kind WHEN 'topic rule' THEN format('outbox.reset_topic(%L)', name)
                 WHEN 'record format' THEN format('outbox.reset_record_format(%L)', name)
                 WHEN 'alert rule' THEN format('outbox.set_alert(%L)', name)
                 ELSE format('outbox.reset_schema(%L, %L%s)', value ->> 'topic', value ->> 'part',
                             ', ' || quote_literal(nullif(value ->> 'type', ''))) END AS removal
FROM outbox._set_aside_rule;
COMMENT ON VIEW outbox._unusable_rules IS
  'the saved rules that this relay cannot use, and why; topics: a pattern for LIKE; removal: the call that ends one';

-- A topic has only the closest of its topic rules. But it inherits keep_payload, and each option of a record format.
CREATE FUNCTION outbox._awaits_rule(topic text) RETURNS boolean
LANGUAGE plpgsql STABLE STRICT SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  longest constant integer := 249;  -- A source can name any text as its topic.
  closest_first constant text[] :=
    topic || ARRAY(SELECT left(topic, size) || '*' FROM generate_series(least(length(topic), longest), 0, -1) AS size);
  usable_at constant integer := array_position(closest_first, (outbox._rule(topic)).rule);
BEGIN
  RETURN EXISTS (SELECT FROM outbox._set_aside_rule
                 WHERE kind IN ('topic rule', 'record format') AND name = ANY (closest_first)
                   AND (kind = 'record format' OR value -> 'keep_payload' = 'false'
                        OR (usable_at < array_position(closest_first, name)) IS NOT TRUE))
      OR EXISTS (SELECT FROM outbox._set_aside_rule WHERE kind = 'schema' AND value ->> 'topic' = topic);
END
$$;
COMMENT ON FUNCTION outbox._awaits_rule IS 'whether a saved rule that this relay cannot use applies to the topic';

CREATE FUNCTION outbox._require_usable_rules(topic text) RETURNS void
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  IF EXISTS (TABLE outbox._set_aside_rule) AND outbox._awaits_rule(topic) THEN
    RAISE object_not_in_prerequisite_state USING
      MESSAGE = format('this relay cannot use a saved rule of topic "%s"', topic),
      DETAIL = 'Without it, the topic could be taken for that of another Kafka server, or get another format.',
      HINT = 'See the alert rules_missing in outbox.alerts.';
  END IF;
END
$$;
COMMENT ON FUNCTION outbox._require_usable_rules IS 'an error for a topic that waits for a rule';

-- A call keeps the options that it omits, so it must not replace a rule that is set aside by the few that it names.
CREATE FUNCTION outbox._after_rule_set(its_kind text, its_name text, options jsonb) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  named constant text[] := ARRAY(SELECT jsonb_object_keys(jsonb_strip_nulls(options)));
BEGIN
  UPDATE outbox._set_aside_rule
  SET value = value - named || (SELECT coalesce(jsonb_object_agg(option.key, option.value), '{}')
                                FROM outbox._applied_rules() AS own, jsonb_each(own.value) AS option
                                WHERE (own.kind, own.name) = (its_kind, its_name) AND option.key = ANY (named))
  WHERE (kind, name) = (its_kind, its_name) AND named <> '{}';
  PERFORM outbox._warn_if_saving_fails('change');
END
$$;
COMMENT ON FUNCTION outbox._after_rule_set IS 'the part of a relay in a call that has set these options';

-- The ids of two registries must not get into one document, so no call replaces a schema that is set aside.
CREATE FUNCTION outbox._after_schema_set(its_name text, id integer) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  saved record;
BEGIN
  PERFORM outbox._warn_if_saving_fails('change');
  SELECT reason, removal INTO saved
  FROM outbox._unusable_rules
  JOIN (SELECT kind, name, value FROM outbox._set_aside_rule) AS rule USING (kind, name)
  WHERE (kind, name) = ('schema', its_name) AND value -> 'id' IS DISTINCT FROM to_jsonb(id);
  IF FOUND THEN
    RAISE WARNING USING
      MESSAGE = 'the topic still waits for its saved schema',
      DETAIL = format('This relay cannot use that one: %s', saved.reason),
      HINT = format('To replace it for all relays, call %s and outbox.set_schema() in one transaction.', saved.removal);
  END IF;
END
$$;
COMMENT ON FUNCTION outbox._after_schema_set IS 'the part of a relay in outbox.set_schema()';

CREATE FUNCTION outbox._reset_saved_rule(its_kind text, its_name text) RETURNS boolean
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  PERFORM outbox._warn_if_saving_fails('change');
  DELETE FROM outbox._set_aside_rule WHERE (kind, name) = (its_kind, its_name);
  RETURN FOUND;
END
$$;
COMMENT ON FUNCTION outbox._reset_saved_rule IS
  'the part of a relay in a call that removes a rule; true if the rule was set aside';
