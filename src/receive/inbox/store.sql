-- A batch (call/batch.hpp) stores records in the inbox, and takes them out for its function. It has locked its
-- subscription, so no other record enters meanwhile.

CREATE FUNCTION outbox._held_keys(name text, keys bytea[]) RETURNS SETOF bytea
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off SET enable_bitmapscan = off SET enable_sort = off SET jit = off
SET plan_cache_mode = force_generic_plan
AS $$
DECLARE
  many constant integer := 50;
BEGIN
  -- The inbox of a function is mostly empty, and then one scan answers for all keys.
  IF cardinality(keys) < many OR EXISTS (SELECT FROM outbox._inbox WHERE subscription = name) THEN
    RETURN QUERY
    SELECT asked
    FROM unnest(keys) AS asked,
         LATERAL (SELECT FROM outbox._inbox WHERE subscription = name AND key_hash = sha256(asked) LIMIT 1) AS first;
  END IF;
END
$$;
COMMENT ON FUNCTION outbox._held_keys IS 'those of the keys behind whose records a new one must wait';

CREATE FUNCTION outbox._store_in_inbox(name text, partitions integer[], offsets bigint[], keys bytea[],
                                       payloads bytea[], all_headers jsonb[], times timestamptz[],
                                       fingerprints bigint[], codes text[], reasons text[]) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off SET plan_cache_mode = force_generic_plan
AS $$
DECLARE
  its outbox._subscription := outbox._subscription_named(name);
  failed record;
BEGIN
  FOR failed IN
    WITH new AS MATERIALIZED (
      SELECT nextval('outbox._inbox_id') AS id, CASE WHEN its.ordering = 'key' THEN sha256(key) END AS key_hash, *
      FROM unnest(partitions, offsets, keys, payloads, all_headers, times, fingerprints, codes, reasons)
        AS given (partition, "offset", key, payload, headers, "timestamp", fingerprint, error_code, reason)),
    of_key AS MATERIALIZED (
      SELECT key_hash, min(id) AS first_new,
             (SELECT id FROM outbox._inbox WHERE subscription = name AND key_hash = new.key_hash ORDER BY id LIMIT 1)
               AS first_stored
      FROM new
      WHERE key_hash IS NOT NULL
      GROUP BY key_hash),
    -- A program may be finishing the key's last record just now, and cannot see the new one.
    noted AS (
      INSERT INTO outbox._key_note (subscription, key_hash, after_id)
      SELECT name, key_hash, first_stored - 1 FROM of_key WHERE first_stored IS NOT NULL),
    inserted AS (
      INSERT INTO outbox._inbox (id, subscription, state, due_at, key_hash, bytes, partition, "offset", key, payload,
                                 headers, "timestamp", fingerprint, error_code, reason)
      SELECT id, name, CASE WHEN is_first THEN 'ready' ELSE 'queued' END, CASE WHEN is_first THEN clock_timestamp() END,
             key_hash, coalesce(length(key), 0) + coalesce(length(payload), 0) + pg_column_size(headers),
             partition, "offset", key, payload, headers, "timestamp", fingerprint, error_code, reason
      FROM (SELECT *, key_hash IS NULL OR id IN (SELECT first_new FROM of_key WHERE first_stored IS NULL) AS is_first
            FROM new OFFSET 0) AS placed
      RETURNING ctid, error_code, reason)
    SELECT * FROM inserted WHERE error_code IS NOT NULL
  LOOP
    PERFORM outbox._note_failure(failed.ctid, 1, outbox._next_attempt(its, 1, failed.error_code), failed.error_code,
                                 failed.reason);
  END LOOP;
  PERFORM outbox._wake_receiver(name);
END
$$;
COMMENT ON FUNCTION outbox._store_in_inbox IS 'appends records; those with a code have failed in their first attempt';

-- A function also gets the records behind a key's first one. With a transaction for each, a busy key would never
-- catch up.
CREATE FUNCTION outbox._begin_retries(name text, due_from timestamptz, noted_from timestamptz, most integer,
                                      most_bytes bigint)
RETURNS TABLE (record_id uuid, partition integer, "offset" bigint, key bytea, payload bytea, headers jsonb,
               "timestamp" timestamptz, message_id text)
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off SET enable_bitmapscan = off SET enable_sort = off SET jit = off
SET plan_cache_mode = force_generic_plan
AS $$
#variable_conflict use_column
DECLARE
  next record := outbox._lock_next(name, due_from, noted_from, most, takes_expired => true);
  keys integer := cardinality(ARRAY(SELECT DISTINCT unnest(next.ids)));
  followers integer := CASE WHEN outbox._is_rewinding(name) THEN 0 ELSE most / greatest(keys, 1) - 1 END;
BEGIN
  -- This spends their notes, as a lease would. Each batch of new records has added one.
  UPDATE outbox._inbox SET state = 'ready', due_at = clock_timestamp()
  WHERE record_id = ANY (next.ids) AND state = 'queued';
  PERFORM outbox._drop_spent_notes(name, noted_from, next.noted_until);
  RETURN QUERY
  SELECT record_id, partition, "offset", key, payload, headers, "timestamp", headers ->> 'id'
  FROM (SELECT taken.*, turn, sum(taken.bytes) OVER (ORDER BY turn, taken.id) - taken.bytes AS bytes_before
        FROM (SELECT wanted, min(place) AS turn FROM unnest(next.ids) WITH ORDINALITY AS ids (wanted, place)
              GROUP BY wanted) AS turns,
             LATERAL (SELECT * FROM outbox._inbox WHERE record_id = wanted OFFSET 0) AS first,
             LATERAL (SELECT first.*
                      UNION ALL
                      SELECT * FROM (SELECT * FROM outbox._inbox
                                     WHERE subscription = name AND key_hash = first.key_hash AND id > first.id
                                     ORDER BY id LIMIT followers FOR UPDATE) AS behind) AS taken) AS summed
  WHERE bytes_before < most_bytes
  ORDER BY turn, id;
END
$$;
COMMENT ON FUNCTION outbox._begin_retries IS 'locks and returns records that a function is to be called for, in order';

CREATE FUNCTION outbox._fail_retries(name text, ids uuid[], codes text[], reasons text[]) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off SET enable_bitmapscan = off SET enable_sort = off SET jit = off
SET plan_cache_mode = force_generic_plan
AS $$
DECLARE
  its outbox._subscription := outbox._subscription_named(name);
BEGIN
  PERFORM outbox._note_failure(place, attempt, outbox._next_attempt(its, attempt, code), code, words)
  FROM unnest(ids, codes, reasons) AS failure (failed_id, code, words),
       LATERAL (SELECT ctid AS place, attempts + 1 AS attempt FROM outbox._inbox
                WHERE record_id = failed_id AND state <> 'dead' AND NOT is_rewound FOR UPDATE) AS record;
END
$$;
COMMENT ON FUNCTION outbox._fail_retries IS 'counts an attempt for records of the inbox whose function has failed';
