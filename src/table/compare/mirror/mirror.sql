-- outbox.verify_mirror() and outbox.repair_mirror(). comparison.hpp tells how a mirror is compared with its topic.

CREATE FUNCTION outbox.verify_mirror(target regclass, OUT rows bigint, OUT missing bigint, OUT stale bigint,
                                     OUT extra bigint, OUT missing_keys text[], OUT stale_keys text[],
                                     OUT extra_keys text[])
LANGUAGE c VOLATILE SET search_path = pg_catalog, pg_temp SET jit = off AS 'MODULE_PATHNAME', 'outbox_verify_mirror';
COMMENT ON FUNCTION outbox.verify_mirror(regclass) IS
  'reads the topic of a mirror and compares the newest record of each key with its row: how many live records have no '
  'row, how many a stale one, how many rows have no live record, and up to ten keys of each';

CREATE PROCEDURE outbox.repair_mirror(target regclass, deletes boolean DEFAULT false)
LANGUAGE c AS 'MODULE_PATHNAME', 'outbox_repair_mirror';
COMMENT ON PROCEDURE outbox.repair_mirror(regclass, boolean) IS
  'writes the rows of a mirror that differ from its topic; with deletes, also removes those that have no record';

-- The lock comes after the check, so that a stranger does not wait for it.
CREATE FUNCTION outbox._mirror_to_compare(relation oid, caller text, locks boolean, OUT name text, OUT topic text,
                                          OUT version text, OUT handler outbox._handler)
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  mirror outbox._mirror := (SELECT its FROM outbox._mirror AS its WHERE its.target = relation::regclass);
  subscription outbox._subscription;
BEGIN
  IF mirror.name IS NULL THEN
    RAISE undefined_object USING
      MESSAGE = format('table %s is not mirrored', coalesce(nullif(relation, 0)::regclass::text, 'NULL')),
      DETAIL = 'outbox.mirror() was not called for it.',
      HINT = 'See outbox.mirrors. A partition is compared with its table, and a capture by outbox.verify_table().';
  ELSIF NOT pg_has_role(caller, (SELECT relowner FROM pg_class WHERE oid = relation), 'USAGE') THEN
    RAISE insufficient_privilege USING
      MESSAGE = format('must be owner of table %s', mirror.target),
      DETAIL = 'A mirror is read and written with the rights of the table''s owner.',
      HINT = 'Call the function as its owner.';
  END IF;
  PERFORM outbox._check_own(mirror.name, caller, 'outbox.mirror');
  IF mirror.key = '{}' THEN
    RAISE feature_not_supported USING
      MESSAGE = format('mirror "%s" cannot be compared with its topic, since it only appends rows', mirror.name),
      DETAIL = 'In the mode ''insert'' no key tells which row belongs to which record.',
      HINT = 'If the records have a key, give the table a unique index on it, and call outbox.mirror() with that key.';
  END IF;
  IF locks THEN
    PERFORM FROM outbox._subscription AS its WHERE its.name = mirror.name FOR NO KEY UPDATE;
  END IF;
  SELECT * INTO subscription FROM outbox._subscription AS its WHERE its.name = mirror.name;
  IF NOT FOUND THEN
    RAISE undefined_object USING
      MESSAGE = format('table %s is not mirrored', mirror.target),
      DETAIL = 'Its mirror was ended meanwhile.',
      HINT = 'See outbox.mirrors.';
  ELSIF subscription.stopped AND subscription.code IN ('topic_recreated', 'topic_deleted') THEN
    RAISE object_not_in_prerequisite_state USING
      MESSAGE = format('mirror "%s" is stopped, and its positions are not those of its topic', mirror.name),
      DETAIL = format('The reason: %s.', subscription.reason),
      HINT = format('First run: SELECT outbox.seek(%L, ''earliest'');', mirror.name);
  END IF;
  handler := subscription.handler;
  PERFORM outbox._check_role(handler.role, subscription.role_id, handler.function, 'outbox.mirror()');
  SELECT subscription.name, subscription.topic, subscription.version INTO name, topic, version;
END
$$;
COMMENT ON FUNCTION outbox._mirror_to_compare IS 'the mirror of a table; an error unless the role may compare it';

-- The unfilled columns become a stored difference, so that a column that is added during the repair stays unfilled.
CREATE FUNCTION outbox._begin_mirror_repair(name text) RETURNS timestamptz
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp AS $$
  SELECT outbox._mirror_differs(mirror, 'unfilled', column_name)
  FROM outbox._unfilled_columns, unnest(unfilled) AS column_name
  WHERE mirror = name;

  UPDATE outbox._mirror_difference
  SET is_claimed = true
  WHERE mirror = name
    AND NOT is_accepted
    AND cause IN (SELECT cause FROM outbox._mirror_causes WHERE remedy IN ('repair', 'repair_with_deletes'));

  SELECT clock_timestamp();
$$;
COMMENT ON FUNCTION outbox._begin_mirror_repair IS 'claims the differences of a mirror; returns the time';

CREATE FUNCTION outbox._before_repair(name text, OUT discarded bigint, OUT has_lost_topic boolean,
                                      OUT lacks_values boolean, OUT lacks_deletes boolean)
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
  SELECT dead.discarded, stored.has_lost_topic, dead.unsettled > 0 OR stored.loses_values,
         dead.unsettled > 0 OR stored.loses_deletes
  FROM (SELECT count(*) FILTER (WHERE discard_reason IS NOT NULL AND settled_by <> 'outbox') AS discarded,
               count(*) FILTER (WHERE settled_at IS NULL) AS unsettled
        FROM outbox._dead_record
        WHERE subscription = name) AS dead,
       (SELECT bool_or(cause = 'topic_replaced') IS TRUE AS has_lost_topic,
               bool_or(loses_values) IS TRUE AS loses_values,
               bool_or(loses_deletes) IS TRUE AS loses_deletes
        FROM outbox._mirror_difference
        JOIN outbox._mirror_causes USING (cause)
        WHERE mirror = name AND is_claimed) AS stored
$$;
COMMENT ON FUNCTION outbox._before_repair IS
  'how many records of a mirror were discarded, if its topic was lost, and if it may have missed values or deletes';

-- The repair has read again all records that Kafka still has. It has tried the newest record of each key that differs,
-- and has made a new dead record where that has failed. So the older dead records are obsolete. A new one is dropped if
-- somebody had discarded that record before, and the result says whether there was such a one.
-- A dead delete that has no new dead record stays if rows were kept, since it may be the last trace of its tombstone.
CREATE FUNCTION outbox._settle_after_repair(name text, began_at timestamptz, first_offsets bigint[], kept_rows bigint)
RETURNS boolean
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp SET jit = off AS $$
  SELECT outbox._settle_mirror_dead(record_id, 'outbox.repair_mirror() has read the topic again')
  FROM (SELECT record_id
        FROM outbox._dead_record
        WHERE subscription = name
          AND settled_at IS NULL
          AND last_failed_at < began_at
          AND "offset" >= coalesce(first_offsets[partition + 1], 0)
        EXCEPT
        SELECT unnest(array_agg(record_id))
        FROM outbox._dead_deletes
        WHERE mirror = name AND kept_rows > 0
        GROUP BY key_hash
        HAVING max(last_failed_at) < began_at) AS obsolete;

  WITH again AS (
    DELETE FROM outbox._dead_record AS newer
    USING outbox._dead_record AS older
    WHERE (newer.subscription, newer.partition, newer."offset") = (older.subscription, older.partition, older."offset")
      AND newer.subscription = name
      AND newer.last_failed_at >= began_at
      AND newer.settled_at IS NULL
      AND older.discard_reason IS NOT NULL
      AND older.settled_by <> 'outbox'
    RETURNING newer.record_id),
  noted AS (DELETE FROM outbox._mirror_dead WHERE record_id IN (TABLE again))
  SELECT EXISTS (TABLE again);
$$;
COMMENT ON FUNCTION outbox._settle_after_repair IS 'settles the dead records of a mirror that a repair has replaced';

-- Rows that the topic does not know may be the copy's own, so they keep a problem but do not make one. A skipped
-- or discarded record may have been a delete whose tombstone Kafka has removed by now.
CREATE FUNCTION outbox._end_mirror_repair(name text, began_at timestamptz, kept_rows bigint, lone_records bigint,
                                          has_tied_keys boolean, has_truncate boolean, first_offsets bigint[])
RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
DECLARE
  has_discarded boolean := outbox._settle_after_repair(name, began_at, first_offsets, kept_rows + lone_records);
  lacks_beginning boolean := 0 < ANY (first_offsets);
  came_meanwhile constant uuid[] := ARRAY(
    SELECT id FROM outbox._mirror_difference JOIN outbox._mirror_causes USING (cause)
    WHERE mirror = name AND since > began_at AND is_tended AND NOT may_be_early);
  cleared record;
  are_accepted boolean := outbox._are_accepted_rows(name, kept_rows);
  failed bigint;
BEGIN
  WITH gone AS (DELETE FROM outbox._mirror_difference WHERE mirror = name AND is_claimed RETURNING cause, subject)
  SELECT coalesce(array_agg(cause), '{}') AS causes,
         coalesce(array_agg(subject) FILTER (WHERE cause = 'unfilled'), '{}') AS filled,
         bool_or(remedy = 'repair_with_deletes' OR may_be_kept) AS needed_deletes,
         bool_or(cause = 'rows_unconverted' OR (cause, subject) = ('rows_replaced', 'migration')) AS was_migrated,
         bool_or(loses_values) AS lost_values,
         bool_or(loses_deletes) AS lost_deletes,
         bool_or(is_by_person) AS left_records_out
  INTO cleared
  FROM gone
  JOIN outbox._mirror_causes USING (cause);
  PERFORM outbox._forget_left_out(name, cleared.filled);

  PERFORM outbox._mirror_differs(name, remaining.cause)
  FROM (VALUES ('topic_replaced', kept_rows > 0 AND 'topic_replaced' = ANY (cleared.causes)),
               ('rows_unknown', kept_rows > 0 AND (
                  NOT are_accepted OR has_truncate OR cleared.left_records_out AND NOT lacks_beginning
                  OR cleared.needed_deletes AND (are_accepted IS NULL OR cleared.lost_deletes))),
               ('rows_unconverted', kept_rows > 0 AND cleared.was_migrated),
               ('lone_records', lone_records > 0),
               ('order_unknown', has_tied_keys),
               ('beginning_gone', lacks_beginning
                  AND ('truncated' = ANY (cleared.causes) OR cleared.left_records_out
                       OR cleared.lost_values AND kept_rows > 0)),
               ('record_discarded', has_discarded AND 'record_discarded' = ANY (cleared.causes))
       ) AS remaining (cause, holds)
  WHERE remaining.holds;
  PERFORM outbox._remember_mirror_repair(name, kept_rows);
  -- The follower takes a difference that is older than the end of a repair for one that no repair can remove.
  UPDATE outbox._mirror_difference SET since = clock_timestamp() WHERE id = ANY (came_meanwhile);

  SELECT count(*) INTO failed FROM outbox._dead_record WHERE subscription = name AND settled_at IS NULL;
  IF failed > 0 THEN
    RAISE WARNING USING
      MESSAGE = format('mirror "%s" has %s that could not be written', name, outbox._plural(failed, 'record')),
      HINT = 'See outbox.dead_records.';
  END IF;
  IF kept_rows > 0 THEN
    RAISE WARNING USING
      MESSAGE = format('mirror "%s" has kept %s of which its topic has no record',
                       name, outbox._plural(kept_rows, 'row')),
      DETAIL = 'The topic may never have had all rows of the original. outbox.verify_mirror() shows some of them.',
      HINT = CASE WHEN lacks_beginning THEN 'Kafka has deleted old records. A backfill sends their rows again.'
                  ELSE 'To delete them, call outbox.repair_mirror() with deletes => true.' END;
  END IF;
  PERFORM outbox._warn_of_mirror(name);
END
$$;
COMMENT ON FUNCTION outbox._end_mirror_repair IS
  'clears the differences that a repair has claimed, and warns of the rest';
