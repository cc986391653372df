-- outbox.keep_rules_in(), and the rules of a relay as JSON: each has a kind, a name and a value.
-- rules_merge.sql keeps them equal to those that are saved in the source.

CREATE TABLE outbox._rule_keeping (
  one_row       boolean PRIMARY KEY DEFAULT true CHECK (one_row),
  source        text,
  base          jsonb,
  offered       jsonb,
  saved_version text,
  unsaved_since timestamptz,
  problem       text,
  is_failing    boolean NOT NULL DEFAULT false,
  own_files     jsonb,
  note          jsonb,
  holds_files   boolean NOT NULL DEFAULT false
);
COMMENT ON TABLE outbox._rule_keeping IS
  'one row once outbox.keep_rules_in() was called; base: the revision from which the present rules derive; offered: '
  'one that the source may have stored since; saved_version: outbox._rule_version when the source had the same rules';
COMMENT ON COLUMN outbox._rule_keeping.is_failing IS 'the problem is a failure, and no wait';
COMMENT ON COLUMN outbox._rule_keeping.own_files IS 'the rules that the files have set, until the first look';
COMMENT ON COLUMN outbox._rule_keeping.note IS 'which options came from files, as it is to be saved';
COMMENT ON COLUMN outbox._rule_keeping.holds_files IS 'what the files change is not saved before this relay is ready';
SELECT pg_extension_config_dump('outbox._rule_keeping', '');
CREATE TRIGGER announce AFTER INSERT OR UPDATE OF source OR DELETE ON outbox._rule_keeping
FOR EACH STATEMENT EXECUTE FUNCTION outbox._announce();
CREATE TRIGGER ignore_replicated BEFORE INSERT OR UPDATE OR DELETE ON outbox._rule_keeping
FOR EACH ROW EXECUTE FUNCTION outbox._ignore_replicated();
ALTER TABLE outbox._rule_keeping ENABLE ALWAYS TRIGGER announce, ENABLE ALWAYS TRIGGER ignore_replicated;
COMMENT ON TRIGGER announce ON outbox._rule_keeping IS 'tells the relay process about changes';
COMMENT ON TRIGGER ignore_replicated ON outbox._rule_keeping IS
  'leaves out what a subscription brings from another server';

-- Each change of a row gives it a new xmin, so outbox.sources is right from the commit on. The consumer process updates
-- the rows of watched groups all the time.
CREATE VIEW outbox._rule_version AS
SELECT encode(sha256(textsend(coalesce(string_agg(rule, ',' ORDER BY rule COLLATE "C"), ''))), 'hex') AS version
FROM (SELECT concat('t', pattern, ' ', xmin) FROM outbox._topic
      UNION ALL SELECT concat('f', pattern, ' ', xmin) FROM outbox._record_format
      UNION ALL SELECT concat('s', topic, ' ', part, type, ' ', xmin) FROM outbox._topic_schema
      UNION ALL SELECT concat('p', pattern, ' ', xmin) FROM outbox._paused_topic
      UNION ALL SELECT concat('d', xmin) FROM outbox._pause
      UNION ALL SELECT concat('a', code COLLATE "C", ' ', xmin) FROM outbox._alert_rule
      UNION ALL SELECT concat('u', kind, ' ', name COLLATE "C", ' ', xmin) FROM outbox._set_aside_rule
      UNION ALL SELECT concat('g', topic, ' ', name) FROM outbox._watched_group) AS rules (rule);
COMMENT ON VIEW outbox._rule_version IS 'one row with a value that changes whenever a rule does';

CREATE FUNCTION outbox._applied_rules() RETURNS TABLE (kind text, name text, value jsonb)
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp SET intervalstyle = postgres SET timezone = 'UTC'
AS $$
  SELECT 'topic rule', pattern COLLATE "default", jsonb_strip_nulls(to_jsonb(rule) - '{pattern, create_with}'::text[])
         -- In create_with a null removes a default.
         || CASE WHEN create_with IS NULL THEN '{}' ELSE jsonb_build_object('create_with', create_with) END
  FROM outbox._topic AS rule
  UNION ALL
  SELECT 'record format', pattern COLLATE "default", to_jsonb(format) - 'pattern' FROM outbox._record_format AS format
  UNION ALL
  SELECT 'schema', concat_ws(' ', topic, part, nullif(used.type, '')) COLLATE "default",
         to_jsonb(used) - 'set_at' || jsonb_build_object('registry', registry)
  FROM outbox._topic_schema AS used
  JOIN outbox._schema USING (id)
  UNION ALL
  SELECT 'pause', pattern COLLATE "default", to_jsonb(pause) - 'pattern' FROM outbox._paused_topic AS pause
  UNION ALL
  SELECT 'pause', '', to_jsonb(pause) - 'paused' FROM outbox._pause AS pause  -- of the database
  UNION ALL
  SELECT 'alert rule', code, to_jsonb(rule) - 'code' FROM outbox._alert_rule AS rule
  WHERE code <> 'spare_unfit'  -- A relay of 1.1 would remove it from the saved rules, and so reset it on all relays.
  UNION ALL
  SELECT 'watched group', (topic || ' ' || name) COLLATE "default", '{}' FROM outbox._watched_group
$$;
COMMENT ON FUNCTION outbox._applied_rules() IS 'the rules by which this relay works';

CREATE FUNCTION outbox._present_rules() RETURNS TABLE (kind text, name text, value jsonb)
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp
AS $$
  SELECT kind, name, coalesce(set_aside.value, applied.value)
  FROM outbox._applied_rules() AS applied
  FULL JOIN outbox._set_aside_rule AS set_aside USING (kind, name)
$$;
COMMENT ON FUNCTION outbox._present_rules() IS 'what operators have decided on this relay; it has no secret';

CREATE FUNCTION outbox._warn_of_disk(what text) RETURNS void
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  IF EXISTS (SELECT FROM outbox._rule_keeping WHERE source IS NOT NULL) THEN
    RAISE WARNING USING
      MESSAGE = format('%s are not saved with the rules of this relay', what),
      DETAIL = 'They are stored only on its disk. A relay that replaces it will have neither them nor their state.',
      HINT = 'Set them up in the managed database instead, or give this relay a disk that lasts.';
  END IF;
END
$$;
COMMENT ON FUNCTION outbox._warn_of_disk IS 'a warning on a relay that is meant to be thrown away';

-- Any relay subscribes by itself to the descriptions of a followed schema.
CREATE FUNCTION outbox._needs_disk() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  PERFORM outbox._warn_of_disk(TG_ARGV[0]) WHERE NEW.topic NOT IN (TABLE outbox._topics_of_descriptions);
  RETURN NULL;
END
$$;
COMMENT ON FUNCTION outbox._needs_disk() IS 'warns of a row that no source has; the argument names such rows';
CREATE TRIGGER needs_disk AFTER INSERT ON outbox._subscription
FOR EACH ROW EXECUTE FUNCTION outbox._needs_disk('subscriptions');
CREATE TRIGGER needs_disk AFTER INSERT ON outbox._expected_ack
FOR EACH ROW EXECUTE FUNCTION outbox._needs_disk('expected answers');
COMMENT ON TRIGGER needs_disk ON outbox._subscription IS 'warns on a relay with saved rules';
COMMENT ON TRIGGER needs_disk ON outbox._expected_ack IS 'warns on a relay with saved rules';

CREATE FUNCTION outbox._keep_rules_in(its_source text) RETURNS void
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
  INSERT INTO outbox._rule_keeping AS keeping (source) VALUES (its_source)
  ON CONFLICT (one_row) DO UPDATE
  SET source = its_source, base = NULL, offered = NULL, saved_version = NULL, unsaved_since = NULL, problem = NULL,
      is_failing = false
  WHERE keeping.source IS DISTINCT FROM its_source
$$;
COMMENT ON FUNCTION outbox._keep_rules_in IS 'stores the choice; another source means a first look at its rules';

CREATE FUNCTION outbox.keep_rules_in(source text) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  IF NOT (SELECT rolsuper FROM pg_roles WHERE rolname = current_user) THEN
    RAISE insufficient_privilege USING
      MESSAGE = 'permission denied to choose where the rules are kept',
      DETAIL = 'The owner of that source can change the rules of all topics of this relay.',
      HINT = 'Call it as a superuser.';
  END IF;
  PERFORM outbox._require_read_write('outbox.keep_rules_in()');
  PERFORM FROM outbox._source WHERE name = keep_rules_in.source FOR KEY SHARE;
  -- The name is not quoted: somebody may have passed a connection string with its password.
  IF NOT FOUND AND source IS NOT NULL THEN
    RAISE undefined_object USING
      MESSAGE = 'there is no source of this name',
      DETAIL = coalesce('The sources are ' || (SELECT string_agg(name, ', ' ORDER BY name) FROM outbox._source) || '.',
                        'This database has no source.'),
      HINT = 'Call outbox.add_source() first, best in the same transaction.';
  END IF;
  PERFORM outbox._keep_rules_in(source);
  PERFORM outbox._warn_of_disk('subscriptions')
  WHERE EXISTS (SELECT FROM outbox._subscription WHERE topic NOT IN (TABLE outbox._topics_of_descriptions));
  PERFORM outbox._warn_of_disk('expected answers') WHERE EXISTS (TABLE outbox._expected_ack);
END
$$;
COMMENT ON FUNCTION outbox.keep_rules_in(text) IS
  'saves the rules and pauses of this relay in that source, and takes those that other relays have saved there; NULL '
  'ends that';

CREATE FUNCTION outbox._warn_if_saving_fails(what text) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  advice constant text := 'Do not replace this relay until outbox.sources shows rules_saved.';
  keeping record;
BEGIN
  -- Saving can also fail without an error, as when another relay is always first.
  SELECT source, is_failing OR unsaved_since < clock_timestamp() - interval '30 s' AS is_failing, problem INTO keeping
  FROM outbox._rule_keeping WHERE source IS NOT NULL;
  IF NOT FOUND THEN
    RETURN;
  ELSIF EXISTS (SELECT FROM outbox._source_states()
                WHERE name = keeping.source AND state IN ('backing_off', 'unconfigured')
                  AND code <> 'too_many_failed') THEN
    RAISE WARNING USING
      MESSAGE = format('this %s cannot be saved now', what),
      DETAIL = 'It holds on this relay, but the source that keeps the rules is not available.',
      HINT = advice;
  ELSIF keeping.is_failing THEN
    RAISE WARNING USING
      MESSAGE = format('this %s may not be saved', what),
      DETAIL = format('It holds on this relay, but earlier changes are not saved%s.', ': ' || keeping.problem),
      HINT = advice;
  END IF;
END
$$;
COMMENT ON FUNCTION outbox._warn_if_saving_fails IS 'a warning for a call that changes a rule or sets a pause';

-- The relay that has a source cannot see whether another one waits for it. And a pause that exists here may just have
-- been ended on another relay, so a call that repeats it must count as a change.
CREATE FUNCTION outbox._before_pause(its_pattern text) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  IF EXISTS (SELECT FROM outbox._rule_keeping WHERE source IS NOT NULL) THEN
    UPDATE outbox._paused_topic SET paused_at = paused_at + '1 us'
    WHERE pattern IN (SELECT pattern FROM outbox._paused_topic WHERE pattern = its_pattern FOR UPDATE SKIP LOCKED);
    UPDATE outbox._pause SET paused_at = paused_at + '1 us'
    WHERE paused IN (SELECT paused FROM outbox._pause WHERE its_pattern IS NULL FOR UPDATE SKIP LOCKED);
    PERFORM outbox._warn_if_saving_fails('pause');
  ELSIF EXISTS (TABLE outbox._source) THEN
    RAISE WARNING USING
      MESSAGE = 'this pause does not stop another relay',
      DETAIL = 'A relay that takes over a source leaves the paused topics there only if it is the next one, and if '
               'they were fetched before.',
      HINT = 'If a source was added to a second relay, make the same call there, or see outbox.keep_rules_in().';
  END IF;
END
$$;
COMMENT ON FUNCTION outbox._before_pause IS 'the part of a relay in a pause; NULL: that of the database';

CREATE FUNCTION outbox._look_at_rules(OUT source text, OUT version text, OUT is_loaded boolean)
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  -- The rules in a restored relay may be old, so it must be given the source that has them.
  SELECT keeping.source, present.version,
         keeping.base IS NOT NULL AND EXISTS (SELECT FROM outbox._source
                                              WHERE name = keeping.source
                                                AND generation = (SELECT max(generation) FROM outbox._identity))
  INTO source, version, is_loaded
  FROM outbox._rule_version AS present
  LEFT JOIN outbox._rule_keeping AS keeping ON true;
  UPDATE outbox._rule_keeping SET unsaved_since = clock_timestamp()
  WHERE one_row IN (SELECT one_row FROM outbox._rule_keeping AS keeping
                    WHERE keeping.source IS NOT NULL AND unsaved_since IS NULL
                      AND saved_version IS DISTINCT FROM version
                    FOR UPDATE SKIP LOCKED);
  PERFORM outbox._wake_alerts() WHERE FOUND;
END
$$;
COMMENT ON FUNCTION outbox._look_at_rules() IS 'for the relay process: where the rules are kept, and their version';

CREATE FUNCTION outbox._sources_with_withdrawals() RETURNS SETOF text
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp
AS $$
  SELECT DISTINCT headers ->> 'outbox-source' FROM outbox._dead_letter
  WHERE error_code = (SELECT outbox._withdrawn_code()) AND resent_at IS NULL AND headers ? 'outbox-source'
$$;
COMMENT ON FUNCTION outbox._sources_with_withdrawals() IS 'the sources that may have yet to note a withdrawal';
