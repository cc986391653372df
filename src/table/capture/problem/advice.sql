-- Words the findings of a capture, and chooses its problem. Advice runs as it is printed, or first says what is
-- missing. None is given for what the follower is about to do.

-- `is_alone` is false if the table has a further finding that only a person can remove.
CREATE FUNCTION outbox._promise_for(captured oid, kind text, is_alone boolean) RETURNS text
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
BEGIN
  RETURN 'The schema is followed, ' || CASE
    WHEN NOT is_alone THEN 'but the table has another problem that needs you. See outbox.captures.'
    WHEN EXISTS (SELECT FROM outbox._followed JOIN outbox._table_names USING (schema)
                 WHERE oid = captured AND NOT is_copy AND fault IS NOT NULL)
      OR EXISTS (SELECT FROM outbox._follow_task WHERE relation = captured AND failure = 'error')
      THEN 'but outbox cannot go on. See outbox.followed_schemas.'
    WHEN kind = 'replaced' THEN 'so outbox captures the table, or lists it in outbox.left_out_tables.'
    WHEN kind = 'keys_in_doubt' THEN 'so outbox compares the table with its topic, and asks you if rows are gone.'
    ELSE 'so outbox will see to it.' END;
END
$$;
COMMENT ON FUNCTION outbox._promise_for IS 'what is said of a tended finding in place of advice';

CREATE VIEW outbox._worded_findings AS
SELECT finding.source, finding.name, finding.topic, finding.cause, finding.description, finding.rank, finding.since,
       finding.fix, finding.remedy, finding.target,
       format('topic "%s" may differ from table %s: %s', finding.topic, finding.name, finding.description)
         COLLATE "default" AS message,
       CASE WHEN NOT finding.is_tended_later AND finding.remedy = 'repair_with_deletes'
                 -- The copies go on after follow => false.
                 AND (parse_ident(finding.target))[1] IN (SELECT schema FROM outbox._captured_schema
                                                          WHERE left_out IS NOT NULL)
                 AND (finding.kind = 'key_lost' OR finding.cause = 'key_changed')
            THEN 'The repair replaces the rows of the copies, which lose the values of columns that were added there. '
            WHEN NOT finding.is_tended
                 AND every(finding.cause IN (SELECT cause FROM outbox._light_causes)) OVER (PARTITION BY finding.source)
                 AND EXISTS (SELECT FROM outbox._originals WHERE relation = finding.source AND is_large OFFSET 0)
            THEN 'Following copies need no backfill. If its other consumers can read older records too, you may pass '
                 'rewrite_topics => false to outbox.capture_schema() in place of this step. '
            WHEN finding.cause = 'place_taken' AND NOT finding.is_tended
            THEN concat((SELECT min(reason) || ' ' FROM outbox._left_out_table WHERE relation = finding.source))
            ELSE '' END ||
       CASE WHEN finding.is_tended AND NOT finding.lacks_key THEN outbox._promise_for(
              finding.source, CASE WHEN finding.fix IS NOT NULL OR finding.is_undecided THEN finding.kind END,
              every(finding.is_tended AND NOT finding.lacks_key) OVER (PARTITION BY finding.source))
            WHEN finding.fix IS NULL AND finding.advice IS NULL AND finding.is_undecided AND is_followed
              AND finding.remedy = 'repair_with_deletes'
              THEN format('To keep its rows in the copies, call %s. The repair deletes them. ', acceptance.call)
                   || worded.advice
            WHEN finding.fix IS NULL AND finding.has_key AND remedy.remedy = 'decision'
              THEN 'They may be just those that you have accepted before, which a repair with deletes would remove '
                   'too. To keep all of them, run: ' || worded.call
            WHEN finding.fix IS NULL AND (finding.advice IS NULL OR remedy.remedy = 'decision') THEN worded.advice
            WHEN finding.fix IS NULL THEN concat(listed.advice, ' r', substr(worded.advice, 2))
            WHEN finding.lacks_key AND finding.cause = 'key_column_dropped' AND finding.is_tended_later
              THEN 'No change is sent until the table has a primary key. Add one, and outbox goes on by itself.'
            ELSE concat_ws(' ',
              CASE WHEN finding.lacks_key AND finding.cause <> 'key_not_unique'
                   THEN format('Table %s needs a primary key first.', finding.target) END,
              coalesce(listed.advice, 'Run these one at a time:'),
              nullif(finding.fix, ''),
              CASE WHEN NOT finding.is_tended_later THEN worded.call END)
       END COLLATE "default" AS advice,
       finding.is_tended
FROM outbox._findings AS finding
LEFT JOIN outbox._remedies AS remedy ON remedy.remedy = coalesce(finding.advised_remedy, finding.remedy)
CROSS JOIN LATERAL (SELECT (parse_ident(finding.target))[1] IN (SELECT schema FROM outbox._followed_schema
                                                                WHERE NOT is_copy) AS is_followed) AS its,
format('outbox.accept_differences(%L)', finding.name) AS acceptance (call),
LATERAL (SELECT CASE WHEN finding.cause = 'name_taken' AND is_followed
                     THEN format('The schema is followed, so outbox captures the new table to a topic of its own. If '
                                 'outbox.left_out_tables lists it instead, call %s. Only if it is to replace the '
                                 'renamed table, whose rows copies then delete, run these one at a time:',
                                 acceptance.call)
                     ELSE replace(finding.advice, 'outbox.accept_differences()', acceptance.call)
                END AS advice) AS listed,
-- Following a schema at a source allows the repair of its tables.
LATERAL (SELECT CASE WHEN NOT is_followed THEN format('SELECT outbox.allow_repair(%L); ', finding.target) END
                  AS call) AS consent,
LATERAL (SELECT format(remedy.call, finding.target, consent.call) AS call,
                format(remedy.advice, finding.target, NULL, ': ' || consent.call || 'Then,') AS advice) AS worded;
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
