-- After outbox.seek(), a subscription may read records again that are still in its inbox.
--
-- Deleting them at the seek would lose those that Kafka does not have any more: after retention or compaction, or
-- because the topic was recreated. So they are only *rewound*: nobody takes them, and they hold up their keys. A batch
-- deletes one when it has read the very same record again. The others go on once it is clear that they will not come.

CREATE FUNCTION outbox._rewind_inbox(name text, of_partition integer, from_offset bigint) RETURNS void
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
  UPDATE outbox._inbox
  SET is_rewound = true, due_at = NULL, due_before_seek = due_at
  WHERE subscription = name
    AND NOT is_rewound
    AND (partition = of_partition OR of_partition IS NULL)
    AND "offset" >= from_offset
$$;
COMMENT ON FUNCTION outbox._rewind_inbox IS 'sets aside the records that a seek may read again';

CREATE FUNCTION outbox._is_rewinding(name text) RETURNS boolean
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off SET enable_bitmapscan = off SET enable_sort = off SET jit = off
SET plan_cache_mode = force_generic_plan
AS $$
BEGIN
  PERFORM FROM outbox._inbox WHERE subscription = name AND is_rewound ORDER BY partition LIMIT 1;
  RETURN FOUND;
END
$$;
COMMENT ON FUNCTION outbox._is_rewinding IS 'whether a subscription has rewound records';

CREATE FUNCTION outbox._drop_reread(name text, partitions integer[], offsets bigint[], fingerprints bigint[])
RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off SET enable_bitmapscan = off SET enable_sort = off SET jit = off
SET plan_cache_mode = force_generic_plan
AS $$
BEGIN
  WITH gone AS (
    DELETE FROM outbox._inbox
    WHERE record_id = ANY (ARRAY(
      SELECT old.record_id
      FROM unnest(partitions, offsets, fingerprints) AS read (partition, "offset", fingerprint),
           LATERAL (SELECT record_id FROM outbox._inbox
                    WHERE subscription = name AND is_rewound
                      AND partition = read.partition AND "offset" BETWEEN read."offset" AND read."offset"
                      AND fingerprint = read.fingerprint
                    ORDER BY "offset") AS old))  -- The order leaves the planner only the index _inbox_rewound.
    RETURNING key_hash),
  noted AS (
    INSERT INTO outbox._key_note (subscription, key_hash, after_id)
    SELECT DISTINCT name, key_hash, 0 FROM gone WHERE key_hash IS NOT NULL)
  INSERT INTO outbox._unconsumed SELECT name, count(*) FROM gone HAVING count(*) > 0;
END
$$;
COMMENT ON FUNCTION outbox._drop_reread IS 'deletes the rewound records that a batch has read again';

CREATE FUNCTION outbox._end_rewind(name text, is_stuck boolean) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
BEGIN
  IF is_stuck THEN
    RAISE WARNING USING
      MESSAGE = format('outbox: subscription "%s" goes on with the records that waited before its seek', name),
      DETAIL = 'Its inbox is full of records that wait behind them. They act once more when the seek reaches them.';
  END IF;
  WITH released AS (
    UPDATE outbox._inbox AS record
    SET is_rewound = false,
        due_at = CASE WHEN state NOT IN ('queued', 'dead') THEN greatest(due_before_seek, clock_timestamp()) END
    WHERE subscription = name
      AND is_rewound
      AND (is_stuck OR NOT EXISTS (SELECT FROM outbox._position
                                   WHERE subscription = name AND partition = record.partition
                                     AND (next > record."offset" OR next >= end_offset) IS NOT TRUE))
    RETURNING key_hash)
  INSERT INTO outbox._key_note (subscription, key_hash, after_id)
  SELECT DISTINCT name, key_hash, 0 FROM released WHERE key_hash IS NOT NULL;
  PERFORM outbox._wake_receiver(name);
END
$$;
COMMENT ON FUNCTION outbox._end_rewind IS 'releases the rewound records that their partition has passed';
