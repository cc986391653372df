-- The argument `follow` of outbox.capture_schema() and outbox.mirror_schema(): following begins and ends here.

CREATE FUNCTION outbox._origin_named(argument text, given text, is_followed boolean) RETURNS text
LANGUAGE plpgsql IMMUTABLE STRICT SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  origin constant text := lower(btrim(given, E' \t\r\n') COLLATE "C");
BEGIN
  IF origin COLLATE "C" !~ '^[0-9a-f]{12}$' THEN
    RAISE invalid_parameter_value USING
      MESSAGE = format('%s cannot be "%s"', argument, left(given, 50)),
      DETAIL = 'It is the origin of a database, which has twelve hex digits.',
      HINT = 'See outbox.followed_schemas, or call outbox.origin() in that database.';
  ELSIF NOT is_followed THEN
    RAISE invalid_parameter_value USING
      MESSAGE = format('%s needs a followed schema', argument),
      DETAIL = 'Only a followed schema keeps to one origin.',
      HINT = 'Pass follow => true as well.';
  END IF;
  RETURN origin;
END
$$;
COMMENT ON FUNCTION outbox._origin_named IS 'the origin that an argument names; an error if it names none';

CREATE FUNCTION outbox._refuse_other_prefix(schema_name name, of_copy boolean, prefix text) RETURNS void
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  IF prefix <> (SELECT topic_prefix FROM outbox._followed_schema WHERE (schema, is_copy) = (schema_name, of_copy)) THEN
    RAISE object_not_in_prerequisite_state USING
      MESSAGE = format('schema "%s" is followed with another topic_prefix', schema_name),
      DETAIL = 'Its tables keep their topics, and its descriptions must be under the same prefix.',
      HINT = format('Leave topic_prefix out, or call outbox.%s() first.',
                    CASE WHEN of_copy THEN 'unmirror_schema' ELSE 'uncapture_schema' END);
  END IF;
END
$$;
COMMENT ON FUNCTION outbox._refuse_other_prefix IS 'an error if a call would change the prefix of a followed schema';

CREATE FUNCTION outbox._begin_following(caller text, schema_name name, of_copy boolean, prefix text) RETURNS text
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  followed constant text := prefix || regexp_replace(schema_name, '[^a-zA-Z0-9._-]', '_', 'g') || '._tables';
BEGIN
  IF EXISTS (SELECT FROM pg_extension WHERE extname = 'citus') THEN
    RAISE feature_not_supported USING
      MESSAGE = 'a schema cannot be followed on Citus',
      DETAIL = 'The rows of a distributed table cannot be compared with their topic.',
      HINT = 'Leave follow out, and call the function again after each migration.';
  END IF;
  PERFORM outbox._check_topic(followed), outbox._refuse_other_prefix(schema_name, of_copy, prefix);
  UPDATE outbox._subscription
  SET handler.role = caller, role_id = outbox._role_id(caller), version = DEFAULT
  WHERE ((handler).role, role_id) <> (caller, outbox._role_id(caller))
    AND name IN (SELECT mirror.name
                 FROM outbox._copies AS its
                 JOIN outbox._followed_schema AS copy ON copy.topic = its.followed
                 JOIN outbox._mirror AS mirror ON mirror.target = its.relation
                 JOIN pg_class ON oid = its.relation
                 WHERE of_copy AND copy.schema = schema_name AND copy.role = (handler).role
                   AND pg_has_role(caller, relowner, 'USAGE'));
  UPDATE outbox._followed_schema SET role = caller, role_id = outbox._role_id(caller)
  WHERE (schema, is_copy) = (schema_name, of_copy);
  IF FOUND THEN
    RETURN followed;
  ELSIF followed IN (SELECT name FROM outbox._subscription UNION ALL SELECT topic FROM outbox._captured_topics) THEN
    RAISE duplicate_object USING
      MESSAGE = format('topic "%s" is in use in this database', followed),
      DETAIL = 'It would describe the tables of the schema. A followed schema, a capture or a subscription has it.',
      HINT = 'A copy needs a database of its own. Otherwise choose another topic_prefix.';
  END IF;
  INSERT INTO outbox._followed_schema (topic, schema, is_copy, topic_prefix, role, role_id, older_topics)
  VALUES (followed, schema_name, of_copy, prefix, caller, outbox._role_id(caller),
          ARRAY(SELECT topic FROM outbox._found_topic EXCEPT SELECT topic FROM outbox._withheld_topic));
  PERFORM outbox._subscribe_descriptions(followed);
  RETURN followed;
END
$$;
COMMENT ON FUNCTION outbox._begin_following IS 'follows a schema as this role; returns the topic of its descriptions';

-- A test database's parked messages must not reach the holder's topics when its migrations are run backwards.
CREATE FUNCTION outbox._end_following(schema_name name, of_copy boolean) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  ended outbox._followed_schema;
BEGIN
  PERFORM outbox._say_goodbye(topic)
  FROM outbox._followed_schema
  WHERE (schema, is_copy) = (schema_name, of_copy) AND NOT is_copy AND holder = outbox.origin()
  FOR UPDATE;
  DELETE FROM outbox._followed_schema WHERE (schema, is_copy) = (schema_name, of_copy) RETURNING * INTO ended;
  PERFORM outbox._end_subscription(ended.topic);
  DELETE FROM outbox._follow_task WHERE followed = ended.topic;
  DELETE FROM outbox._origin_claim WHERE followed = ended.topic;
  DELETE FROM outbox._description WHERE followed = ended.topic;
  DELETE FROM outbox._left_out_table WHERE followed = ended.topic;
  UPDATE outbox._followed_table SET version = NULL WHERE followed = ended.topic;

  UPDATE outbox._withheld_topic
  SET reason = format('this database did not hold topic "%s" when it stopped following; outbox.capture() of the '
                      'table publishes its messages', followed)
  WHERE followed = ended.topic;
  IF FOUND THEN
    RAISE WARNING USING
      MESSAGE = format('the messages of the tables of schema "%s" stay parked', schema_name),
      DETAIL = format('This database does not hold topic "%s".', ended.topic),
      HINT = 'To publish them all the same, call outbox.capture() for each table.';
  END IF;
END
$$;
COMMENT ON FUNCTION outbox._end_following IS 'stops following a schema, if it is followed; captures and mirrors stay';

CREATE FUNCTION outbox._end_subscription(subscription text) RETURNS void
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp AS $$
  SELECT FROM outbox._subscription WHERE name = subscription FOR UPDATE;
  DELETE FROM outbox._mirror_dead WHERE mirror = subscription;
  DELETE FROM outbox._dead_record AS dead WHERE dead.subscription = _end_subscription.subscription;
  SELECT outbox._unsubscribe(name, current_user) FROM outbox._subscription WHERE name = subscription;
$$;
COMMENT ON FUNCTION outbox._end_subscription IS 'removes a subscription of the follower with its dead records';

-- ---- at the original

CREATE FUNCTION outbox._follow_original(caller text, schema_name name, follow boolean, holder_named text) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  its outbox._followed_schema;
BEGIN
  IF follow THEN
    PERFORM outbox._withhold_topics(outbox._begin_following(caller, schema, false, topic_prefix))
    FROM outbox._captured_schema
    WHERE schema = schema_name;
    PERFORM outbox._note_owners(schema_name);
  ELSIF NOT follow THEN
    PERFORM outbox._end_following(schema_name, false);
  END IF;
  SELECT * INTO its FROM outbox._followed_schema WHERE schema = schema_name AND NOT is_copy;
  holder_named := outbox._origin_named('take_over', holder_named, is_followed => FOUND);
  UPDATE outbox._captured_schema SET left_out = CASE WHEN its.topic IS NOT NULL THEN '{}'::jsonb END
  WHERE schema = schema_name;
  -- A migration that has taken over once is run again in each test database, so this is no error.
  IF its.holder NOT IN (holder_named, outbox.origin()) THEN
    RAISE WARNING USING
      MESSAGE = format('schema "%s" is not taken over', schema_name),
      DETAIL = format('The origin %s holds its topics, and not %s.', its.holder, holder_named),
      HINT = 'See outbox.followed_schemas.';
  END IF;
  UPDATE outbox._followed_schema SET take_over = holder_named
  WHERE topic = its.topic AND holder_named <> outbox.origin();
END
$$;
COMMENT ON FUNCTION outbox._follow_original IS 'outbox._follow_schema() for a role that is checked';

CREATE FUNCTION outbox._follow_schema(schema name, follow boolean, take_over text) RETURNS void
LANGUAGE c VOLATILE AS 'MODULE_PATHNAME', 'outbox_follow_schema';
COMMENT ON FUNCTION outbox._follow_schema IS 'what outbox.capture_schema() does for these arguments';

CREATE FUNCTION outbox._keep_followed_in_step() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  IF NEW.schema = OLD.schema THEN
    PERFORM outbox._refuse_other_prefix(NEW.schema, false, NEW.topic_prefix);
  ELSE
    PERFORM outbox._end_following(OLD.schema, false);
  END IF;
  RETURN NULL;
END
$$;
COMMENT ON FUNCTION outbox._keep_followed_in_step() IS
  'the arguments of outbox.capture_schema() change, or are removed';
CREATE TRIGGER follow AFTER UPDATE OR DELETE ON outbox._captured_schema
FOR EACH ROW EXECUTE FUNCTION outbox._keep_followed_in_step();
ALTER TABLE outbox._captured_schema ENABLE ALWAYS TRIGGER follow;
COMMENT ON TRIGGER follow ON outbox._captured_schema IS 'outbox.uncapture_schema() also ends the following';

-- ---- in the copy

CREATE FUNCTION outbox._check_copy(caller text, copy regnamespace) RETURNS void
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  role oid := (SELECT role_oid FROM outbox._followed WHERE namespace = copy AND is_copy);
BEGIN
  IF NOT has_schema_privilege(caller, copy, 'CREATE') OR NOT pg_has_role(caller, role, 'USAGE') THEN
    RAISE insufficient_privilege USING
      MESSAGE = format('permission denied for following schema %s', copy),
      DETAIL = 'The tables of a copy are created with the rights of the role that has passed follow => true.',
      HINT = 'Call it as a role with CREATE on the schema, and with the privileges of the one that follows it now.';
  END IF;
END
$$;
COMMENT ON FUNCTION outbox._check_copy IS 'an error unless the role may begin, change or end the following in a copy';

-- The call also offers the present tables for mirroring, and asks for those whose mirror a person had ended.
CREATE FUNCTION outbox._change_copy(copy regnamespace, new_exclude text[], prefix text) RETURNS void
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp AS $$
  SELECT outbox._refuse_other_prefix(nspname, true, prefix) FROM pg_namespace WHERE oid = copy;
  UPDATE outbox._followed_schema
  SET exclude = coalesce(new_exclude, exclude), offered_tables = ARRAY(SELECT name FROM outbox._schema_tables(copy))
  WHERE is_copy AND to_regnamespace(quote_ident(schema)) = copy;
  UPDATE outbox._copies
  SET is_ended = true
  WHERE followed = (SELECT topic FROM outbox._followed WHERE is_copy AND namespace = copy)
    AND NOT EXISTS (SELECT FROM outbox._mirror WHERE target = relation);
$$;
COMMENT ON FUNCTION outbox._change_copy IS 'outbox.mirror_schema() for a schema that is followed';

CREATE FUNCTION outbox._mirror_or_follow(caller text, search_path text, copy regnamespace, exclude text[], prefix text,
                                         follow boolean, accepted text) RETURNS integer
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  schema_name constant name := (SELECT nspname FROM pg_namespace WHERE oid = copy);
  its outbox._followed_schema;
  earlier record;
BEGIN
  IF NOT has_function_privilege(caller, 'outbox.mirror_schema(regnamespace, text[], text)', 'EXECUTE') THEN
    RAISE insufficient_privilege USING
      MESSAGE = 'permission denied for function mirror_schema',
      DETAIL = 'The role is no subscriber.',
      HINT = 'See outbox.grant_subscriber().';
  END IF;
  SELECT * INTO its FROM outbox._followed_schema WHERE schema = schema_name AND is_copy;
  accepted := outbox._origin_named('accept_origin', accepted, is_followed => coalesce(follow, FOUND));
  PERFORM outbox._check_copy(caller, copy) WHERE follow OR its.is_copy;
  IF follow AND copy IS NOT NULL THEN
    SELECT min(mirror.exclude) AS exclude, min(mirror.topic_prefix) AS prefix INTO earlier
    FROM outbox._mirror AS mirror
    JOIN outbox._schema_tables(copy) USING (target);
    exclude := coalesce(exclude, its.exclude, earlier.exclude);
    PERFORM outbox._begin_following(caller, schema_name, true, coalesce(prefix, its.topic_prefix, earlier.prefix, ''));
  ELSIF NOT follow AND its.is_copy THEN
    PERFORM outbox._end_following(schema_name, true);
    UPDATE outbox._mirror SET exclude = its.exclude, topic_prefix = its.topic_prefix
    WHERE target IN (SELECT relation FROM outbox._followed_table WHERE followed = its.topic AND is_copy);
    RETURN 0;
  END IF;
  UPDATE outbox._followed_schema SET accepted_origin = accepted, origins = outbox._merged(origins, ARRAY[accepted])
  WHERE schema = schema_name AND is_copy AND accepted IS NOT NULL;
  RETURN outbox._mirror_schema(caller, search_path, copy, exclude, prefix);
END
$$;
COMMENT ON FUNCTION outbox._mirror_or_follow IS 'the further signature of outbox.mirror_schema(), for a role';

-- The comment on outbox.capture_schema() says why the schema is a text here.
CREATE FUNCTION outbox.mirror_schema(schema text, exclude text[] DEFAULT NULL, topic_prefix text DEFAULT NULL,
                                     follow boolean DEFAULT NULL, accept_origin text DEFAULT NULL) RETURNS integer
LANGUAGE c VOLATILE AS 'MODULE_PATHNAME', 'outbox_mirror_or_follow';
COMMENT ON FUNCTION outbox.mirror_schema(text, text[], text, boolean, text) IS
  'the same; with follow, tables are created, altered and repaired in the background as their original describes them';

-- The tables are the user's from then on, who may write to them.
CREATE FUNCTION outbox._release_copy(caller text, copy regnamespace) RETURNS boolean
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  DELETE FROM outbox._followed_table
  WHERE is_copy
    AND (followed IN (SELECT topic FROM outbox._followed WHERE is_copy AND namespace = copy)
         OR relation IN (SELECT target FROM outbox._schema_tables(copy)));
  PERFORM outbox._check_copy(caller, copy), outbox._end_following(schema, true)
  FROM outbox._followed
  WHERE is_copy AND namespace = copy;
  RETURN FOUND;
END
$$;
COMMENT ON FUNCTION outbox._release_copy IS 'for outbox.unmirror_schema(); false if the schema was not followed';
