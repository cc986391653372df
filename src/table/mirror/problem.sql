-- The findings of each mirror, and the problem that outbox.mirrors shows. causes.sql has their names and words.
--
-- A view calls functions with its reader's rights. These are all views, so the readers of outbox.mirrors need none.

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
  AND (stored.cause NOT IN ('unfilled', 'rounded', 'column_set_aside', 'column_excluded', 'column_needed')
       OR EXISTS (SELECT FROM pg_catalog.pg_attribute
                  WHERE attrelid = its.target
                    AND attname IN (stored.subject, CASE WHEN stored.cause IN ('unfilled', 'rounded')
                                                         THEN its.former_names ->> stored.subject END)
                  OFFSET 0))
  AND (stored.cause <> 'collation_missing'
       OR (SELECT collisdeterministic
           FROM pg_catalog.pg_attribute
           JOIN pg_catalog.pg_collation ON oid = attcollation
           WHERE attrelid = its.target AND attname = stored.subject::name))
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
SELECT its.name, CASE WHEN belongs_to_user THEN 'users_table' ELSE 'awaits_rows' END, NULL, NULL, troubled_since
FROM outbox._copies
JOIN outbox._mirror AS its ON its.target = relation::regclass
WHERE NOT is_ended
  AND (belongs_to_user OR is_created AND its.key <> '{}' AND description @> '{"filled": false, "sending": false}')
UNION ALL
SELECT name, 'stopped', NULL, NULL, since
FROM outbox._subscription
WHERE stopped
UNION ALL
SELECT name, 'hypertable', NULL, NULL, NULL
FROM outbox._mirror AS its
WHERE key <> '{}' AND EXISTS (SELECT FROM outbox._hypertable_chunks WHERE hypertable = its.target OFFSET 0)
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
  ('drop_column', NULL, 'run: ALTER TABLE %1$s DROP COLUMN %2$I;'),
  ('unmirror', NULL, 'run: SELECT outbox.unmirror(%1$L);'),
  ('decision', NULL, 'run: SELECT outbox.accept_differences(%1$L);'),
  ('repair', false, 'fill it anew: pause the mirror, empty the table, seek to ''earliest'' and resume the mirror.');
COMMENT ON VIEW outbox._mirror_remedies IS 'how each remedy of a mirror is advised; has_key is NULL for any mirror';

CREATE VIEW outbox._judged_mirror_findings AS
SELECT finding.*, tended.mirror IS NOT NULL AS is_tended, tended.may_be_early,
       tended.promised_since < coalesce(finding.since, now()) AS is_promised
FROM outbox._mirror_findings AS finding
LEFT JOIN LATERAL (SELECT * FROM outbox._tended_mirrors
                   WHERE (mirror, cause) = (finding.mirror, finding.cause) AND since < coalesce(finding.since, now())
                   LIMIT 1) AS tended ON true;
COMMENT ON VIEW outbox._judged_mirror_findings IS 'the findings; is_tended: the follower is expected to remove one';

-- In a copy, the gate (src/table/follow/copy/gate.sql) decides whether deletes are advised.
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
LEFT JOIN LATERAL (SELECT * FROM outbox._gate WHERE relation = its.target::oid AND NOT is_ended LIMIT 1) AS gate ON true
CROSS JOIN LATERAL (
  SELECT CASE WHEN listed.remedy <> 'repair_with_deletes' OR gate.may_delete_rows IS NOT FALSE THEN listed.remedy
              WHEN NOT listed.is_question THEN 'repair'
              WHEN gate.topic_state = 'whole' THEN listed.remedy
              ELSE 'decision' END AS remedy) AS allowed
LEFT JOIN outbox._mirror_remedies AS remedy
  ON remedy.remedy = allowed.remedy AND remedy.has_key IS DISTINCT FROM (its.key = '{}')
  AND (its.key <> '{}' OR finding.cause <> 'dead_records'),
LATERAL (
  SELECT format('table %s may differ from topic "%s": %s', named.name, subscription.topic,
                format(listed.description, finding.subject, finding.other)) AS message,
         format(CASE
           WHEN finding.is_promised THEN 'The schema is followed, so outbox will see to it.'
           WHEN gate.topic_state = 'filling' AND listed.remedy = 'repair_with_deletes'
             THEN 'It waits for the original to send its rows.'
           WHEN allowed.remedy = 'decision' AND listed.is_question
             THEN 'The topic is not complete, so it cannot tell which rows are too many. To keep those that have no '
                  'record, and have the others follow the original, ' || remedy.step
           WHEN finding.cause = 'topic_replaced' AND gate.relation IS NOT NULL
             THEN 'If the rows without a record are to stay, call outbox.accept_differences(%1$L). Otherwise backfill '
                  'the original. Then, to delete all of them, ' || remedy.step
           WHEN listed.advice IS NULL THEN upper(left(remedy.step, 1) COLLATE "C") || substr(remedy.step, 2)
           WHEN listed.remedy = 'none' THEN listed.advice
           ELSE listed.advice || ' ' || coalesce(remedy.step, 'call outbox.resend_record() for them.') END,
           named.name, finding.subject) AS advice) AS worded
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

-- The caller owns the table. If it is captured too, the call may be meant for the capture alone. In a copy, the
-- answer that something is to stay does not cancel a repair that is due.
CREATE FUNCTION outbox._accept_for_mirror(mirrored oid, caller text, is_captured boolean) RETURNS boolean
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
DECLARE
  its_name text := (SELECT name FROM outbox._mirror WHERE target = mirrored::regclass);
  answers_question boolean;
  causes text[];
  accepted text;
BEGIN
  IF its_name IS NULL OR is_captured AND EXISTS (SELECT FROM outbox._differences WHERE source = mirrored) THEN
    RETURN false;
  END IF;
  SELECT bool_or(is_question AND NOT finding.is_tended) AND mirrored IN (SELECT relation FROM outbox._copies)
  INTO answers_question
  FROM outbox._judged_mirror_findings AS finding
  JOIN outbox._mirror_causes USING (cause)
  WHERE mirror = its_name;
  SELECT array_agg(cause), string_agg(DISTINCT format(description, subject, other), '; ') INTO causes, accepted
  FROM outbox._judged_mirror_findings AS finding
  JOIN outbox._mirror_causes USING (cause)
  WHERE mirror = its_name AND remedy <> 'none' AND cause <> 'dead_records'
    AND NOT (cause = 'rows_replaced' AND finding.is_tended)
    AND (is_question OR answers_question IS NOT TRUE);
  IF accepted IS NOT NULL OR NOT is_captured THEN
    PERFORM outbox._check_own(its_name, caller, 'outbox.mirror');
    PERFORM outbox._remember_mirror_acceptance(mirrored, causes);
  END IF;
  IF accepted IS NOT NULL THEN
    UPDATE outbox._mirror_difference SET is_accepted = true, is_claimed = false
    WHERE mirror = its_name AND cause = ANY (causes)
      AND cause IN (SELECT cause FROM outbox._mirror_causes WHERE recurs);
    DELETE FROM outbox._mirror_difference WHERE mirror = its_name AND cause = ANY (causes) AND NOT is_accepted;
    PERFORM outbox._forget_left_out(mirror, unfilled) FROM outbox._unfilled_columns
    WHERE mirror = its_name AND 'unfilled' = ANY (causes);
    RAISE NOTICE 'accepted for table %: %', mirrored::regclass, accepted;
  END IF;
  PERFORM outbox._warn_of_mirror(its_name);
  RETURN true;
END
$$;
COMMENT ON FUNCTION outbox._accept_for_mirror IS 'outbox.accept_differences() for a mirror; false if it is for none';
