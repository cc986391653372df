-- Decides whether a copy has all that a mark stands for. Each function returns what is missing in words, or NULL.

-- An ended table counts until its mirror has applied the last records. A mirror that a person has ended does not,
-- unlike one whose table was dropped here. A table that was moved aside before its end has only its local name.
CREATE VIEW outbox._taken_tables AS
SELECT wanted.followed, wanted.topic, wanted.description, wanted.read_at,
       coalesce(wanted.name, copy.description ->> 'name', copy.local_name) AS name,
       copy.relation, copy.is_created, copy.applied_version, copy.description AS applied,
       CASE WHEN NOT copy.is_ended THEN mirror.name END AS mirror
FROM outbox._wanted_tables AS wanted
LEFT JOIN outbox._all_copies AS copy USING (followed, topic)
LEFT JOIN outbox._mirror AS mirror ON mirror.target = copy.relation::regclass
WHERE CASE WHEN copy.is_ended IS NOT FALSE THEN wanted.refusal IS NULL
           WHEN mirror.name IS NULL
             THEN wanted.refusal IS NULL AND EXISTS (SELECT FROM outbox._mirror WHERE name = copy.local_name OFFSET 0)
           ELSE wanted.refusal IS NULL OR wanted.name IS NULL END;
COMMENT ON VIEW outbox._taken_tables IS 'the tables that a following copy has or is to have';

-- A mirror skips the records before rows_since. An ordinary mirror needs the rewrite after a light migration, too.
CREATE FUNCTION outbox._objection_to(its_followed text, mark jsonb) RETURNS text
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan
AS $$
DECLARE
  behind record;
BEGIN
  SELECT key AS name, value AS reason INTO behind FROM jsonb_each_text(mark -> 'behind')
  WHERE value IN ('undescribed', 'many')
  UNION ALL
  SELECT quote_ident(name), coalesce(mark -> 'behind' ->> topic, 'sending') FROM outbox._taken_tables
  WHERE followed = its_followed
    AND (mark -> 'behind' ? topic
         OR (description ->> 'rows_since')::numeric * 1000 > (mark -> 'time')::numeric
         OR NOT is_created AND description @> '{"sending": true}')
  LIMIT 1;
  RETURN CASE WHEN FOUND THEN format(CASE behind.reason
    WHEN 'many' THEN 'The original has yet to send many tables'
    WHEN 'undescribed' THEN 'The original has yet to describe the table of topic "%s"'
    WHEN 'altered' THEN 'The original has yet to describe the new columns of table %s'
    WHEN 'sending' THEN 'The original has yet to send all rows of table %s'
    WHEN 'failed' THEN 'Changes of table %s are parked or dead at the original'
    ELSE 'Table %s has a problem at the original' END, behind.name) || '. See outbox.captures there.' END;
END
$$;
COMMENT ON FUNCTION outbox._objection_to IS 'why the records before a mark would not be enough';

-- Kafka may not know a new topic on all brokers yet, so the answer that it is missing does not count. Compaction may
-- have moved a description behind the mark, so their topic is read to its end too.
CREATE VIEW outbox._awaited_ends AS
SELECT awaited.followed, subscription.name, subscription.version, subscription.paused, awaited.request,
       (SELECT nullif(answer, '[]') FROM outbox._requested_ends
        WHERE version = subscription.version AND request >= awaited.request) AS ends
FROM outbox._awaited_mark AS awaited,
LATERAL (SELECT awaited.followed
         UNION ALL
         SELECT mirror FROM outbox._taken_tables WHERE followed = awaited.followed) AS needed (name),
LATERAL (SELECT name, version, paused FROM outbox._subscription WHERE name = needed.name OFFSET 0) AS subscription;
COMMENT ON VIEW outbox._awaited_ends IS 'the offsets that each subscription must reach; NULL: Kafka is to be asked';

CREATE FUNCTION outbox._missing_records(its_followed text) RETURNS text
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan
AS $$
BEGIN
  RETURN (SELECT format('Subscription "%s" %s. See outbox.subscriptions.', name,
                        CASE WHEN ends IS NULL THEN 'has not learned from Kafka where its topic ends'
                             WHEN is_behind AND paused THEN 'is paused'
                             WHEN is_behind THEN 'has yet to read to the end of its topic'
                             ELSE 'has dead records' END)
          FROM outbox._awaited_ends,
          LATERAL (SELECT ends IS NULL OR EXISTS (
                     SELECT FROM jsonb_populate_recordset(NULL::outbox._answer, ends) AS its
                     WHERE (SELECT next >= its.end_offset FROM outbox._position
                            WHERE subscription = name AND partition = its.partition) IS NOT TRUE)
                     AS is_behind) AS judged
          WHERE followed = its_followed
            AND (is_behind OR EXISTS (SELECT FROM outbox._dead_record WHERE subscription = name AND settled_at IS NULL))
          LIMIT 1);
END
$$;
COMMENT ON FUNCTION outbox._missing_records IS 'a subscription that has not applied all records of the awaited mark';

-- The follower may be in a comparison, so the fields of a description that only tell of the topic are not waited for.
-- Of two descriptions with one name it applies only the newer. A column too many or a missing collation does no
-- harm, since the table has all values.
CREATE FUNCTION outbox._missing_tables(its_followed text) RETURNS text
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan
AS $$
DECLARE
  of_topic constant text[] := '{version, revision, as_of, sending, rewriting, filled, complete, kept, followed}';
  harmless constant text[] := ARRAY(SELECT cause FROM outbox._mirror_causes
                                    WHERE remedy = 'drop_column' OR cause = 'collation_missing');
BEGIN
  RETURN (SELECT format('Table %I %s. See outbox.mirrors and outbox.followed_schemas.', name, fault)
          FROM (SELECT DISTINCT ON (name, description ? 'name') * FROM outbox._taken_tables
                WHERE followed = its_followed
                ORDER BY name, description ? 'name', read_at DESC) AS taken,
          LATERAL (SELECT CASE
                     WHEN taken.mirror IS NULL THEN 'has yet to be created'
                     WHEN EXISTS (SELECT FROM outbox._mirror_findings
                                  WHERE mirror = taken.mirror AND cause <> ALL (harmless) OFFSET 0) THEN 'has a problem'
                     WHEN applied - of_topic IS DISTINCT FROM description - of_topic
                       OR is_created AND applied_version IS DISTINCT FROM outbox._columns_version(relation)
                       THEN 'has yet to follow a migration' END AS fault
                   OFFSET 0) AS judged
          WHERE fault IS NOT NULL
          LIMIT 1);
END
$$;
COMMENT ON FUNCTION outbox._missing_tables IS 'a table that is not as it is described, or may differ from its topic';

-- The function is stable, so all of its checks have one snapshot. The topic of descriptions may have been lost.
CREATE FUNCTION outbox._missing_for(awaited outbox._awaited_mark) RETURNS text
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan
AS $$
BEGIN
  RETURN coalesce(outbox._missing_records(awaited.followed),
                  (SELECT 'Descriptions of tables are missing. See outbox.followed_schemas.'
                   FROM outbox._description
                   WHERE followed = awaited.followed AND origin = awaited.mark ->> 'origin'
                   HAVING count(*) < (awaited.mark -> 'tables')::bigint
                       OR sum(revision) < (awaited.mark -> 'revisions')::bigint),
                  outbox._objection_to(awaited.followed, awaited.mark),
                  outbox._missing_tables(awaited.followed));
END
$$;
COMMENT ON FUNCTION outbox._missing_for IS 'NULL if a copy has reached a mark';
