-- A record is *early* if it comes before the description that explains it. So a record that does not fit its table,
-- and is newer than the table's description, makes its mirror wait (src/table/mirror/mirror.hpp).
--
-- No description may come, so the mirror gives up after a while. It then treats records as any mirror does until the
-- next migration, and a repair makes up for that.

-- A description may be queued behind the changes of a large UPDATE. One that is read already only waits for a lock, as
-- that of a long report. Those of 0.5 have no `as_of`. Where an object of the user's is in the way of a new type, the
-- mirror has a problem and waits for a person, since its records would be dead ones.
CREATE FUNCTION outbox._await_description(its_mirror text, time_ms bigint) RETURNS bigint
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan
AS $$
DECLARE
  has_given_up constant timestamptz := '-infinity';
  mirror constant outbox._mirror := (SELECT stored FROM outbox._mirror AS stored WHERE name = its_mirror);
  early_from bigint;
  longest_wait interval;
  awaits_person boolean;
BEGIN
  SELECT coalesce((copy.description ->> 'as_of')::bigint,
                  CASE WHEN wanted.description = copy.description THEN extract(epoch FROM written_at) * 1000 END, 0),
         CASE WHEN wanted.description = copy.description THEN '10 min' ELSE '1 hour' END,
         task.lacks_type
  INTO early_from, longest_wait, awaits_person
  FROM outbox._copies AS copy
  JOIN outbox._wanted_tables AS wanted USING (followed, topic),
  LATERAL (SELECT count(*) > 0 AS has_failed,
                  bool_or(failure = 'error' AND EXISTS (
                    SELECT FROM outbox._column_changes(relation, copy.description, wanted.description)
                    WHERE is_retyped AND new_name IS NOT NULL)) AS lacks_type
           FROM outbox._follow_task
           WHERE relation = copy.relation AND work = 'alter' AND failure <> 'locked' AND attempts > 1) AS task
  WHERE copy.relation = mirror.target
    AND mirror.awaits_since IS DISTINCT FROM has_given_up
    AND wanted.refusal IS NULL
    AND (NOT wanted.description ? 'followed' OR wanted.description <> copy.description)
    AND followed IN (SELECT topic FROM outbox._followed WHERE fault IS NULL)
    AND (NOT task.has_failed OR task.lacks_type);
  IF time_ms < early_from THEN
    RETURN early_from;
  ELSIF awaits_person THEN
    UPDATE outbox._mirror SET awaits_since = NULL WHERE name = its_mirror AND awaits_since IS NOT NULL;
    RETURN early_from;
  ELSIF now() < coalesce(mirror.awaits_since, now()) + longest_wait THEN
    UPDATE outbox._mirror SET awaits_since = now() WHERE name = its_mirror AND awaits_since IS NULL;
    RETURN early_from;
  END IF;
  UPDATE outbox._mirror SET awaits_since = has_given_up
  WHERE name = its_mirror AND awaits_since IS DISTINCT FROM has_given_up;
  RETURN NULL;
END
$$;
COMMENT ON FUNCTION outbox._await_description IS
  'a record of this time does not fit; returns the time from which such records wait, or NULL if none does';

CREATE FUNCTION outbox._end_waiting(its_mirror text, was jsonb, now jsonb) RETURNS void
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp AS $$
  UPDATE outbox._mirror SET awaits_since = NULL
  WHERE name = its_mirror AND awaits_since IS NOT NULL
    AND (isfinite(awaits_since) OR was -> 'columns' <> now -> 'columns')
$$;
COMMENT ON FUNCTION outbox._end_waiting IS 'a mirror has got a description';

-- No repair can correct a row that has no key, so a record with an unknown field waits however long it takes.
CREATE FUNCTION outbox._require_description(target regclass, fields text[], time_ms bigint) RETURNS void
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  PERFORM FROM outbox._copies AS copy
  JOIN outbox._wanted_tables AS wanted USING (followed, topic)
  WHERE copy.relation = target AND copy.is_created AND wanted.refusal IS NULL AND NOT wanted.description ? 'followed'
    AND NOT fields <@ (ARRAY(SELECT name FROM outbox._columns_in(copy.description)) || wanted.excluded_columns)
    AND (wanted.description <> copy.description OR extract(epoch FROM wanted.written_at) * 1000 < time_ms);
  IF FOUND THEN
    RAISE object_not_in_prerequisite_state USING
      MESSAGE = 'it waits until its table has the new columns of the original',
      DETAIL = 'The original describes them when its deploy is over.',
      HINT = 'See outbox.followed_schemas.';
  END IF;
END
$$;
COMMENT ON FUNCTION outbox._require_description IS 'makes a mirror that appends rows wait for a migration';

-- Such a wait is short, or else the task that it waits for has its own alert.
CREATE VIEW outbox._mirrors_in_migration AS
SELECT name
FROM outbox._subscription
JOIN outbox._mirror USING (name)
WHERE code = 'awaits_description' AND key <> '{}' AND NOT paused
  AND (since > now() - interval '5 min'
       OR target::oid IN (SELECT relation FROM outbox._follow_task WHERE failure IS NOT NULL));
COMMENT ON VIEW outbox._mirrors_in_migration IS 'the mirrors that wait for a description, and raise no alert for it';
