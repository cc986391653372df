-- From causes and differences to the problem of a capture: its remedy as data, and the advice that is worded from that.

-- `fix` says how a lasting cause is ended. It is empty where no statement does that, and NULL for a difference.
-- `target` is the table or partition that needs the remedy. Producers read this, so it has no reasons of dead letters.
-- `is_tended` is true if the follower removes the finding (src/follow/original/tended.sql).
-- Each side has its own outbox._known_differences, since a source also shows what its next look will store.
CREATE VIEW outbox._findings AS
SELECT found.source, found.name, found.topic, found.cause, found.description, found.rank, found.since, found.fix,
       CASE WHEN found.remedy = 'none' THEN 'none'
            WHEN NOT found.has_key THEN 'decision'
            -- Deletes would also remove the keys that the owner has chosen to keep, or those of another table.
            WHEN found.remedy = 'repair_with_deletes' AND NOT found.allows_deletes THEN 'repair'
            ELSE found.remedy END AS remedy,
       found.target,
       found.advice,
       EXISTS (SELECT FROM outbox._tended_captures AS tended
               WHERE tended.source = found.source AND (found.has_key OR found.fix IS NOT NULL)
                 AND found.cause = ANY (CASE WHEN found.fix IS NULL THEN ended_causes ELSE lasting_causes END)
               OFFSET 0) AS is_tended
FROM (
  SELECT source, name, topic, has_key, allows_deletes, cause, description COLLATE "C", rank, since, fix, remedy,
         target, advice
  FROM outbox._present_causes
  UNION ALL
  -- One run removes all differences of a table, so none asks for a backfill where another needs more.
  SELECT source, name, topic, has_key, allows_deletes, cause, description COLLATE "C",
         CASE remedy WHEN 'backfill' THEN 210 ELSE 200 END,
         since,
         NULL,
         CASE WHEN remedy = 'backfill' AND bool_or(remedy <> 'backfill') OVER of_table THEN 'repair_with_deletes'
              ELSE remedy END,
         coalesce(CASE WHEN remedy = 'backfill' AND count(*) OVER of_table = 1 THEN partition_name END, name),
         advice
  FROM outbox._known_differences
  WINDOW of_table AS (PARTITION BY source)
) AS found;
COMMENT ON VIEW outbox._findings IS 'all that is wrong with each capture, and its remedy';

CREATE VIEW outbox._worded_findings AS
SELECT finding.source, finding.name, finding.topic, finding.cause, finding.description, finding.rank, finding.since,
       finding.fix, finding.remedy, finding.target,
       format('topic "%s" may differ from table %s: %s', finding.topic, finding.name, finding.description)
         COLLATE "default" AS message,
       CASE WHEN finding.is_tended THEN 'The schema is followed, so outbox will see to it.'
            WHEN finding.fix IS NULL THEN format(coalesce(finding.advice, remedy.advice), finding.target)
            ELSE concat_ws(' ', coalesce(finding.advice, 'Run these one at a time:'), nullif(finding.fix, ''),
                           format(remedy.call, finding.target))
       END COLLATE "default" AS advice,
       finding.is_tended
FROM outbox._findings AS finding
LEFT JOIN outbox._remedies AS remedy USING (remedy);
COMMENT ON VIEW outbox._worded_findings IS 'the findings, with a message and advice';

-- A program may run `remedy` for `target` when `fix` is NULL. Otherwise a person has to end the cause first.
CREATE VIEW outbox._capture_problems AS
SELECT DISTINCT ON (source)
       source, name, topic, message, advice,
       message || '. ' || advice AS problem,
       coalesce(min(since) OVER (PARTITION BY source), pg_postmaster_start_time()) AS since,
       cause, fix, remedy, target, is_tended
FROM outbox._worded_findings AS finding
ORDER BY source, is_tended, rank, finding.since, description;
COMMENT ON VIEW outbox._capture_problems IS 'the most urgent finding of each capture that has one';

CREATE FUNCTION outbox._warn_of_capture(captured oid, described_as text DEFAULT NULL) RETURNS boolean
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp SET jit = off SET plan_cache_mode = force_generic_plan
AS $$
DECLARE
  finding record;
BEGIN
  -- Most tables have no finding, and the plan that words one takes 20 MB more than these two.
  IF NOT EXISTS (SELECT FROM outbox._causes_now(captured))
     AND NOT EXISTS (SELECT FROM outbox._known_differences WHERE source = captured) THEN
    RETURN false;
  END IF;
  SELECT message, advice INTO finding
  FROM outbox._worded_findings
  WHERE source = captured
    AND (described_as IS NULL OR description = described_as COLLATE "C")
  ORDER BY is_tended, rank, since, description
  LIMIT 1;
  IF FOUND THEN
    RAISE WARNING USING MESSAGE = finding.message, HINT = finding.advice;
  END IF;
  RETURN FOUND;
END
$$;
COMMENT ON FUNCTION outbox._warn_of_capture IS 'warns of this finding, or else of the problem; false if there is none';
