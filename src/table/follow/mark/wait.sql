-- outbox.wait_copied(). It only watches what reach.sql stores, so many sessions can wait at once.

CREATE FUNCTION outbox._read_token(token text) RETURNS jsonb
LANGUAGE plpgsql IMMUTABLE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  parts constant text[] := regexp_match(
    btrim(token, E' \t\r\n"''') COLLATE "C",
    '^([a-zA-Z0-9._-]{1,249})/([0-9a-f]{12})/([0-9a-f]{8})/([0-9]{1,18})/([0-9]{16})$');
BEGIN
  IF parts IS NULL THEN
    RAISE USING
      ERRCODE = CASE WHEN token IS NULL THEN 'null_value_not_allowed' ELSE 'invalid_parameter_value' END,
      MESSAGE = format('token cannot be %L', left(token, 300)),
      DETAIL = 'A token is the whole result of outbox.mark().',
      HINT = 'Call outbox.mark() at the original.';
  END IF;
  RETURN jsonb_build_object('followed', parts[1], 'origin', parts[2], 'history', parts[3],
                            'request', parts[4]::bigint, 'time', parts[5]::bigint);
END
$$;
COMMENT ON FUNCTION outbox._read_token IS 'the parts of a token, with the names that a mark has for them';

CREATE FUNCTION outbox._covers(mark jsonb, token jsonb) RETURNS boolean
LANGUAGE sql IMMUTABLE SET search_path = pg_catalog, pg_temp AS $$
  SELECT (mark -> 'history' = token -> 'history' AND mark -> 'request' >= token -> 'request'
          AND mark -> 'time' >= token -> 'time') IS TRUE
$$;
COMMENT ON FUNCTION outbox._covers IS 'whether a mark was made after a token';

CREATE FUNCTION outbox._has_reached(token jsonb) RETURNS boolean
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan
AS $$
DECLARE
  its record;
BEGIN
  SELECT schema.origin, accepted_origin, mark, reached INTO its
  FROM outbox._followed_schema AS schema
  LEFT JOIN outbox._read_mark AS read ON (read.followed, read.origin) = (topic, token ->> 'origin')
  WHERE topic = token ->> 'followed' AND is_copy;
  IF NOT FOUND THEN
    RAISE object_not_in_prerequisite_state USING
      MESSAGE = 'this database has no following copy of the schema of the token',
      DETAIL = format('That schema is described on topic "%s".', token ->> 'followed'),
      HINT = 'Call outbox.wait_copied() in the copy. See outbox.followed_schemas.';
  ELSIF token ->> 'origin' NOT IN (its.origin, concat(its.accepted_origin)) THEN
    RAISE object_not_in_prerequisite_state USING
      MESSAGE = 'the token is from another database than the original of this copy',
      DETAIL = format('It has the origin %s, and the copy follows %s.', token ->> 'origin', its.origin),
      HINT = 'See outbox.followed_schemas.';
  ELSIF outbox._covers(its.reached -> (token ->> 'history'), token) THEN
    RETURN true;
  ELSIF its.mark -> 'history' <> token -> 'history' AND its.mark -> 'time' > token -> 'time' THEN
    RAISE object_not_in_prerequisite_state USING
      MESSAGE = 'the token is from before a failover or a restore of the original',
      DETAIL = 'The transactions that it stands for may be lost.',
      HINT = 'Call outbox.mark() again.';
  END IF;
  RETURN false;
END
$$;
COMMENT ON FUNCTION outbox._has_reached IS 'whether this copy has reached a token; an error if it never will';

-- A statement that reads a table beside the call has an older snapshot. Its lock, or that of an earlier statement,
-- also keeps the follower from altering the table.
CREATE FUNCTION outbox._check_waiting(its_followed text) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  used constant regclass := (
    SELECT min(relation) FROM pg_locks
    WHERE pid = pg_backend_pid()
      AND (relation IN (SELECT relation FROM outbox._all_copies WHERE followed = its_followed)
           OR relation IN ('outbox._followed_schema'::regclass, 'outbox._subscription'::regclass)
              AND mode = 'RowExclusiveLock'));
BEGIN
  IF pg_is_in_recovery() THEN
    RAISE read_only_sql_transaction USING
      MESSAGE = 'cannot call outbox.wait_copied() on a standby',
      DETAIL = 'Its snapshot could hold up the replay that it waits for.',
      HINT = 'Wait on the primary, or read outbox.followed_schemas.copied_until here.';
  ELSIF current_setting('transaction_isolation') IN ('repeatable read', 'serializable') THEN
    RAISE active_sql_transaction USING
      MESSAGE = 'outbox.wait_copied() needs the isolation level READ COMMITTED',
      DETAIL = 'This transaction would not see the rows that come while it waits.',
      HINT = 'Wait in a transaction of its own, before this one.';
  ELSIF used IS NOT NULL THEN
    RAISE active_sql_transaction USING
      MESSAGE = format('cannot call outbox.wait_copied() in a transaction that uses table %s', used),
      DETAIL = 'Its lock could hold up the changes that it waits for.',
      HINT = 'Commit first, and wait in a statement of its own.';
  END IF;
END
$$;
COMMENT ON FUNCTION outbox._check_waiting IS 'an error if the caller could not see the rows, or would block them';

CREATE FUNCTION outbox._missing_for_token(token jsonb) RETURNS text
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  its_followed constant text := token ->> 'followed';
  newest constant jsonb := (SELECT mark FROM outbox._read_mark
                            WHERE (followed, origin) = (its_followed, token ->> 'origin'));
  problem constant text := 'The schema has a problem: ' || rtrim(outbox._problem_of_followed(its_followed), '.') || '.';
BEGIN
  IF NOT outbox._covers(newest, token) THEN
    RETURN coalesce(problem, 'No mark for it has come yet. The original sends one when Kafka has its changes and a '
                             'deploy is over. See outbox.followed_schemas and outbox.alerts there.');
  END IF;
  RETURN coalesce(outbox._objection_to(its_followed, newest),
                  (SELECT min(format('Table %s cannot be altered yet: %s', name, error)) FROM outbox._follow_task
                   WHERE followed = its_followed AND work = 'alter' AND failure IS NOT NULL),
                  (SELECT outbox._missing_for(its) FROM outbox._awaited_mark AS its WHERE followed = its_followed),
                  problem, 'Its mark has come, and has yet to be checked.');
END
$$;
COMMENT ON FUNCTION outbox._missing_for_token IS 'why a copy has not reached a token';

-- No backfill can send such rows, so waiting for them would never end.
CREATE FUNCTION outbox._warn_of_keyless(its_followed text) RETURNS void
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan
AS $$
DECLARE
  tables constant text := (SELECT string_agg(local_name, ', ' ORDER BY local_name) FROM outbox._all_copies
                           WHERE followed = its_followed AND NOT is_ended AND description -> 'key' = '[]');
BEGIN
  IF tables IS NOT NULL THEN
    RAISE WARNING USING
      MESSAGE = format('these tables may lack rows, since they have no key: %s', tables),
      DETAIL = 'Their mirrors append the changes since the capture began. Earlier rows are not sent.',
      HINT = 'Give them a primary key at the original, or exclude them from the copy.';
  END IF;
END
$$;
COMMENT ON FUNCTION outbox._warn_of_keyless IS 'names the tables of a copy whose first rows no mark covers';

CREATE FUNCTION outbox.wait_copied(token text, timeout interval DEFAULT '1 min') RETURNS boolean
LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
DECLARE
  began_at constant timestamptz := clock_timestamp();
  wanted constant jsonb := outbox._read_token(token);
  waited interval;
BEGIN
  PERFORM outbox._check_waiting(wanted ->> 'followed');
  WHILE NOT outbox._has_reached(wanted) LOOP
    waited := clock_timestamp() - began_at;
    IF waited >= timeout THEN
      RAISE NOTICE 'the copy has not reached the token. %', outbox._missing_for_token(wanted);
      RETURN false;
    END IF;
    PERFORM pg_sleep_for(least(greatest(waited / 10, '3 ms'), '100 ms'));
  END LOOP;
  PERFORM outbox._warn_of_keyless(wanted ->> 'followed');
  RETURN true;
END
$$;
COMMENT ON FUNCTION outbox.wait_copied(text, interval) IS
  'waits until this copy has all that was committed before outbox.mark() gave the token; false when the time is over';
