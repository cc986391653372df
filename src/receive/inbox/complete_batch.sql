-- outbox.complete_batch() and outbox.fail_batch(), and what becomes of a batch whose leases have run out.
--
-- A batch that fails or kills its program does not say which record is bad. So its records keep their attempts, and get
-- a batch_limit of an eighth of its size. Three such steps lead from 500 records to the one that fails alone.

CREATE FUNCTION outbox._record_ids_in(leases text[], function text) RETURNS uuid[]
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  why constant text := 'A lease says which record is meant.';
  advice constant text := 'Pass an array of the column "lease" of outbox.receive_batch().';
BEGIN
  PERFORM outbox._require_read_write(function);
  IF leases IS NULL OR num_nulls(VARIADIC leases) > 0 THEN
    RAISE null_value_not_allowed USING MESSAGE = 'lease must not be null', DETAIL = why, HINT = advice;
  END IF;
  RETURN ARRAY(SELECT left(lease, strpos(lease, '/') - 1)::uuid FROM unnest(leases) AS lease);
EXCEPTION WHEN invalid_text_representation THEN
  RAISE invalid_parameter_value USING MESSAGE = 'invalid lease', DETAIL = why, HINT = advice;
END
$$;
COMMENT ON FUNCTION outbox._record_ids_in IS 'the records that these leases name, for a call that will write';

-- The statement still sees the rows that it deletes. So no record of a key is left behind if it sees no more than
-- those, up to the last one. A record that is not queued is the first of its key. A full join is no nested loop.
CREATE FUNCTION outbox._delete_batch(leases text[], ids uuid[], results jsonb[])
RETURNS TABLE (name text, why_not text, keys bytea[], all_headers jsonb[], their_results jsonb[])
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off SET plan_cache_mode = force_generic_plan
AS $$
BEGIN
  RETURN QUERY
  WITH gone AS (
    DELETE FROM outbox._inbox AS record WHERE record_id = ANY (ids)
    RETURNING record_id, subscription, state, lease, record.leases AS number, error_code, is_rewound, key_hash, id, key,
              headers),
  of_key AS MATERIALIZED (
    SELECT subscription, key_hash, count(*) AS records, max(id) AS last_id,
           coalesce(min(id) FILTER (WHERE state <> 'queued'), 0) AS from_id
    FROM gone
    WHERE key_hash IS NOT NULL
    GROUP BY subscription, key_hash),
  noted AS (
    INSERT INTO outbox._key_note (subscription, key_hash, after_id) SELECT subscription, key_hash, last_id FROM of_key)
  SELECT subscription COLLATE "default",
         coalesce(min(CASE WHEN subscription IS NULL THEN 'It is already finished or discarded.'
                           WHEN NOT is_rewound AND state = 'leased' AND lease = given.text THEN NULL
                           WHEN NOT is_rewound AND state = 'queued'
                                AND split_part(given.text, '/', 2) = (number + 1)::text THEN NULL
                           ELSE outbox._why_lease_has_ended(given.text, lease, number, state, error_code, is_rewound)
                      END),
                  (SELECT 'An earlier record of its key is not finished.' FROM of_key
                   WHERE from_id < last_id
                     AND EXISTS (SELECT FROM outbox._inbox
                                 WHERE subscription = of_key.subscription AND key_hash = of_key.key_hash
                                   AND id BETWEEN of_key.from_id AND of_key.last_id
                                 OFFSET of_key.records)
                   LIMIT 1),
                  CASE WHEN (SELECT count(*) FROM gone) < cardinality(ids) THEN 'Its lease is given twice.' END),
         array_agg(key), array_agg(headers), array_agg(given.result)
  FROM gone
  FULL JOIN unnest(ids, leases, results) AS given (record_id, text, result) USING (record_id)
  GROUP BY subscription;
END
$$;
COMMENT ON FUNCTION outbox._delete_batch IS
  'deletes the records of leases; a row for each subscription, whose why_not says that this must be rolled back';

-- The error rolls back the DELETE together with the program's work. Without it, a record could take effect twice.
CREATE FUNCTION outbox._complete_batch(leases text[], results jsonb[], caller text) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  ids constant uuid[] := outbox._record_ids_in(leases, 'outbox.complete_batch()');
  part record;
  its outbox._subscription;
BEGIN
  IF cardinality(results) <> cardinality(leases) THEN
    RAISE invalid_parameter_value USING
      MESSAGE = format('there are %s for %s', outbox._plural(cardinality(results), 'result'),
                       outbox._plural(cardinality(leases), 'lease')),
      DETAIL = 'Each result belongs to the lease at its place.', HINT = 'Pass NULL for a record that has no result.';
  END IF;
  FOR part IN SELECT * FROM outbox._delete_batch(leases, ids, results) LOOP
    IF part.name IS NOT NULL THEN
      its := outbox._own_subscription(part.name, caller, 'outbox.complete_batch');
    END IF;
    IF part.why_not IS NOT NULL THEN
      RAISE SQLSTATE 'OX003' USING
        MESSAGE = 'a record of this batch cannot be completed', DETAIL = part.why_not,
        HINT = 'Roll the work back, and give the other records back with outbox.fail_batch().';
    ELSIF its.ack_topic IS NOT NULL THEN
      PERFORM outbox._answer_record(its, consumer, key, headers, result, NULL)
      FROM outbox._consumer_of(its.name) AS consumer,
           unnest(part.keys, part.all_headers, part.their_results) AS finished (key, headers, result);
    END IF;
    PERFORM outbox._wake_receiver(its.name);
  END LOOP;
END
$$;
COMMENT ON FUNCTION outbox._complete_batch IS 'outbox.complete_batch() for a role';

-- A record that is locked is being finished by somebody else. The limit shrinks also if several batches are taken for
-- one, so the search always ends. The first record gets the reason, which outbox.subscriptions then shows.
CREATE FUNCTION outbox._split_batch(leases text[], ids uuid[], why text) RETURNS boolean
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off SET plan_cache_mode = force_generic_plan
AS $$
DECLARE
  size constant integer := cardinality(ids);
  shown constant text := format('its batch of %s was split: %s', size, left(why, 10000));
BEGIN
  UPDATE outbox._inbox AS record
  SET state = CASE WHEN is_leased THEN 'ready' ELSE state END,
      due_at = CASE WHEN is_leased THEN clock_timestamp() ELSE due_at END,
      attempts = attempts - is_leased::integer, lease = CASE WHEN NOT is_leased THEN lease END,
      leases = record.leases + 1, batch_limit = outbox._smaller_batch(least(size, batch_limit)),
      reason = CASE WHEN held.record_id = ids[1] THEN shown ELSE reason END,
      last_failed_at = CASE WHEN held.record_id = ids[1] THEN clock_timestamp() ELSE last_failed_at END
  FROM unnest(_split_batch.leases, ids) AS given (text, record_id),
       LATERAL (SELECT ctid AS place, record_id, (state = 'leased' AND lease = given.text) IS TRUE AS is_leased
                FROM outbox._inbox AS stored
                WHERE record_id = given.record_id AND state <> 'dead' AND NOT is_rewound
                  AND (state = 'leased' AND lease = given.text
                       OR split_part(given.text, '/', 2) = (stored.leases + 1)::text)
                FOR UPDATE SKIP LOCKED) AS held
  WHERE record.ctid = held.place;
  RETURN FOUND;
END
$$;
COMMENT ON FUNCTION outbox._split_batch IS 'ends these leases without an attempt; false if none of them holds';

CREATE FUNCTION outbox._fail_batch(leases text[], reason text, retry boolean, error_code text, caller text)
RETURNS boolean
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET jit = off
AS $$
DECLARE
  ids constant uuid[] := outbox._record_ids_in(leases, 'outbox.fail_batch()');
BEGIN
  PERFORM outbox._check_own(subscription, caller, 'outbox.fail_batch'), outbox._wake_receiver(subscription)
  FROM (SELECT DISTINCT subscription FROM outbox._inbox WHERE record_id = ANY (ids)) AS concerned;
  IF cardinality(ids) <> 1 THEN
    -- As in outbox.fail(), a lease that holds waits for its record, which a late program locks before its refusal.
    PERFORM FROM outbox._inbox
    WHERE record_id = ANY (ids) AND state = 'leased' AND due_at > clock_timestamp()
      AND (lease IN (SELECT unnest(_fail_batch.leases))) IS TRUE
    ORDER BY record_id  -- as outbox._delete_batch() locks them
    FOR UPDATE;
    RETURN outbox._split_batch(leases, ids, reason);
  END IF;
  RETURN (SELECT outbox._fail(outbox._lock_record_of(lease, ids[1]), lease, caller, reason, retry, error_code)
          FROM unnest(leases) AS lease);
END
$$;
COMMENT ON FUNCTION outbox._fail_batch IS 'outbox.fail_batch() for a role';

-- The leases of one batch end with the same xid. One record gets the failure of an expired lease, so that a handler
-- that hangs raises an alert.
CREATE FUNCTION outbox._split_expired(name text, due_from timestamptz) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off SET plan_cache_mode = force_generic_plan
AS $$
DECLARE
  moment constant timestamptz := clock_timestamp();
BEGIN
  UPDATE outbox._inbox SET first_failed_at = coalesce(first_failed_at, due_at), error_code = '57014'
  WHERE ctid = (SELECT ctid FROM outbox._inbox
                WHERE subscription = name AND due_at BETWEEN due_from AND moment AND state = 'leased'
                  AND followers IS NOT NULL
                ORDER BY due_at LIMIT 1 FOR UPDATE SKIP LOCKED);
  PERFORM outbox._split_batch(array_agg(member.lease), array_agg(member.record_id), 'its leases have run out')
  FROM (SELECT record_id, lease, key_hash, id, followers FROM outbox._inbox
        WHERE subscription = name AND due_at BETWEEN due_from AND moment AND state = 'leased' AND followers IS NOT NULL
        ORDER BY due_at FOR UPDATE SKIP LOCKED) AS head,
       LATERAL (SELECT head.record_id, head.lease
                UNION ALL
                (SELECT record_id, outbox._next_lease(record_id, leases) FROM outbox._inbox
                 WHERE subscription = name AND key_hash = head.key_hash AND id > head.id
                 ORDER BY id LIMIT head.followers)) AS member
  GROUP BY split_part(head.lease, '/', 3);
  PERFORM outbox._wake_receiver(name), outbox._wake_alerts();
END
$$;
COMMENT ON FUNCTION outbox._split_expired IS 'splits the batches whose leases have run out';
