-- Gives the shared files of receive/ in the extension what src/managed/source/inbox/side.sql gives them at a source.
-- What they need of mirrors is in src/table/hooks.sql.

-- ---- the server

CREATE FUNCTION outbox._wake_receiver(subscription text) RETURNS void
LANGUAGE c VOLATILE STRICT AS 'MODULE_PATHNAME', 'outbox_wake_receiver';
COMMENT ON FUNCTION outbox._wake_receiver IS 'wakes a waiting outbox.receive() at the end of this transaction';

CREATE FUNCTION outbox._find_front(name text, OUT due_from timestamptz, OUT noted_from timestamptz)
LANGUAGE c VOLATILE STRICT AS 'MODULE_PATHNAME', 'outbox_find_front';
COMMENT ON FUNCTION outbox._find_front IS 'outbox._inbox_front() from where this session has last found it';

CREATE FUNCTION outbox._enqueue_as(role text, topic text, payload text, key text, headers jsonb) RETURNS void
LANGUAGE c VOLATILE STRICT AS 'MODULE_PATHNAME', 'outbox_enqueue_as';
COMMENT ON FUNCTION outbox._enqueue_as IS 'outbox.enqueue() with the rights of a role';

CREATE FUNCTION outbox._inbox_retention() RETURNS interval
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp
AS $$
  SELECT current_setting('outbox.inbox_retention')::interval
$$;
COMMENT ON FUNCTION outbox._inbox_retention IS 'for how long the id of a consumed record is kept';

CREATE FUNCTION outbox._require_test_database() RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  IF NOT current_setting('outbox.allow_data_loss')::boolean THEN
    RAISE object_not_in_prerequisite_state USING
      MESSAGE = 'outbox.add_record_for_tests() is not allowed in this database',
      DETAIL = 'It makes up a record that nobody has sent, and outbox.allow_data_loss is off.',
      HINT = format('If this is a database for tests: ALTER DATABASE %I SET outbox.allow_data_loss = on, as a '
                    'superuser, and connect again.', current_database());
  END IF;
END
$$;
COMMENT ON FUNCTION outbox._require_test_database IS 'an error unless records for tests may be added';

-- ---- the identity of the database

CREATE FUNCTION outbox._may_hand_out(wanted text) RETURNS boolean
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  IF NOT outbox._is_adopted() THEN
    RAISE object_not_in_prerequisite_state USING
      MESSAGE = format('subscription "%s" is in a copy of its database', wanted),
      DETAIL = 'The original may hand out the same records.',
      HINT = 'If this copy replaces the original, call outbox.adopt().';
  END IF;
  RETURN NOT outbox._has_other_server();
END
$$;
COMMENT ON FUNCTION outbox._may_hand_out IS 'false while this database may be a copy, and an error if it is one';

CREATE FUNCTION outbox._after_subscribe(name text) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  PERFORM outbox._bind_registrations();
  -- The identity, by which a copy knows that it is one, is stored with the first segment.
  PERFORM outbox._open_segment() WHERE NOT EXISTS (SELECT FROM outbox._identity) AND outbox._is_adopted();
END
$$;
COMMENT ON FUNCTION outbox._after_subscribe IS 'binds a new or changed subscription to its role and this database';

-- Two teams may use the same names for a database and a subscription. The name is stored, and so outlasts a restore.
CREATE FUNCTION outbox._group_name(subscription text) RETURNS text
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp
AS $$
  SELECT format('outbox.%s.%s', left(regexp_replace(subscription COLLATE "C", '[^A-Za-z0-9._-]', '_', 'g'), 200),
                left(encode(sha256(convert_to(outbox._this_database() || '/' || subscription, 'UTF8')), 'hex'), 12))
$$;
COMMENT ON FUNCTION outbox._group_name IS 'the name of a consumer group that no other subscription has';
