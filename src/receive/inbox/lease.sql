-- The calls of programs. Their C functions (receive.cpp, lease.cpp) add what SQL cannot do: they tell who the
-- caller is, wait, and lock a row whatever the isolation level. No call writes the row of its subscription, which a
-- batch has locked.
--
-- A lease reads "record_id/number/xid". The xid tells apart two leases of one number, of which one was rolled back.

-- The lease stays, so that outbox.complete() still works.
CREATE FUNCTION outbox._note_expiry(ids uuid[], new_state text) RETURNS void
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp SET enable_seqscan = off
AS $$
  UPDATE outbox._inbox
  SET state = new_state, due_at = NULL, first_failed_at = coalesce(first_failed_at, due_at), last_failed_at = due_at,
      error_code = '57014', reason = 'its lease has run out: the program has ended, or needs a longer timeout'
  WHERE record_id = ANY (ids);
  SELECT outbox._send_answer(subscription, key, headers, NULL, error_code) FROM outbox._inbox
  WHERE record_id = ANY (ids) AND new_state = 'dead';
  SELECT outbox._wake_alerts();
$$;
COMMENT ON FUNCTION outbox._note_expiry IS 'stores that the leases of these locked records have run out';

CREATE FUNCTION outbox._lock_expired(its outbox._subscription, due_from timestamptz, due_until timestamptz,
                                     were_last boolean) RETURNS uuid[]
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off SET enable_bitmapscan = off SET enable_sort = off SET jit = off
SET plan_cache_mode = force_generic_plan
AS $$
BEGIN
  RETURN ARRAY(SELECT record_id FROM outbox._inbox
               WHERE subscription = its.name AND due_at BETWEEN due_from AND due_until
                 AND state = 'leased' AND (attempts >= its.attempts) = were_last
               ORDER BY due_at LIMIT CASE WHEN NOT were_last THEN 1 END FOR UPDATE SKIP LOCKED);
END
$$;
COMMENT ON FUNCTION outbox._lock_expired IS 'locks a record whose lease has run out, or all whose last one has';

CREATE FUNCTION outbox._end_last_leases(its outbox._subscription, due_from timestamptz) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  ids uuid[] := outbox._lock_expired(its, due_from, clock_timestamp(), were_last => true);
BEGIN
  PERFORM outbox._note_expiry(ids, 'dead') WHERE ids <> '{}';
END
$$;
COMMENT ON FUNCTION outbox._end_last_leases IS 'makes dead records of those whose last lease has run out';

CREATE FUNCTION outbox._subscription_to_receive(name text, caller text, OUT its outbox._subscription)
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  its := outbox._own_subscription(name, caller, 'outbox.receive');
  IF (its.handler).function IS NOT NULL THEN
    RAISE object_not_in_prerequisite_state USING
      MESSAGE = format('subscription "%s" is not for programs', name), DETAIL = 'Its records go to a function.',
      HINT = 'Create a subscription with outbox.subscribe_inbox().';
  ELSIF NOT outbox._is_adopted() THEN
    RAISE object_not_in_prerequisite_state USING
      MESSAGE = format('subscription "%s" is in a copy of its database', name),
      DETAIL = 'The original may hand out the same records.',
      HINT = 'If this copy replaces the original, call outbox.adopt().';
  END IF;
  PERFORM outbox._check_role((its.handler).role, its.role_id, NULL, NULL);
END
$$;
COMMENT ON FUNCTION outbox._subscription_to_receive IS 'an error unless this role can receive its records now';

-- A record whose lease has run out may have crashed its program, so it is handed out alone. Nothing is written before
-- a wait, because a transaction id would hold back vacuum.
CREATE FUNCTION outbox._receive(name text, due_from timestamptz, noted_from timestamptz, most integer,
                                will_wait boolean, caller text)
RETURNS TABLE (lease text, record_id uuid, subscription text, topic text, partition integer, "offset" bigint,
               key bytea, payload bytea, headers jsonb, "timestamp" timestamptz, message_id text, attempt integer)
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off SET jit = off SET plan_cache_mode = force_generic_plan
AS $$
#variable_conflict use_column
DECLARE
  its outbox._subscription := outbox._subscription_to_receive(name, caller);
  expired uuid[] := '{}';
  ids uuid[];
  noted_until timestamptz;
BEGIN
  IF its.paused OR least(due_from, noted_from) IS NULL THEN
    RETURN;
  ELSIF due_from IS NOT NULL THEN
    expired := outbox._lock_expired(its, due_from, due_from, were_last => false);
  END IF;
  IF expired = '{}' THEN
    SELECT * INTO ids, noted_until FROM outbox._lock_next(name, due_from, noted_from, most, takes_expired => false);
  END IF;
  IF ids = '{}' THEN
    expired := outbox._lock_expired(its, due_from, clock_timestamp(), were_last => false);
    PERFORM outbox._end_last_leases(its, due_from) WHERE NOT will_wait;
  END IF;
  IF expired <> '{}' THEN
    ids := expired;
    PERFORM outbox._note_expiry(ids, 'leased');
  END IF;
  RETURN QUERY
  WITH leased AS (
    UPDATE outbox._inbox
    SET state = 'leased', due_at = clock_timestamp() + its.timeout, attempts = attempts + 1, leases = leases + 1,
        lease = concat_ws('/', record_id, leases + 1, pg_current_xact_id())
    WHERE record_id = ANY (ids)
    RETURNING id, lease, record_id, partition, "offset", key, payload, headers, "timestamp", attempts)
  SELECT lease, record_id, name, its.topic, partition, "offset", key, payload, headers, "timestamp",
         coalesce(headers #>> '{id, -1}', headers ->> 'id'), attempts
  FROM leased
  ORDER BY id;
  IF FOUND AND noted_until IS NOT NULL THEN
    PERFORM outbox._drop_spent_notes(name, noted_from, noted_until);
  END IF;
END
$$;
COMMENT ON FUNCTION outbox._receive IS 'one try of outbox.receive() for a role';

CREATE FUNCTION outbox.receive(subscription text, max_records integer DEFAULT 1, wait interval DEFAULT '0')
RETURNS TABLE (lease text, record_id uuid, subscription text, topic text, partition integer, "offset" bigint,
               key text, payload text, key_bytes bytea, payload_bytes bytea, headers jsonb, "timestamp" timestamptz,
               message_id text, attempt integer)
LANGUAGE c VOLATILE ROWS 10 AS 'MODULE_PATHNAME', 'outbox_receive';
COMMENT ON FUNCTION outbox.receive IS
  'leases records of an inbox for the timeout of their subscription, and waits for some if there are none';

-- A rollback can undo a lease together with the completion of the record before it.
CREATE FUNCTION outbox._waits_behind_another(name text, its_key bytea, its_id bigint) RETURNS boolean
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp SET enable_seqscan = off
AS $$ SELECT EXISTS (SELECT FROM outbox._inbox WHERE subscription = name AND key_hash = its_key AND id < its_id) $$;
COMMENT ON FUNCTION outbox._waits_behind_another IS 'whether an earlier record of the key is in the inbox';

CREATE FUNCTION outbox.complete(lease text, result jsonb DEFAULT NULL) RETURNS void
LANGUAGE c VOLATILE AS 'MODULE_PATHNAME', 'outbox_complete';
COMMENT ON FUNCTION outbox.complete IS
  'finishes a record in the transaction of its work; an error if it is already finished, discarded or given up';

-- If the number of the lease is the record's next one, the transaction that took it was rolled back, and nobody has
-- had the record since. Its attempt is then not counted yet, and neither is that of a snoozed lease.
CREATE FUNCTION outbox._attempt_of(place tid, given text, caller text, called regproc, OUT its outbox._subscription,
                                   OUT attempt integer)
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp SET enable_seqscan = off
AS $$
DECLARE
  stored record;
BEGIN
  SELECT subscription, state, lease, leases, attempts, is_rewound, key_hash, id INTO stored
  FROM outbox._inbox WHERE ctid = place;
  IF place IS NULL THEN
    RETURN;
  ELSIF NOT FOUND THEN
    RAISE serialization_failure USING
      MESSAGE = 'could not serialize access due to concurrent update',
      DETAIL = 'The record has changed since the snapshot of this transaction.',
      HINT = format('Call %s() in a transaction of its own.', called);
  END IF;
  its := outbox._own_subscription(stored.subscription, caller, called);
  attempt := CASE
    WHEN stored.state = 'dead' OR stored.is_rewound THEN NULL
    WHEN stored.lease = given THEN stored.attempts + (stored.state = 'snoozed')::integer
    WHEN split_part(given, '/', 2) <> (stored.leases + 1)::text THEN NULL
    WHEN stored.state <> 'queued' THEN stored.attempts + 1
    WHEN NOT outbox._waits_behind_another(its.name, stored.key_hash, stored.id) THEN 1 END;
END
$$;
COMMENT ON FUNCTION outbox._attempt_of IS 'which attempt a lease of this locked record is; NULL: the lease has ended';

CREATE FUNCTION outbox._fail(place tid, given text, caller text, reason text, retry boolean, error_code text)
RETURNS boolean
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  longest_reason constant integer := 10000;
  code text := coalesce(nullif(error_code, ''), 'OX006');
  leased record := outbox._attempt_of(place, given, caller, 'outbox.fail');
BEGIN
  PERFORM outbox._check_name('error_code', code);
  PERFORM outbox._wake_alerts(),
          outbox._note_failure(place, leased.attempt,
                               CASE WHEN retry IS NOT FALSE
                                    THEN outbox._next_attempt(leased.its, leased.attempt, code) END,
                               code, left(coalesce(nullif(reason, ''), 'no reason was given'), longest_reason))
  WHERE leased.attempt IS NOT NULL;
  RETURN FOUND;
END
$$;
COMMENT ON FUNCTION outbox._fail IS 'outbox.fail() for a role and a locked record';

CREATE FUNCTION outbox.fail(lease text, reason text, retry boolean DEFAULT true, error_code text DEFAULT NULL)
RETURNS boolean
LANGUAGE c VOLATILE AS 'MODULE_PATHNAME', 'outbox_fail';
COMMENT ON FUNCTION outbox.fail IS
  'has a record tried again after its back-off, or makes it a dead record; false if it is finished or leased again';

CREATE FUNCTION outbox._snooze(place tid, given text, caller text, duration interval) RETURNS boolean
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp SET enable_seqscan = off
AS $$
DECLARE
  leased record := outbox._attempt_of(place, given, caller, 'outbox.snooze');
BEGIN
  IF (duration BETWEEN '0' AND '1 year') IS NOT TRUE THEN
    RAISE invalid_parameter_value USING
      MESSAGE = format('cannot snooze a record for %L', duration), DETAIL = 'The interval is from 0 to 1 year.',
      HINT = 'With ''0'' the record can be received again at once.';
  END IF;
  UPDATE outbox._inbox
  SET state = 'snoozed', due_at = clock_timestamp() + duration, attempts = leased.attempt - 1, lease = given,
      leases = split_part(given, '/', 2)::integer
  WHERE ctid = place AND leased.attempt IS NOT NULL;
  RETURN FOUND;
END
$$;
COMMENT ON FUNCTION outbox._snooze IS 'outbox.snooze() for a role and a locked record';

CREATE FUNCTION outbox.snooze(lease text, "interval" interval) RETURNS boolean
LANGUAGE c VOLATILE AS 'MODULE_PATHNAME', 'outbox_snooze';
COMMENT ON FUNCTION outbox.snooze IS
  'keeps a record from being received for this time, and gives its attempt back; false as for outbox.fail()';
