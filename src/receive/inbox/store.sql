-- A batch stores records in the inbox. It has locked its subscription, so no other record enters meanwhile.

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
      SELECT nextval('outbox._inbox_id') AS id, *,
             CASE WHEN its.ordering = 'key' AND key IS NOT NULL THEN sha256(key)
                  -- The outcomes of one message keep their order in any case.
                  WHEN partition < 0 AND headers ? 'outcome' THEN sha256(convert_to(headers ->> 'id', 'UTF8'))
             END AS key_hash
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
