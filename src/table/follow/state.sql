-- The ways in which other files read and restore the tables of tables.sql.

-- outbox._followed_table holds both sides, under the names that dumps carry. The code of one side reads and updates its
-- view. A row outlasts follow => false, so each side also has a view of the schemas that are followed now.

CREATE VIEW outbox._all_originals AS
SELECT followed,
       topic,
       relation,                           -- NULL if no table is described on the topic
       is_ended,
       is_large,
       description,                        -- as it was last published
       revision,                           -- counts the published descriptions
       version AS described_version,       -- of outbox._capture_versions; NULL makes a description due
       columns AS described_columns,       -- rows of outbox._described_columns
       numbered_in,                        -- the database in which those columns had their numbers
       names AS used_column_names,         -- all that published columns have ever had
       history,                            -- see outbox._history
       is_filled,                          -- by a backfill after rows_since
       was_filled AS was_ever_filled,
       writers AS awaited_writers,         -- the transactions that were writing at rows_since
       keeps_rows AS accepts_stale_rows,   -- a person has accepted missing or stale rows
       deletes_partitions,                 -- a person's answer for a dropped partition; NULL if there is none yet
       verified_at,
       unexplained_rows,                   -- that a comparison has found missing or stale, without a cause
       unexplained_at
FROM outbox._followed_table
WHERE NOT is_copy;
COMMENT ON VIEW outbox._all_originals IS 'what the follower remembers of each captured table';

CREATE VIEW outbox._originals AS
SELECT * FROM outbox._all_originals WHERE followed IN (SELECT topic FROM outbox._followed_schema WHERE NOT is_copy);
COMMENT ON VIEW outbox._originals IS 'the same for the schemas that are captured with follow now';

CREATE VIEW outbox._unrewritten_tables AS
SELECT original.relation AS source, original.description
FROM outbox._all_originals AS original
WHERE EXISTS (SELECT FROM outbox._followed_schema JOIN outbox._captured_schema USING (schema)
              WHERE topic = original.followed AND NOT is_copy AND NOT rewrite_topics)
  AND NOT EXISTS (SELECT FROM outbox._left_out_table WHERE relation = original.relation);
COMMENT ON VIEW outbox._unrewritten_tables IS 'the tables whose older records are read through their description';

CREATE VIEW outbox._all_copies AS
SELECT followed,
       topic,
       relation,                           -- NULL if the table was dropped, or is left to the user
       local_name,                         -- with its schema
       is_created,                         -- by the follower
       is_ended,                           -- the follower has ended its mirror, or has yet to make one
       is_large,
       description,                        -- as it was last applied
       version AS applied_version,         -- outbox._columns_version() at that time
       belongs_to_user,                    -- see copy/gate.sql
       keeps_rows AS accepts_stale_rows,   -- a person has accepted missing or stale rows
       keeps_keys AS keeps_extra_rows,     -- a person has answered that rows without a record are to stay
       extra_rows,                         -- how many of those the last comparison has found
       extra_digest,                       -- a digest of their keys
       troubled_since,                     -- its mirror has had findings since then
       repaired_at,
       resumes_at,                         -- where an ended mirror that appends rows has stopped
       verified_at,
       unexplained_rows,                   -- that a comparison has found missing or stale, without a cause
       unexplained_at,
       was_filled AS presumes_kept_rows    -- it may have such rows, and nobody has answered for them
FROM outbox._followed_table
WHERE is_copy;
COMMENT ON VIEW outbox._all_copies IS 'what the follower remembers of each table of a copy';

CREATE VIEW outbox._copies AS
SELECT * FROM outbox._all_copies WHERE followed IN (SELECT topic FROM outbox._followed_schema WHERE is_copy);
COMMENT ON VIEW outbox._copies IS 'the same for the schemas that are mirrored with follow now';

CREATE VIEW outbox._shown_work AS
SELECT task.relation, schema.is_copy, min(concat_ws(': ', task.work, refill.progress, task.error)) AS work
FROM outbox._follow_task AS task
JOIN outbox._followed_schema AS schema ON schema.topic = task.followed
LEFT JOIN LATERAL (
  SELECT format('the table is being refilled, %s%s rows are sent',
                coalesce((SELECT rows FROM outbox._backfilled_rows WHERE source = task.relation), 0),
                ' of about ' || (description ->> 'rows')) AS progress
  FROM outbox._all_originals
  WHERE (followed, topic) = (task.followed, task.topic) AND task.work = 'backfill' AND was_ever_filled AND NOT is_filled
) AS refill ON true
WHERE NOT task.is_done
GROUP BY task.relation, schema.is_copy;
COMMENT ON VIEW outbox._shown_work IS 'the column work of outbox.captures and outbox.mirrors';

-- A regclass would fail the restore of a dump that leaves its table out. So the OIDs are plain, and are found anew.
CREATE FUNCTION outbox._rebind_followed_tables() RETURNS void
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp SET jit = off AS $$
  WITH capture AS MATERIALIZED (SELECT topic, source FROM outbox._captures)
  UPDATE outbox._followed_table AS stored
  SET relation = CASE WHEN is_copy THEN to_regclass(local_name)::oid
                      ELSE (SELECT min(source) FROM capture WHERE topic = stored.topic) END
  WHERE relation IS NOT NULL;
  UPDATE outbox._left_out_table AS left_out
  SET relation = (SELECT oid FROM outbox._table_names JOIN outbox._followed_schema USING (schema)
                  WHERE topic = left_out.followed AND relname = left_out.name)
  WHERE relation IS NOT NULL;
  DELETE FROM outbox._follow_task WHERE true;
$$;
COMMENT ON FUNCTION outbox._rebind_followed_tables() IS 'what outbox.adopt() means for followed schemas';
