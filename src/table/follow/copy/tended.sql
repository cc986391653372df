-- Which findings of a mirror the follower *tends*, so that they need no step and raise no alert. It does so only for
-- the tables that it has created.

-- A finding that a repair has left is not tended any more, so `promised_since` tells from when on one is. An original
-- that says for hours that it is sending may be gone. A description is sent only when its deploy is over, so `since`
-- gives an early finding some minutes without an alert in any case.
CREATE VIEW outbox._tended_mirrors AS
SELECT mirror.name AS mirror,
       listed.cause,
       listed.may_be_early,
       CASE WHEN listed.may_be_early AND coalesce(copy.troubled_since, now()) > now() - interval '5 min'
              THEN '-infinity'
            ELSE promised.since END AS since,
       promised.since AS promised_since
FROM outbox._copies AS copy
JOIN outbox._mirror AS mirror ON mirror.target = copy.relation
JOIN outbox._subscription AS subscription USING (name)
JOIN outbox._mirror_causes AS listed ON listed.is_tended,
LATERAL (SELECT CASE WHEN copy.is_large OR mirror.key = '{}' OR listed.remedy = 'none' THEN 'infinity'
                     WHEN NOT copy.description @> '{"sending": true}' THEN coalesce(copy.repaired_at, '-infinity')
                     WHEN copy.troubled_since < now() - interval '6 hours' THEN 'infinity'
                     ELSE '-infinity' END::timestamptz AS since) AS promised
WHERE copy.is_created
  AND NOT copy.belongs_to_user
  AND NOT subscription.paused
  AND (NOT subscription.stopped OR subscription.code IN ('key_mismatch', 'topic_recreated', 'topic_deleted'));
COMMENT ON VIEW outbox._tended_mirrors IS 'the mirrors that the follower looks after, and for which causes';

-- A field must not reach a column that the user has added, even if it has its name. After follow => false the user
-- adds the original's columns, and only the excluded ones are skipped.
--
-- A description holds until the next `rows_since`. Later records may have another key or meaning, even if they fit.
CREATE FUNCTION outbox._described_limits(target regclass, OUT rows_since_ms bigint, OUT users_columns smallint[],
                                         OUT description text, OUT excluded_fields text[],
                                         OUT rows_until_ms bigint)
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan
AS $$
BEGIN
  SELECT copy.description ->> 'rows_since',
         ARRAY(SELECT attnum FROM pg_attribute
               WHERE attrelid = target AND attnum > 0
                 AND (followed IN (SELECT topic FROM outbox._followed_schema)
                      OR attname IN (SELECT jsonb_array_elements(excluded) ->> 'name' FROM outbox._description AS read
                                     WHERE (read.followed, read.topic) = (copy.followed, copy.topic)))
                 AND attname NOT IN (SELECT jsonb_array_elements(copy.description -> 'columns') ->> 'name')),
         copy.description,
         wanted.excluded_columns,
         nullif(wanted.description ->> 'rows_since', copy.description ->> 'rows_since')
  INTO rows_since_ms, users_columns, description, excluded_fields, rows_until_ms
  FROM outbox._all_copies AS copy
  LEFT JOIN LATERAL (SELECT its.description, its.excluded_columns FROM outbox._wanted_tables AS its
                     WHERE (its.followed, its.topic) = (copy.followed, copy.topic)
                     OFFSET 0) AS wanted ON true
  WHERE relation = target AND is_created AND NOT is_ended;
END
$$;
COMMENT ON FUNCTION outbox._described_limits IS 'what a batch of a created table needs of its description';

CREATE FUNCTION outbox._require_origins(mirror text, origins text[]) RETURNS boolean
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan
AS $$
DECLARE
  following record;
BEGIN
  SELECT schema.schema, schema.origin,
         (SELECT min(met) FROM unnest(_require_origins.origins) AS met WHERE met <> ALL (schema.origins)) AS other
  INTO following
  FROM outbox._all_copies AS copy
  JOIN outbox._followed_schema AS schema ON (schema.topic, schema.is_copy) = (copy.followed, true)
  WHERE NOT copy.is_ended AND copy.relation = (SELECT target FROM outbox._mirror WHERE name = mirror);
  IF following.other IS NOT NULL THEN
    RAISE object_not_in_prerequisite_state USING
      MESSAGE = format('the topic has records of the origin %s, and this copy follows %s',
                       following.other, following.origin),
      DETAIL = 'Another database has published to it.',
      HINT = format('To apply them, run: SELECT outbox.mirror_schema(%L, accept_origin => %L);',
                    quote_ident(following.schema), following.other);
  END IF;
  RETURN FOUND;
END
$$;
COMMENT ON FUNCTION outbox._require_origins IS
  'an error if a batch has an origin that the copy has not accepted; false for a mirror that is not followed';

CREATE VIEW outbox._refilled_mirrors AS
SELECT name AS mirror,
       format('refill: the table is being refilled, %s%s rows have come',
              consumed - refilled_from, ' of about ' || (description ->> 'rows')) AS work
FROM outbox._mirror
JOIN outbox._subscription USING (name)
JOIN outbox._copies ON relation = target::oid AND NOT is_ended
WHERE refilled_from IS NOT NULL AND description @> '{"sending": true, "filled": false}';
COMMENT ON VIEW outbox._refilled_mirrors IS 'how far a copy is with the rows that are sent after a heavy migration';
