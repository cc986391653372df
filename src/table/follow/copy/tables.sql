-- Finds, creates or renames the table for a description, and begins or ends its mirror.

-- `refusal` is why the table gets no mirror. The description lacks the columns that the copy excludes.
CREATE VIEW outbox._wanted_tables AS
SELECT read.followed, read.topic,
       CASE WHEN excluded.columns IS NULL THEN read.description
            ELSE outbox._without_columns(read.description, excluded.columns) END AS description,
       read.written_at, read.read_at,
       read.description ->> 'name' AS name,
       CASE
         WHEN read.description -> 'ended' = 'true' THEN 'The original has dropped it, or no longer captures it.'
         WHEN excluded.by_name IS NOT NULL THEN 'It is excluded.'
         WHEN NOT outbox._is_included(read.description ->> 'name', schema.include) THEN 'It is not in include.'
         WHEN excluded.by_key IS NOT NULL THEN format('The entry %L excludes a column of its key.', excluded.by_key)
         WHEN NOT starts_with(read.topic, left(schema.topic, -length('_tables'))) OR read.topic = schema.topic
           THEN format('Its topic "%s" does not begin with "%s". Create it yourself, and call outbox.mirror().',
                       read.topic, left(schema.topic, -length('_tables')))
       END COLLATE "default" AS refusal,
       coalesce(excluded.by_name, excluded.by_key) AS excluded_by,
       excluded.columns AS excluded_columns,
       excluded.ids AS excluded_ids
FROM outbox._followed_schema AS schema
JOIN outbox._description AS read ON (read.followed, read.origin) = (schema.topic, schema.origin),
LATERAL (SELECT min(entry) FILTER (WHERE NOT is_column) AS by_name,
                min(entry) FILTER (WHERE is_column AND read.description -> 'key' ? name) AS by_key,
                array_agg(name) FILTER (WHERE is_column) AS columns,
                array_agg(id) AS ids
         FROM jsonb_to_recordset(read.excluded) AS (id text, name text, is_column boolean, entry text)) AS excluded;
COMMENT ON VIEW outbox._wanted_tables IS 'the descriptions that a copy follows';

CREATE FUNCTION outbox._columns_version(relation oid) RETURNS text
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan
AS $$
BEGIN
  RETURN md5(relation::regclass
             || ARRAY(SELECT attname FROM pg_attribute WHERE attrelid = relation AND attnum > 0 ORDER BY attnum)::text);
END
$$;
COMMENT ON FUNCTION outbox._columns_version IS 'changes when a person renames a table, or changes which columns it has';

-- A mirror is a subscription with the name of its table, and a later table may need the old name.
CREATE FUNCTION outbox._rename_copy(relation regclass, new_name text) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp SET quote_all_identifiers = off
AS $$
DECLARE
  old constant text := (SELECT name FROM outbox._mirror WHERE target = relation);
BEGIN
  PERFORM outbox._as_owner_of(relation, 'ALTER TABLE %s RENAME TO %I', new_name)
  FROM pg_class
  WHERE oid = relation AND relname <> new_name;
  UPDATE outbox._subscription SET name = relation::text, version = DEFAULT WHERE name = old;
  UPDATE outbox._mirror SET name = relation::text WHERE name = old;
  UPDATE outbox._position SET subscription = relation::text WHERE subscription = old;
  UPDATE outbox._consumed_id SET subscription = relation::text WHERE subscription = old;
  UPDATE outbox._dead_record SET subscription = relation::text WHERE subscription = old;
  UPDATE outbox._mirror_dead SET mirror = relation::text WHERE mirror = old;
  UPDATE outbox._mirror_difference SET mirror = relation::text WHERE mirror = old;
END
$$;
COMMENT ON FUNCTION outbox._rename_copy IS 'renames a table together with its mirror';

-- A view would follow the table that is moved aside, and nobody would notice that it shows old rows.
CREATE FUNCTION outbox._make_room(schema outbox._followed, name text, newcomer regclass) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  holder constant regclass := to_regclass(format('%I.%I', schema.schema, name));
  what constant text := format('the original has a table %I now', name);
BEGIN
  IF holder IS NULL OR holder = newcomer THEN
    RETURN;
  ELSIF (outbox._gate_of(holder)).belongs_to_user IS NOT FALSE THEN
    PERFORM outbox._stop_altering(
      what, format('Your %s has that name.', pg_describe_object('pg_class'::regclass, holder, 0)),
      'Rename or drop it.' || CASE WHEN newcomer IS NULL THEN ' To fill it, call outbox.mirror_schema() again.'
                                   ELSE '' END);
  END IF;
  PERFORM outbox._stop_altering(what, 'These views use the earlier table of that name: '
                                      || string_agg(DISTINCT ev_class::regclass::text, ', ') || '.',
                                'Rename that table, and define the views anew when the new one has its name.')
  FROM pg_depend
  JOIN pg_rewrite AS rule ON (rule.tableoid, rule.oid) = (classid, objid)
  WHERE refclassid = 'pg_class'::regclass AND refobjid = holder;
  PERFORM outbox._check_target(holder, schema.role);
  PERFORM outbox._rename_copy(holder, outbox._former_name(
    name, ARRAY(SELECT relname::text FROM pg_class WHERE relnamespace = schema.namespace)));
  UPDATE outbox._copies SET description = description - 'name', local_name = holder WHERE relation = holder;
END
$$;
COMMENT ON FUNCTION outbox._make_room IS
  'frees a name that an earlier table of the follower has; an error for any other';

CREATE FUNCTION outbox._create_copy(schema outbox._followed, name text) RETURNS regclass
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  most_tables constant integer := 2000;
BEGIN
  IF (SELECT count(relation) FROM outbox._copies WHERE followed = schema.topic AND is_created) >= most_tables THEN
    RAISE program_limit_exceeded USING
      MESSAGE = format('table %I is not created', name),
      DETAIL = format('outbox creates at most %s tables in a schema.', most_tables),
      HINT = 'Drop tables that the original no longer has, or pass exclude to outbox.mirror_schema().';
  END IF;
  PERFORM outbox._check_follow_limits(further_tables => 1), outbox._make_room(schema, name, NULL);
  PERFORM outbox._run_as(schema.role_oid, format('CREATE TABLE %I.%I ()', schema.schema, name));
  RETURN format('%I.%I', schema.schema, name);
END
$$;
COMMENT ON FUNCTION outbox._create_copy IS 'creates a table without columns';

-- A table that is captured again gets a new id, while its columns keep theirs.
CREATE FUNCTION outbox._is_same_table(was jsonb, now jsonb) RETURNS boolean
LANGUAGE sql IMMUTABLE SET search_path = pg_catalog, pg_temp AS $$
  SELECT was -> 'id' = now -> 'id'
      OR EXISTS (SELECT FROM outbox._columns_in(was) AS old JOIN outbox._columns_in(now) AS new USING (id))
$$;
COMMENT ON FUNCTION outbox._is_same_table IS 'whether two descriptions are of one table of the original';

-- The rule: a table with rows is reused unasked only under the same name, and only if outbox has created it or the user
-- has handed it over for that very table. A mirror that still runs is such a handover, and a table that is the user's
-- after outbox.unmirror() waits for a decision. Another topic could overwrite kept rows, so it does not get those.
CREATE FUNCTION outbox._may_reuse(copy outbox._copies, wanted outbox._wanted_tables) RETURNS boolean
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
  SELECT CASE
    WHEN copy.relation IS NULL THEN false
    WHEN copy.topic = wanted.topic AND outbox._is_same_table(copy.description, wanted.description) THEN true
    WHEN copy.description ->> 'name' IS DISTINCT FROM wanted.name THEN false
    WHEN NOT copy.is_ended THEN copy.topic = wanted.topic
    WHEN copy.belongs_to_user THEN true
    WHEN copy.is_created THEN copy.topic = wanted.topic OR (outbox._gate_of(copy.relation)).may_drop_values
    ELSE false END
$$;
COMMENT ON FUNCTION outbox._may_reuse IS 'whether a table that the copy has may get the rows of a description';

-- outbox must remember that it has created the table, to move it aside when its name is needed. So the row stays,
-- under a key that is no topic.
CREATE FUNCTION outbox._free_topic(copy outbox._copies) RETURNS void
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp AS $$
  SELECT outbox._end_copy(copy) WHERE NOT copy.is_ended AND copy.relation IS NOT NULL;
  UPDATE outbox._copies SET topic = topic || ' ' || gen_random_uuid()
  WHERE (followed, topic) = (copy.followed, copy.topic) AND is_created AND relation IS NOT NULL;
  DELETE FROM outbox._copies WHERE (followed, topic) = (copy.followed, copy.topic);
$$;
COMMENT ON FUNCTION outbox._free_topic IS 'a topic is another table''s from now on; the earlier one keeps its rows';

-- The user hands a table over by making a mirror for the topic, or by offering it (schemas.sql).
CREATE FUNCTION outbox._table_for(schema outbox._followed, wanted outbox._wanted_tables, OUT copy outbox._copies)
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  namesake constant regclass := to_regclass(format('%I.%I', schema.schema, wanted.name));
  users regclass;
BEGIN
  PERFORM outbox._forget_if_renamed(wanted.followed, wanted.topic, wanted.description -> 'id');
  SELECT * INTO copy FROM outbox._copies WHERE (followed, topic) = (wanted.followed, wanted.topic);
  IF outbox._may_reuse(copy, wanted) THEN
    RETURN;
  END IF;
  PERFORM outbox._free_topic(copy);
  UPDATE outbox._copies AS known SET topic = wanted.topic, resumes_at = NULL
  WHERE followed = wanted.followed AND relation = namesake AND outbox._may_reuse(known, wanted)
  RETURNING * INTO copy;
  IF FOUND THEN
    RETURN;
  END IF;
  DELETE FROM outbox._copies WHERE relation = namesake AND is_ended AND NOT is_created;
  SELECT min(oid) INTO users
  FROM pg_class
  WHERE relnamespace = schema.namespace
    AND oid IN (SELECT target FROM outbox._mirror JOIN outbox._subscription USING (name) WHERE topic = wanted.topic
                UNION ALL
                SELECT namesake WHERE wanted.name = ANY (schema.offered_tables))
    AND NOT EXISTS (SELECT FROM outbox._copies WHERE relation = oid);
  copy.relation := coalesce(users, outbox._create_copy(schema, wanted.name));
  INSERT INTO outbox._followed_table (followed, topic, is_copy, relation, is_created, is_ended)
  VALUES (wanted.followed, wanted.topic, true, copy.relation, users IS NULL, true);
  SELECT * INTO copy FROM outbox._all_copies WHERE (followed, topic) = (wanted.followed, wanted.topic);
END
$$;
COMMENT ON FUNCTION outbox._table_for IS 'the table for a description; is_ended: it has yet to be mirrored';

CREATE FUNCTION outbox._set_described_mirror(schema outbox._followed, copy outbox._copies, key text[]) RETURNS text
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  mirror outbox._mirror := (SELECT present FROM outbox._mirror AS present WHERE target = copy.relation);
  subscription outbox._subscription := (SELECT present FROM outbox._subscription AS present WHERE name = mirror.name);
BEGIN
  -- outbox.mirror() would move the mirror of a table that a person has renamed.
  PERFORM outbox._stop_altering(format('the original has a table %s now', copy.relation::regclass),
                                format('The mirror of table %s has that name.', target),
                                'Call outbox.unmirror() for it.')
  FROM outbox._mirror
  WHERE mirror.name IS NULL AND name = copy.relation::regclass::text AND target IS NOT NULL;
  IF subscription.topic IS DISTINCT FROM copy.topic
     OR copy.is_created AND (mirror.key <> key OR subscription.code = 'key_mismatch') THEN
    PERFORM outbox._set_mirror(schema.role, quote_ident(schema.schema), copy.relation, copy.topic, nullif(key, '{}'),
                               CASE key WHEN '{}' THEN 'insert' ELSE 'upsert' END, NULL,
                               CASE WHEN key = '{}' AND (NOT copy.belongs_to_user OR outbox._has_rows(copy.relation))
                                    THEN to_json(copy.resumes_at) #>> '{}' END);
  END IF;
  RETURN (SELECT name FROM outbox._mirror WHERE target = copy.relation);
END
$$;
COMMENT ON FUNCTION outbox._set_described_mirror IS 'makes or changes the mirror of a table, and returns its name';

-- A batch locks its subscription before its table, and so does this function. Nobody but the mirror waits behind that.
CREATE FUNCTION outbox._await_batch(relation regclass) RETURNS void
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp SET lock_timeout = '500ms' AS $$
  SELECT FROM outbox._subscription
  WHERE name = (SELECT name FROM outbox._mirror WHERE target = relation)
  FOR NO KEY UPDATE
$$;
COMMENT ON FUNCTION outbox._await_batch IS 'keeps the batches of a mirror out until the end of the transaction';

-- The records before a new rows_since are skipped, also the deletes among them, so rows that are there need a repair.
CREATE FUNCTION outbox._note_description(its_mirror text, copy outbox._copies, now jsonb) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  UPDATE outbox._mirror SET dismissed = left_out WHERE name = its_mirror AND dismissed <> left_out;
  PERFORM outbox._end_waiting(its_mirror, copy.description, now), outbox._note_collations(its_mirror, now);
  PERFORM outbox._mirror_differs(its_mirror, 'events_outdated')
  WHERE now -> 'outdated_in' IS DISTINCT FROM copy.description -> 'outdated_in'
    AND now -> 'key' = '[]';
  IF copy.is_ended OR copy.description -> 'rows_since' IS DISTINCT FROM now -> 'rows_since' THEN
    DELETE FROM outbox._mirror_dead WHERE mirror = its_mirror;
    DELETE FROM outbox._dead_record WHERE subscription = its_mirror AND settled_at IS NULL;
    -- The description does not say how values were converted. The repair reports the rows that are not sent again.
    PERFORM outbox._mirror_differs(its_mirror, 'rows_replaced', CASE WHEN copy.description -> 'id' = now -> 'id'
              AND copy.description -> 'rows_since' IS DISTINCT FROM now -> 'rows_since' THEN 'migration' END)
    WHERE copy.description IS NOT NULL;
    -- Accepted rows that were never counted cannot be told from those whose delete is skipped, so the repair asks.
    UPDATE outbox._copies SET extra_rows = 0
    WHERE relation = copy.relation AND keeps_extra_rows AND extra_rows IS NULL AND NOT copy.is_ended;
    UPDATE outbox._mirror SET refilled_from = (SELECT consumed FROM outbox._subscription WHERE name = its_mirror)
    WHERE name = its_mirror AND copy.description IS NOT NULL;
  END IF;
END
$$;
COMMENT ON FUNCTION outbox._note_description IS 'stores the differences that a new description brings to a mirror';

-- A table of the user's has an ordinary mirror, which reads no record through a description.
CREATE FUNCTION outbox._note_skipped_rewrite(its_mirror text, was jsonb, now jsonb) RETURNS void
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp AS $$
  DELETE FROM outbox._mirror_difference
  WHERE mirror = its_mirror AND cause = 'topic_not_rewritten' AND now @> '{"version": 1, "complete": true}';
  SELECT outbox._mirror_differs(its_mirror, 'topic_not_rewritten')
  WHERE now -> 'version' = '2' AND (was -> 'version', was -> 'columns') IS DISTINCT FROM ('2', now -> 'columns');
$$;
COMMENT ON FUNCTION outbox._note_skipped_rewrite IS 'the same for a table that the follower has not created';

-- A column that the copy has come to exclude is left as it is, and is the user's from then on.
CREATE FUNCTION outbox._apply_description(schema outbox._followed, wanted outbox._wanted_tables) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp SET quote_all_identifiers = off
AS $$
DECLARE
  copy outbox._copies := outbox._table_for(schema, wanted);
  newly_excluded constant text[] := ARRAY(SELECT name FROM outbox._columns_in(copy.description)
                                          WHERE id = ANY (wanted.excluded_ids) OR name = ANY (wanted.excluded_columns));
  was constant jsonb := outbox._without_columns(copy.description, newly_excluded);
  needed text[];
  is_emptied boolean;
  set_aside jsonb;
  its_mirror text;
BEGIN
  IF copy.is_created THEN
    PERFORM outbox._check_target(copy.relation, schema.role), outbox._await_batch(copy.relation);
    PERFORM outbox._presume_kept_rows(copy.relation) WHERE outbox._forgets_kept(copy.description, wanted.description);
    PERFORM outbox._drop_unneeded_columns(copy.relation);
    needed := outbox._needed_columns(copy.relation, was, wanted.description);
    SELECT * INTO is_emptied, set_aside
    FROM outbox._fit_table(copy.relation, outbox._without_columns(was, needed), wanted.description);
    -- An error above is rolled back, and its advice must have the name that the table has then.
    PERFORM outbox._make_room(schema, wanted.name, copy.relation), outbox._rename_copy(copy.relation, wanted.name)
    WHERE copy.description ->> 'name' IS DISTINCT FROM wanted.name;
  END IF;
  UPDATE outbox._copies
  SET description = wanted.description,
      applied_version = outbox._columns_version(relation),
      local_name = relation::regclass,
      repaired_at = CASE WHEN description = wanted.description THEN repaired_at END
  WHERE (followed, topic) = (copy.followed, copy.topic);
  its_mirror := outbox._set_described_mirror(schema, copy, outbox._key_in(wanted.description));
  IF copy.is_ended THEN
    WITH begun AS (UPDATE outbox._copies SET is_ended = false WHERE relation = copy.relation RETURNING belongs_to_user)
    UPDATE outbox._subscription SET paused = true WHERE name = its_mirror AND true IN (TABLE begun);
  END IF;
  PERFORM outbox._mirror_differs(its_mirror, 'column_set_aside', value, key) FROM jsonb_each_text(set_aside);
  PERFORM outbox._mirror_differs(its_mirror, 'column_excluded', unnest(newly_excluded));
  PERFORM outbox._note_needed(its_mirror, copy.relation, unnest(needed));
  PERFORM outbox._note_description(its_mirror, copy, wanted.description) WHERE copy.is_created;
  PERFORM outbox._note_skipped_rewrite(its_mirror, copy.description, wanted.description) WHERE NOT copy.is_created;
  PERFORM outbox._seek(its_mirror, 'earliest', NULL, schema.role), outbox._reach_anew(copy.followed) WHERE is_emptied;
END
$$;
COMMENT ON FUNCTION outbox._apply_description IS 'the task alter';

-- The findings end with the mirror, so rows that nobody has decided on count as kept from now on. A person who excludes
-- a table may go on to write to it. Deletes are missed from now on, so the next repair asks about accepted rows again.
CREATE FUNCTION outbox._end_copy(copy outbox._copies) RETURNS void
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp AS $$
  SELECT outbox._await_batch(copy.relation);
  SELECT outbox._presume_kept_rows(relation)
  FROM outbox._copy_facts, outbox._wanted_tables AS wanted
  WHERE (relation, wanted.followed, wanted.topic) = (copy.relation, copy.followed, copy.topic)
    AND (has_kept_rows OR has_lone_rows OR wanted.name IS NOT NULL AND wanted.description -> 'key' <> '[]');
  SELECT outbox._remember_position(copy.relation);
  UPDATE outbox._copies SET is_ended = true, troubled_since = NULL, extra_rows = 0
  WHERE (followed, topic) = (copy.followed, copy.topic);
  SELECT outbox._end_subscription(name) FROM outbox._mirror WHERE target = copy.relation;
$$;
COMMENT ON FUNCTION outbox._end_copy IS 'the task end; the table and its rows stay';
