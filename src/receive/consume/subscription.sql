-- Subscriptions as users make, change and see them. A batch holds the lock of its subscription's row, so a change comes between two
-- batches; it gives the row a new version, and the consumer process drops all that it has fetched for the old one.

CREATE TABLE outbox._subscription (
  name          text        COLLATE "C" PRIMARY KEY WITH (deduplicate_items = off),  -- see live_rows.sql
  topic         text        NOT NULL,
  handler       outbox._handler NOT NULL,
  start_at      timestamptz NOT NULL,
  attempts      integer     NOT NULL,
  backoff       interval    NOT NULL,
  backoff_cap   interval    NOT NULL,
  batch_size    integer     NOT NULL,
  timeout       interval    NOT NULL,
  deduplicate   boolean     NOT NULL,
  version       uuid        NOT NULL DEFAULT gen_random_uuid(),
  paused        boolean     NOT NULL DEFAULT false,
  stopped       boolean     NOT NULL DEFAULT false,
  code          text,
  reason        text,
  since         timestamptz,
  last_error    text,
  last_error_at timestamptz,
  consumed      bigint      NOT NULL DEFAULT 0,  -- with the records in its inbox, and those of outbox._unconsumed
  rate          real        NOT NULL DEFAULT 0,
  rated         bigint      NOT NULL DEFAULT 0,
  rated_at      timestamptz,
  role_id       text,  -- see registration.sql
  deduplicated  bigint      NOT NULL DEFAULT 0,
  ordering      text        NOT NULL DEFAULT 'partition',
  inbox_limit   integer     NOT NULL DEFAULT 100000,
  front         timestamptz,  -- see inbox/upkeep.sql
  front_since   timestamptz,
  ack_topic     text,
  consumer_group text,  -- see report.sql
  skips_expired boolean     NOT NULL DEFAULT false  -- see fetch/recover.sql
) WITH (fillfactor = 20);
CREATE INDEX _subscription_version ON outbox._subscription (version) WITH (deduplicate_items = off);
COMMENT ON TABLE outbox._subscription IS 'what outbox.subscribe() has set, and how it goes. start_at: -infinity is earliest, infinity latest; code, reason, since: its trouble with Kafka or its function; rated: consumed at rated_at';

CREATE TABLE outbox._position (
  subscription    text    COLLATE "C" NOT NULL,
  partition       integer NOT NULL,
  next            bigint,
  start_at        timestamptz,
  end_offset      bigint,
  began_before_ms bigint,  -- unused: dumps of 0.2 name it
  attempts        integer NOT NULL DEFAULT 0,
  first_failed_at timestamptz,
  next_attempt_at timestamptz,
  last_offset      bigint,  -- of the last record that was consumed, see feed.hpp; NULL after a seek
  last_fingerprint bigint,
  last_ms          bigint,  -- its timestamp
  waiting_since    timestamptz,  -- since when there are records behind next, and next has not moved
  crashed_at       bigint,  -- the offset whose call a process has died in, see batch.sql
  read_in_this_log bigint,  -- the highest next since the log was replaced; NULL: it never was
  keys_have_moved  boolean NOT NULL DEFAULT false,  -- The topic has got more partitions since the last record.
  PRIMARY KEY (subscription, partition) WITH (deduplicate_items = off)
) WITH (fillfactor = 20);
COMMENT ON TABLE outbox._position IS 'the next offset of each partition, NULL until Kafka has told where start_at is, and the failed attempts of its record';

CREATE FUNCTION outbox._start_at(start text) RETURNS timestamptz
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  RETURN CASE lower(btrim(start) COLLATE "C") WHEN 'earliest' THEN '-infinity' WHEN 'latest' THEN 'infinity' ELSE coalesce(start, '') END::timestamptz;
EXCEPTION WHEN data_exception THEN
  RAISE invalid_parameter_value USING
    MESSAGE = format('a subscription cannot start at %L', start), DETAIL = 'It starts at ''earliest'', ''latest'' or a time.',
    HINT = 'An offset needs a partition: outbox.seek(name, offset, partition).';
END
$$;
COMMENT ON FUNCTION outbox._start_at(text) IS 'earliest, latest or a time, as a time';

-- Operators manage all subscriptions. A subscriber manages its own: those that run as a role whose privileges it has. The two kinds of
-- role are told apart by a private function that only they may execute, outbox._rule() and outbox._subscriber().
--
-- The role that runs a query need not be the one whose rights were checked: a cursor outlasts SET ROLE. So a role of neither kind must
-- itself have the right on the function or view, and each decision is a single CASE, within which the role cannot change.
CREATE FUNCTION outbox._subscriber() RETURNS void
LANGUAGE sql IMMUTABLE SET search_path = pg_catalog, pg_temp AS '';
COMMENT ON FUNCTION outbox._subscriber() IS 'does nothing: whoever may execute it is a subscriber';

-- Views, and not functions: a view calls functions with its reader's rights, and an operator from a dump of 0.2 may execute no new one.
CREATE VIEW outbox._views_shown_whole AS
SELECT v.name
FROM unnest(ARRAY['outbox.subscriptions', 'outbox.inbox', 'outbox.dead_records', 'outbox.settled_dead_records'])
  AS v (name)
WHERE CASE WHEN has_function_privilege('outbox._subscriber'::regproc, 'EXECUTE') THEN has_function_privilege('outbox._rule'::regproc, 'EXECUTE')
           ELSE has_table_privilege(v.name, 'SELECT') END;
COMMENT ON VIEW outbox._views_shown_whole IS 'the views in which the current role sees the rows of all subscriptions';

CREATE VIEW outbox._own_subscriptions AS
SELECT s.name FROM outbox._subscription s
WHERE CASE WHEN s.name <> 'outbox.acks' AND has_function_privilege('outbox._subscriber'::regproc, 'EXECUTE')
           THEN pg_has_role(to_regrole(quote_ident((s.handler).role)), 'USAGE') END;
COMMENT ON VIEW outbox._own_subscriptions IS 'the subscriptions that the current role manages as a subscriber';

CREATE FUNCTION outbox._check_manager(name text, runs_as text, caller text, called regproc) RETURNS boolean
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  is_subscriber boolean := has_function_privilege(caller, 'outbox._subscriber'::regproc, 'EXECUTE');
  has_left_rows boolean;
  why_not text;
BEGIN
  IF runs_as IS NULL THEN
    has_left_rows := EXISTS (SELECT FROM outbox._dead_record WHERE subscription = name);
  END IF;
  why_not := CASE
    WHEN has_function_privilege(caller, CASE WHEN is_subscriber THEN 'outbox._rule' ELSE called END, 'EXECUTE') THEN NULL
    WHEN NOT is_subscriber THEN format('"%s" is not a subscriber.', caller)
    WHEN name = 'outbox.acks' THEN 'That is the name of the subscription which reads acknowledgements.'
    WHEN has_left_rows THEN 'An earlier subscription of this name has left rows in outbox.settled_dead_records.'
    WHEN runs_as IS NULL THEN NULL
    WHEN to_regrole(quote_ident(runs_as)) IS NULL THEN 'The role that has subscribed was dropped or renamed.'
    WHEN pg_has_role(caller, to_regrole(quote_ident(runs_as)), 'USAGE') IS NOT TRUE
      THEN format('It runs as a role whose privileges "%s" does not have.', caller) END;
  IF why_not IS NOT NULL THEN
    RAISE insufficient_privilege USING
      MESSAGE = format('permission denied for subscription "%s"', $1), DETAIL = why_not,
      HINT = 'A subscriber manages the subscriptions that it sees in outbox.subscriptions. Take another name, or ask an operator.';
  END IF;
  RETURN true;
END
$$;
COMMENT ON FUNCTION outbox._check_manager IS 'outbox._check_own() for a subscription that runs as this role; NULL: there is none';

CREATE FUNCTION outbox._check_own(name text, caller text, called regproc) RETURNS boolean
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  RETURN outbox._check_manager(name, (outbox._subscription_named(name)).handler.role, caller, called);
END
$$;
COMMENT ON FUNCTION outbox._check_own IS 'true if the role that has called this public function may manage a subscription of this name, else an error';

CREATE FUNCTION outbox._refuse_subscription(wanted text) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  RAISE undefined_object USING
    MESSAGE = format('there is no subscription "%s"', wanted), HINT = 'See outbox.subscriptions.',
    DETAIL = CASE WHEN EXISTS (SELECT FROM outbox._consumer_member WHERE consumer = wanted)
                  THEN 'That is the name of a consumer. Only outbox.receive() takes one, if it has an inbox.'
                  ELSE 'A subscription is found by its name.' END;
END
$$;
COMMENT ON FUNCTION outbox._refuse_subscription IS 'the error for a name that no subscription has';

CREATE FUNCTION outbox._own_subscription(wanted text, caller text, called regproc, OUT its outbox._subscription)
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  its := outbox._subscription_named(wanted);
  PERFORM outbox._check_manager(wanted, (its.handler).role, caller, called);
  IF its.name IS NULL THEN
    PERFORM outbox._refuse_subscription(wanted);
  END IF;
END
$$;
COMMENT ON FUNCTION outbox._own_subscription IS 'a subscription that the caller of this public function may manage';

-- Each login of a service may be a member of its role, and a migration may run as a superuser.
CREATE FUNCTION outbox._warn_of_new_role(name text, old_role text, new_role text) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  IF NOT pg_has_role(to_regrole(quote_ident(old_role)), new_role, 'USAGE') THEN
    RAISE WARNING USING
      MESSAGE = format('subscription "%s" now belongs to role "%s"', name, new_role),
      DETAIL = format('Workers that have only the privileges of "%s" can no longer receive its records.', old_role),
      HINT = format('Subscribe after SET ROLE %I. To undo this change, roll back, or make that role an operator while '
                    'it subscribes again.', old_role);
  END IF;
END
$$;
COMMENT ON FUNCTION outbox._warn_of_new_role IS 'warns if the workers of a subscription lose their right to it';

-- A subscription for programs has a handler without a function.
CREATE FUNCTION outbox._define_subscription(role text, search_path text, name text, topic text, function regproc,
                                            start text, attempts integer, backoff interval, backoff_cap interval,
                                            batch_size integer, timeout interval, deduplicate boolean, called regproc)
RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  made outbox._handler := ROW(NULL, role, NULL, NULL);
  first_ordering text := 'key';
  before outbox._handler := (outbox._subscription_named(name)).handler;
  wrong text := CASE
    WHEN num_nulls(attempts, backoff, backoff_cap, batch_size, timeout, deduplicate) > 0
         OR function IS NULL AND called = 'outbox.subscribe'::regproc THEN 'No argument may be null.'
    WHEN attempts < 1 THEN '"attempts" is 1 or more.'
    WHEN backoff NOT BETWEEN '1 ms' AND backoff_cap OR backoff_cap > '1 day' THEN '"backoff" is from 1 ms to "backoff_cap", which is 1 day at most.'
    WHEN batch_size NOT BETWEEN 1 AND 1000 THEN '"batch_size" is from 1 to 1000.'
    WHEN timeout NOT BETWEEN '1 ms' AND '1 day' THEN '"timeout" is from 1 ms to 1 day.' END;
BEGIN
  PERFORM outbox._check_name('name', name), outbox._check_topic_name(topic), outbox._check_own(name, role, called);
  IF wrong IS NOT NULL THEN
    RAISE invalid_parameter_value USING MESSAGE = format('cannot subscribe "%s"', name), DETAIL = wrong, HINT = 'Leave it out for the default.';
  END IF;
  IF deduplicate AND EXISTS (SELECT FROM outbox._subscription s WHERE s.name = $3 AND NOT s.deduplicate
                               AND s.name NOT IN (SELECT m.name FROM outbox._mirror m)) THEN
    RAISE WARNING USING
      MESSAGE = format('subscription "%s" now skips records that repeat a header id', name),
      DETAIL = 'It had deduplicate => false, and an option that is omitted returns to its default.',
      HINT = 'If the ids of its topic are not unique, repeat the call with deduplicate => false.';
  END IF;
  IF function IS NOT NULL THEN
    IF outbox._check_arguments(function, 'subscribe') THEN
      first_ordering := 'partition';
    END IF;
    made := outbox._make_handler(function, NULL, role, search_path);
  END IF;
  INSERT INTO outbox._subscription AS s
    (name, topic, handler, start_at, attempts, backoff, backoff_cap, batch_size, timeout, deduplicate, ordering)
  VALUES (name, topic, made, outbox._start_at(start), attempts, backoff, backoff_cap, batch_size, timeout, deduplicate,
          first_ordering)
  ON CONFLICT ON CONSTRAINT _subscription_pkey DO UPDATE
  SET handler = excluded.handler, attempts = excluded.attempts, backoff = excluded.backoff, backoff_cap = excluded.backoff_cap,
      ordering = CASE WHEN function IS NULL AND s.ordering = 'partition' THEN 'key' ELSE s.ordering END,
      batch_size = excluded.batch_size, timeout = excluded.timeout, deduplicate = excluded.deduplicate, version = DEFAULT, role_id = NULL
  WHERE outbox._check_own(s.name, $1, called) AND s.topic = excluded.topic;  -- another role may have made it meanwhile
  IF NOT FOUND THEN
    RAISE duplicate_object USING
      MESSAGE = format('subscription "%s" exists for another topic', name), DETAIL = 'Its stored offsets are not valid for a different topic.',
      HINT = format('Take another name, or call outbox.unsubscribe(%L) first.', name);
  ELSIF EXISTS (SELECT FROM outbox._mirror m WHERE m.name = $3) THEN
    RAISE duplicate_object USING
      MESSAGE = format('subscription "%s" is a mirror', name), DETAIL = 'A mirror has no function that could be replaced.',
      HINT = 'Take another name, or call outbox.unmirror() first.';
  END IF;
  PERFORM outbox._require_one_role(name);
  PERFORM outbox._warn_of_new_role(name, before.role, role) WHERE before.function IS NULL AND $5 IS NULL;
  PERFORM outbox._check_ack_topic(s.ack_topic, role) FROM outbox._subscription s
  WHERE s.name = $3 AND s.ack_topic IS NOT NULL;
  PERFORM outbox._bind_registrations();
  -- The identity, by which a copy knows that it is one, is stored with the first segment.
  PERFORM outbox._open_segment() WHERE NOT EXISTS (SELECT FROM outbox._identity) AND outbox._is_adopted();
END
$$;
COMMENT ON FUNCTION outbox._define_subscription IS 'creates or changes a subscription for a role';

CREATE FUNCTION outbox._subscribe(role text, search_path text, name text, topic text, function regproc, start text,
                                  attempts integer, backoff interval, backoff_cap interval, batch_size integer,
                                  timeout interval, deduplicate boolean) RETURNS void
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
  SELECT outbox._define_subscription(role, search_path, name, topic, function, start, attempts, backoff, backoff_cap,
                                     batch_size, timeout, deduplicate, 'outbox.subscribe')
$$;
COMMENT ON FUNCTION outbox._subscribe IS 'outbox.subscribe() for a role and its search_path';

CREATE FUNCTION outbox.subscribe(name text, topic text, function regproc, start anycompatible DEFAULT 'earliest'::text,
                                 attempts integer DEFAULT 10, backoff interval DEFAULT '1 s', backoff_cap interval DEFAULT '1 min',
                                 batch_size integer DEFAULT 1000, timeout interval DEFAULT '1 min', deduplicate boolean DEFAULT true) RETURNS void
LANGUAGE c VOLATILE AS 'MODULE_PATHNAME', 'outbox_subscribe';
COMMENT ON FUNCTION outbox.subscribe IS 'has the function called once for each record of the topic, as the current role, in the transaction that moves the position. Called again, it replaces function and options and keeps the positions';

CREATE FUNCTION outbox.subscribe_inbox(name text, topic text, start anycompatible DEFAULT 'earliest'::text,
                                       attempts integer DEFAULT 10, backoff interval DEFAULT '1 s',
                                       backoff_cap interval DEFAULT '1 min', batch_size integer DEFAULT 1000,
                                       timeout interval DEFAULT '1 min', deduplicate boolean DEFAULT true) RETURNS void
LANGUAGE c VOLATILE AS 'MODULE_PATHNAME', 'outbox_subscribe_inbox';
COMMENT ON FUNCTION outbox.subscribe_inbox IS
  'has the records of the topic read into the inbox, from which programs take them with outbox.receive()';

CREATE FUNCTION outbox._change_subscription(name text) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  UPDATE outbox._subscription s SET version = DEFAULT WHERE s.name = $1;
  IF NOT FOUND THEN
    PERFORM outbox._refuse_subscription(name);
  END IF;
END
$$;
COMMENT ON FUNCTION outbox._change_subscription(text) IS 'waits for the batch that is under way and gives the subscription a new version';

-- The first check keeps a stranger from waiting for the lock. The second sees whose the subscription has become meanwhile.
CREATE FUNCTION outbox._change_own_subscription(name text, caller text, called regproc) RETURNS void
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
  SELECT outbox._check_own($1, $2, $3);
  SELECT outbox._change_subscription($1);
  SELECT outbox._check_own($1, $2, $3);
$$;
COMMENT ON FUNCTION outbox._change_own_subscription IS 'outbox._change_subscription() for the role that has called this public function';

CREATE FUNCTION outbox._unsubscribe(name text, caller text) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  PERFORM outbox._change_own_subscription($1, caller, 'outbox.unsubscribe');
  IF EXISTS (SELECT FROM outbox.dead_records d WHERE d.subscription = $1) THEN
    RAISE object_not_in_prerequisite_state USING
      MESSAGE = format('subscription "%s" has dead records', $1), DETAIL = 'Its function has not acted on them.',
      HINT = 'See outbox.dead_records; outbox.resend_record() tries one again, outbox.discard_record() discards it.';
  END IF;
  PERFORM outbox._require_empty_inbox($1, 'They would be lost.');
  -- A subscriber would neither see what it leaves behind nor get the name again.
  DELETE FROM outbox._dead_record d
  WHERE d.subscription = $1 AND d.settled_at IS NOT NULL AND has_function_privilege(caller, 'outbox._subscriber'::regproc, 'EXECUTE')
    AND NOT has_function_privilege(caller, 'outbox._rule'::regproc, 'EXECUTE');
  DELETE FROM outbox._mirror m WHERE m.name = $1;
  DELETE FROM outbox._mirror_difference d WHERE d.mirror = $1;
  DELETE FROM outbox._consumed_id i WHERE i.subscription = $1;
  DELETE FROM outbox._key_note WHERE subscription = $1;
  DELETE FROM outbox._unconsumed WHERE subscription = $1;
  DELETE FROM outbox._consumer_member WHERE subscription = $1;
  DELETE FROM outbox._position p WHERE p.subscription = $1;
  DELETE FROM outbox._subscription s WHERE s.name = $1;
END
$$;
COMMENT ON FUNCTION outbox._unsubscribe IS 'outbox.unsubscribe() for a role';

CREATE FUNCTION outbox.unsubscribe(name text) RETURNS void
LANGUAGE c VOLATILE AS 'MODULE_PATHNAME', 'outbox_unsubscribe';
COMMENT ON FUNCTION outbox.unsubscribe(text) IS 'removes a subscription with its positions; an error while it has dead records';

CREATE FUNCTION outbox._pause_subscription(name text, caller text) RETURNS void
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
  SELECT outbox._change_own_subscription($1, caller, 'outbox.pause_subscription');
  UPDATE outbox._subscription s SET paused = true WHERE s.name = $1;
$$;
COMMENT ON FUNCTION outbox._pause_subscription IS 'outbox.pause_subscription() for a role';

CREATE FUNCTION outbox.pause_subscription(name text) RETURNS void
LANGUAGE c VOLATILE AS 'MODULE_PATHNAME', 'outbox_pause_subscription';
COMMENT ON FUNCTION outbox.pause_subscription(text) IS 'its function is not called from now on; waits for the batch that is under way';

CREATE FUNCTION outbox._resume_subscription(name text, caller text) RETURNS void
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
  SELECT outbox._change_own_subscription($1, caller, 'outbox.resume_subscription');
  UPDATE outbox._subscription s SET paused = false, stopped = false, code = NULL, reason = NULL, since = NULL WHERE s.name = $1;
  UPDATE outbox._position p SET next_attempt_at = NULL WHERE p.subscription = $1;
  UPDATE outbox._inbox SET due_at = clock_timestamp()
  WHERE record_id = ANY (ARRAY(SELECT record_id FROM outbox._inbox
                               WHERE subscription = $1 AND state IN ('ready', 'failed') AND due_at > now()
                               FOR UPDATE SKIP LOCKED));
  SELECT outbox._wake_receiver($1);
$$;
COMMENT ON FUNCTION outbox._resume_subscription IS 'outbox.resume_subscription() for a role';

CREATE FUNCTION outbox.resume_subscription(name text) RETURNS void
LANGUAGE c VOLATILE AS 'MODULE_PATHNAME', 'outbox_resume_subscription';
COMMENT ON FUNCTION outbox.resume_subscription(text) IS 'ends a pause, tries failed records at once, and has a stopped subscription checked again';
