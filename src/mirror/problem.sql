-- The causes for which the table of a mirror may differ from its topic, and the problem that outbox.mirrors shows. The
-- words are those of a capture (src/capture/problem/README.md). differences.sql stores the causes that are events.
--
--   rank          The finding with the lowest rank is the problem.
--   remedy        repair or repair_with_deletes: outbox.repair_mirror() clears it. decision: only accepting does.
--                 none: a lasting cause, which ends by itself when its advice is followed.
--   needs_key     It does not concern a mirror that only appends rows.
--   recurs        Later records would bring it up again, so it is remembered when it is accepted.
--   description   A part of a sentence, with %1$I for the subject and %2$I for the other one.
--   advice        What comes before the remedy.
--
-- Readers of outbox.mirrors may come from an older dump, and then may execute no new function. So these are all views.

CREATE VIEW outbox._mirror_causes (cause, rank, remedy, needs_key, recurs, description, advice) AS
VALUES
  ('not_altered', 5, 'none', false, false, 'it cannot follow the original: %1$s', 'outbox then goes on by itself.'),
  ('key_without_index', 10, 'none', true, false, 'its key has no unique index, so no record can be written',
   'Create that index again, or call outbox.mirror() with another key.'),
  ('second_origin', 20, 'decision', false, true,
   'the topic has records of two databases, with the origins %2$s and %1$s',
   'outbox.origin() tells which is which. If one of them should not publish, uncapture its table, and call '
   'outbox.repair() with deletes => true in the other. Then, or if both are meant to,'),
  ('column_replaced', 30, 'decision', false, true,
   'column %1$I no longer gets values, and the new field %2$I has no column',
   'If the first was renamed to the second at the original, rename it here too. If it was dropped there, drop it. '
   'Only if it is meant to keep its old values,'),
  ('events_outdated', 35, 'decision', false, false,
   'the original has no key, and was created anew or has changed the type or the meaning of a column',
   'Its earlier rows are not sent again. Correct or delete them here. Then'),
  ('rounded', 40, 'repair', false, true, 'column %1$I has rounded values',
   'If that is wanted, call outbox.accept_differences(). Otherwise give the column a more exact type, and'),
  ('topic_replaced', 50, 'repair_with_deletes', true, false,
   'the topic was lost or replaced, with deletes that were not read',
   'Backfill the original, and seek to ''earliest''. When the topic has all rows again,'),
  ('deletes_missed', 51, 'repair_with_deletes', true, false,
   'the mirror was behind for longer than Kafka keeps the tombstones of deleted rows', NULL),
  ('rows_unknown', 52, 'repair_with_deletes', true, false, 'it has rows of which the topic knows nothing',
   'If they are to stay, call outbox.accept_differences(). To delete all of them,'),
  ('rows_replaced', 53, 'repair_with_deletes', true, false,
   'the original has replaced its older records after a migration', NULL),
  ('found_different', 54, 'repair', true, false, 'a comparison has found missing or stale rows', NULL),
  ('partitions_added', 60, 'repair', true, true,
   'the topic has grown to %1$s partitions, so the records of a row may have been applied in the wrong order', NULL),
  ('keys_rewritten', 61, 'repair', true, false,
   'the Kafka keys were changed, so the records of a row may have been applied in the wrong order', NULL),
  ('truncated', 62, 'repair', true, false, 'it was truncated', NULL),
  ('unfilled', 63, 'repair', false, false, 'records with the field %1$I came before the table had that column', NULL),
  ('dead_records', 64, 'repair', false, false, 'records could not be written',
   'outbox.dead_records has the reasons. They are tried again when the table is altered. Otherwise remove the reason, '
   'and'),
  ('records_skipped', 65, 'repair', true, false, 'a seek may have skipped records',
   'If that is wanted, call outbox.accept_differences(). Otherwise'),
  ('record_discarded', 66, 'repair', true, false, 'a dead record was discarded',
   'If its row is meant to differ, call outbox.accept_differences(). Otherwise'),
  ('order_unknown', 70, 'repair', true, false,
   'some rows have records of the same time in several partitions, and nothing tells which is the last',
   'Publish those rows again, as a backfill of the original does. Then'),
  ('lone_records', 71, 'decision', true, false,
   'the topic no longer tells whether some rows were deleted after partitions were added to it',
   'Backfill the original, and call outbox.repair() with deletes => true there, or better move to a new topic. Then'),
  ('records_expired', 80, 'decision', true, false, 'Kafka has deleted records before they were read',
   'Backfill the original, and delete the rows that it no longer has. Then'),
  ('beginning_gone', 81, 'decision', true, false,
   'Kafka has deleted the oldest records, so rows may be missing or stale',
   'Backfill the original. Then, or if newer rows are enough,'),
  ('stopped', 90, 'none', false, false, 'the mirror has stopped', 'Its reason in outbox.mirrors says how it goes on.');
COMMENT ON VIEW outbox._mirror_causes IS 'all reasons why the table of a mirror may differ from its topic';

CREATE VIEW outbox._unfilled_columns AS
SELECT name AS mirror,
       ARRAY(SELECT attname::text COLLATE "default"
             FROM pg_catalog.pg_attribute
             WHERE attrelid = target AND attname = ANY (left_out) AND attnum > 0
               AND NOT EXISTS (SELECT FROM outbox._copies
                               WHERE relation = target AND is_created AND NOT is_ended
                                 AND NOT description -> 'columns'
                                         @> jsonb_build_array(jsonb_build_object('name', attname)))
             ORDER BY attnum) AS unfilled
FROM outbox._mirror;
COMMENT ON VIEW outbox._unfilled_columns IS 'for each mirror, the columns that were added after their field had come';

-- A difference of a column ends with that column. A replaced one also ends when the new field gets a column.
CREATE VIEW outbox._mirror_findings AS
SELECT stored.mirror, stored.cause, stored.subject, stored.other, stored.since
FROM outbox._mirror_difference AS stored
JOIN outbox._mirror AS its ON its.name = stored.mirror
WHERE NOT stored.is_accepted
  AND (stored.cause <> 'column_replaced'
       OR ARRAY[stored.subject::name] = ARRAY(
         SELECT attname FROM pg_catalog.pg_attribute
         WHERE attrelid = its.target AND attname IN (stored.subject, stored.other)))
  AND (stored.cause NOT IN ('unfilled', 'rounded')
       OR EXISTS (SELECT FROM pg_catalog.pg_attribute
                  WHERE attrelid = its.target
                    AND attname = coalesce(its.former_names ->> stored.subject, stored.subject)
                  OFFSET 0))
UNION ALL
SELECT mirror, 'unfilled', unfilled[1], NULL, NULL
FROM outbox._unfilled_columns
WHERE unfilled <> '{}'
UNION ALL
SELECT subscription, 'dead_records', NULL, NULL, min(last_failed_at)
FROM outbox._dead_record AS dead
WHERE settled_at IS NULL
  AND NOT EXISTS (SELECT FROM outbox._new_conflicts AS passing WHERE passing.record_id = dead.record_id)
GROUP BY subscription
UNION ALL
SELECT its.name, 'not_altered', rtrim(task.error, '.'), NULL, task.failing_since
FROM outbox._follow_task AS task
JOIN outbox._mirror AS its ON its.target = task.relation::regclass
WHERE task.work = 'alter' AND task.failure = 'error'

UNION ALL
SELECT name, 'stopped', NULL, NULL, since
FROM outbox._subscription
WHERE stopped
UNION ALL
SELECT name, 'key_without_index', NULL, NULL, NULL
FROM outbox._mirror AS its
WHERE key <> '{}'
  AND NOT EXISTS (
    SELECT FROM pg_catalog.pg_index
    WHERE indrelid = its.target AND indisunique AND indisvalid AND indpred IS NULL AND indnkeyatts = cardinality(key)
      AND key <@ ARRAY(SELECT attname::text COLLATE "default" FROM pg_catalog.pg_attribute
                       WHERE attrelid = indrelid AND attnum = ANY (indkey[:indnkeyatts - 1]))
    OFFSET 0);
COMMENT ON VIEW outbox._mirror_findings IS 'the differences of each mirror, and the lasting causes that it has now';

CREATE VIEW outbox._mirror_remedies (remedy, has_key, step) AS
VALUES
  ('repair', true, 'run: CALL outbox.repair_mirror(%1$L);'),
  ('repair_with_deletes', true, 'run: CALL outbox.repair_mirror(%1$L, deletes => true);'),
  ('decision', true, 'run: SELECT outbox.accept_differences(%1$L);'),
  ('decision', false, 'run: SELECT outbox.accept_differences(%1$L);'),
  ('repair', false, 'fill it anew: pause the mirror, empty the table, seek to ''earliest'' and resume the mirror.');
COMMENT ON VIEW outbox._mirror_remedies IS 'how each remedy of a mirror is advised';

CREATE VIEW outbox._judged_mirror_findings AS
SELECT finding.*, tended.mirror IS NOT NULL AS is_tended, tended.may_be_early
FROM outbox._mirror_findings AS finding
LEFT JOIN LATERAL (SELECT * FROM outbox._tended_mirrors
                   WHERE (mirror, cause) = (finding.mirror, finding.cause) AND since < coalesce(finding.since, now())
                   LIMIT 1) AS tended ON true;
COMMENT ON VIEW outbox._judged_mirror_findings IS 'the findings; is_tended: the follower is expected to remove one';

CREATE FUNCTION outbox._is_tended(mirror text, cause text) RETURNS boolean
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET jit = off SET plan_cache_mode = force_generic_plan
AS $$
#variable_conflict use_variable
BEGIN
  RETURN EXISTS (SELECT FROM outbox._judged_mirror_findings AS its
                 WHERE its.mirror = mirror AND its.cause = cause AND its.is_tended);
END
$$;
COMMENT ON FUNCTION outbox._is_tended IS 'whether a subscription has this finding, and the follower tends it';

CREATE VIEW outbox._mirror_problems AS
SELECT DISTINCT ON (finding.mirror)
       finding.mirror, finding.cause, listed.remedy,
       coalesce(min(finding.since) OVER (PARTITION BY finding.mirror), pg_postmaster_start_time()) AS since,
       worded.message, worded.advice,
       (worded.message || '. ' || worded.advice) COLLATE "default" AS problem,
       finding.is_tended
FROM outbox._judged_mirror_findings AS finding
JOIN outbox._mirror_causes AS listed USING (cause)
JOIN outbox._mirror AS its ON its.name = finding.mirror
JOIN outbox._subscription AS subscription ON subscription.name = finding.mirror
JOIN outbox._table_names AS named ON named.oid = its.target
LEFT JOIN outbox._mirror_remedies AS remedy
  ON remedy.remedy = listed.remedy AND remedy.has_key = (its.key <> '{}')
  AND (its.key <> '{}' OR finding.cause <> 'dead_records'),
LATERAL (
  SELECT format('table %s may differ from topic "%s": %s', named.name, subscription.topic,
                format(listed.description, finding.subject, finding.other)) AS message,
         format(CASE WHEN NOT finding.may_be_early THEN 'The schema is followed, so outbox will see to it.'
                     WHEN listed.advice IS NULL THEN upper(left(remedy.step, 1) COLLATE "C") || substr(remedy.step, 2)
                     WHEN listed.remedy = 'none' THEN listed.advice
                     ELSE listed.advice || ' ' || coalesce(remedy.step, 'call outbox.resend_record() for them.') END,
                named.name) AS advice) AS worded
ORDER BY finding.mirror, finding.is_tended, listed.rank, finding.since;
COMMENT ON VIEW outbox._mirror_problems IS 'the most urgent finding of each mirror that has one';

CREATE FUNCTION outbox._broken_mirrors() RETURNS TABLE (mirror text, since timestamptz, problem text)
LANGUAGE plpgsql STABLE ROWS 1 SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
BEGIN
  IF EXISTS (TABLE outbox._mirror) AND outbox._is_adopted() THEN
    RETURN QUERY SELECT its.mirror, its.since, its.problem FROM outbox._mirror_problems AS its WHERE NOT its.is_tended;
  END IF;
END
$$;
COMMENT ON FUNCTION outbox._broken_mirrors() IS 'the problems of mirrors that are alerts';

CREATE FUNCTION outbox._warn_of_mirror(name text) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
DECLARE
  its record;
BEGIN
  FOR its IN SELECT message, advice FROM outbox._mirror_problems WHERE mirror = name AND NOT is_tended LOOP
    RAISE WARNING USING MESSAGE = its.message, HINT = its.advice;
  END LOOP;
END
$$;
COMMENT ON FUNCTION outbox._warn_of_mirror IS 'warns of the problem of a mirror, if it has one';

CREATE FUNCTION outbox._forget_left_out(mirror text, columns text[]) RETURNS void
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp AS $$
  UPDATE outbox._mirror
  SET left_out = ARRAY(SELECT unnest(left_out) EXCEPT SELECT unnest(columns) ORDER BY 1),
      dismissed = ARRAY(SELECT unnest(dismissed) EXCEPT SELECT unnest(columns))
  WHERE name = mirror AND left_out && columns
$$;
COMMENT ON FUNCTION outbox._forget_left_out IS 'these columns of a mirror are no longer unfilled';

-- The caller owns the table. If it is captured too, the call may be meant for the capture alone.
CREATE FUNCTION outbox._accept_for_mirror(mirrored oid, caller text, is_captured boolean) RETURNS boolean
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
DECLARE
  its_name text := (SELECT name FROM outbox._mirror WHERE target = mirrored::regclass);
  accepted text;
BEGIN
  IF its_name IS NULL OR is_captured AND EXISTS (SELECT FROM outbox._differences WHERE source = mirrored) THEN
    RETURN false;
  END IF;
  SELECT string_agg(DISTINCT format(description, subject, other), '; ') INTO accepted
  FROM outbox._mirror_findings
  JOIN outbox._mirror_causes USING (cause)
  WHERE mirror = its_name AND cause NOT IN ('dead_records', 'key_without_index', 'stopped', 'not_altered');
  IF accepted IS NOT NULL OR NOT is_captured THEN
    PERFORM outbox._check_own(its_name, caller, 'outbox.mirror');
    PERFORM outbox._remember_mirror_acceptance(mirrored, its_name);
  END IF;
  IF accepted IS NOT NULL THEN
    UPDATE outbox._mirror_difference SET is_accepted = true, is_claimed = false
    WHERE mirror = its_name AND cause IN (SELECT cause FROM outbox._mirror_causes WHERE recurs);
    DELETE FROM outbox._mirror_difference WHERE mirror = its_name AND NOT is_accepted;
    PERFORM outbox._forget_left_out(mirror, unfilled) FROM outbox._unfilled_columns WHERE mirror = its_name;
    RAISE NOTICE 'accepted for table %: %', mirrored::regclass, accepted;
  END IF;
  PERFORM outbox._warn_of_mirror(its_name);
  RETURN true;
END
$$;
COMMENT ON FUNCTION outbox._accept_for_mirror IS 'outbox.accept_differences() for a mirror; false if it is for none';
