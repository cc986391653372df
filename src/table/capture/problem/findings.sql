-- The findings of each capture, with their remedies as data. advice.sql words them.

-- `fix` says how a lasting cause is ended. It is empty where no statement does that, and NULL for a difference.
-- `target` is the table or partition that needs the remedy. Producers read this, so it has no reasons of dead letters.
-- `is_tended` is true if the follower removes the finding (src/table/follow/original/tended.sql), and `is_tended_later`
-- if it runs the remedy once the cause has ended. `lacks_key` says that the target must get a primary key first.
-- `is_undecided` says that it may have left keys of which nobody has said whether they are to stay. Each side has its
-- own outbox._known_differences, since a source also shows what its next look will store.
CREATE VIEW outbox._findings AS
SELECT found.source, found.name, found.topic, found.cause, found.description, found.rank, found.since, found.fix,
       CASE WHEN found.remedy = 'none' THEN 'none'
            WHEN NOT found.has_key THEN 'decision'
            -- This is the gate for deleting keys, which the advice and the follower both obey. Deletes would also
            -- remove the keys that the owner has chosen to keep or has yet to decide on, and those of another table.
            WHEN found.remedy = 'repair_with_deletes'
              AND (NOT found.allows_deletes OR its.is_kept
                   OR NOT its.is_undecided AND bool_or(its.is_undecided) OVER (PARTITION BY found.source)) THEN 'repair'
            ELSE found.remedy END AS remedy,
       found.target,
       found.advice,
       CASE WHEN found.fix IS NULL THEN tended.when_ended ELSE tended.while_it_lasts END IS TRUE AS is_tended,
       tended.when_ended IS TRUE AS is_tended_later,
       found.has_key AND found.fix IS NOT NULL AND meaning.kind IN ('key_lost', 'replaced') IS TRUE
         AND NOT EXISTS (SELECT FROM outbox._unique_keys AS key
                         WHERE key.source = (SELECT oid FROM outbox._table_names
                                             WHERE relname = (parse_ident(found.target))[2]::name
                                               AND name = found.target)
                           AND (key.is_primary OR meaning.kind = 'replaced')
                         OFFSET 0) AS lacks_key,
       meaning.kind,
       its.is_undecided,
       CASE WHEN found.has_key AND NOT (its.is_kept AND meaning.advised_remedy = 'repair_with_deletes')
            THEN meaning.advised_remedy END AS advised_remedy,
       found.has_key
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
) AS found
LEFT JOIN outbox._cause_meanings AS meaning ON meaning.cause = found.cause
LEFT JOIN LATERAL (SELECT found.cause = ANY (lasting_causes) AS while_it_lasts,
                          found.cause = ANY (ended_causes) AND found.has_key AS when_ended
                   FROM outbox._tended_captures
                   WHERE source = found.source
                   LIMIT 1) AS tended ON true,
LATERAL (SELECT (meaning.may_be_kept AND (tended.when_ended IS NOT TRUE OR meaning.kind = 'keys_in_doubt')) IS TRUE
                  AS is_undecided,
                found.topic IN (TABLE outbox._kept_topics) AS is_kept) AS its;
COMMENT ON VIEW outbox._findings IS 'all that is wrong with each capture, and its remedy';
