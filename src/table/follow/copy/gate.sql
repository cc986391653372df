-- The gate decides what may be destroyed in a following copy. Each delete of a repair, each TRUNCATE, each dropped or
-- emptied column and the advice ask it. The gate for the keys of a topic is in src/table/capture/problem/findings.sql.
--
-- Three facts decide.
--   * A topic is *filling* while the original has rows to send, *whole* when its description says `complete`, and
--     otherwise *partial*.
--   * A table is *the user's* from outbox.unmirror() until a person has decided what becomes of its rows. One that is
--     renamed after its mirror has ended is the user's for good, and is forgotten (answers.sql).
--   * A table may have *kept* rows, which the original will not send again. A person has accepted them on either side,
--     or has yet to decide. It may also have *lone* rows, about which nobody is asked, and which are not sent again
--     either: it has no key, a repair has left rows without a record, or a person has left records out.
--
-- An original of 0.5 says neither `filled` nor `kept`. If it rests without being complete, either may be the reason.

-- A description that is not applied yet already tells of the topic. After follow => false only the last one is known.
CREATE VIEW outbox._copy_facts AS
SELECT copy.relation,
       copy.is_ended,
       CASE WHEN newest -> 'key' = '[]' OR NOT copy.is_created THEN 'whole'
            WHEN newest @> '{"filled": false}' THEN 'filling'
            WHEN newest @> '{"complete": true}' OR schema.topic IS NULL THEN 'whole'
            WHEN newest @> '{"sending": true}' THEN 'filling'
            ELSE 'partial' END AS topic_state,
       newest ?| '{filled, followed}' AS tells_of_filling,
       copy.belongs_to_user OR NOT copy.is_ended AND mirror.name IS NULL AS belongs_to_user,
       copy.keeps_extra_rows OR copy.presumes_kept_rows OR found.has_unexplained_rows AS has_own_rows,
       copy.keeps_extra_rows OR copy.presumes_kept_rows OR found.has_undecided_rows
         OR coalesce(newest -> 'kept' = 'true',
                     newest -> 'key' <> '[]' AND newest @> '{"complete": false, "sending": false}',
                     false) AS has_kept_rows,
       (copy.description -> 'key' = '[]' OR copy.extra_rows > 0 OR copy.accepts_stale_rows
        OR found.has_left_records_out) IS TRUE AS has_lone_rows,
       copy.description -> 'key' <> '[]' AS has_key
FROM outbox._all_copies AS copy
LEFT JOIN outbox._followed_schema AS schema ON (schema.topic, schema.is_copy) = (copy.followed, true)
LEFT JOIN outbox._mirror AS mirror ON mirror.target = copy.relation::regclass,
coalesce((SELECT description FROM outbox._description
          WHERE (followed, origin, topic) = (copy.followed, schema.origin, copy.topic) AND description ? 'name'),
         copy.description) AS newest,
LATERAL (SELECT bool_or(may_be_kept) IS TRUE AS has_undecided_rows,
                bool_or(may_be_kept AND is_unexplained) IS TRUE AS has_unexplained_rows,
                bool_or(is_by_person) AS has_left_records_out
         FROM outbox._mirror_difference AS stored
         JOIN outbox._mirror_causes USING (cause)
         WHERE stored.mirror = mirror.name) AS found
WHERE copy.is_created OR copy.belongs_to_user;
COMMENT ON VIEW outbox._copy_facts IS 'what the gate knows of each table; has_own_rows: they were kept on this side';

--   may_drop_values       A column may be dropped, or lose values by a change of its type.
--   may_delete_rows       Rows without a record may be deleted unasked, or by advice that does not warn of it.
--   may_delete_if_told    A person may have them deleted.
--   may_apply_tombstones  A repair may delete a row whose last record is a tombstone. A person may have put it back.
CREATE VIEW outbox._gate AS
SELECT relation, is_ended, topic_state, belongs_to_user,
       NOT belongs_to_user AND NOT has_kept_rows AND NOT has_lone_rows AS may_drop_values,
       NOT belongs_to_user AND NOT has_kept_rows AND (has_lone_rows AND has_key) IS NOT TRUE
         AND topic_state = 'whole' AS may_delete_rows,
       topic_state = 'whole' OR topic_state = 'partial' AND tells_of_filling AS may_delete_if_told,
       NOT belongs_to_user AND NOT has_own_rows AS may_apply_tombstones
FROM outbox._copy_facts;
COMMENT ON VIEW outbox._gate IS 'what may be destroyed in each table of a copy; an ordinary mirror has no row';

-- Another origin knows nothing of kept rows, and an original of 0.5 gives no sign of them while it is sending.
CREATE FUNCTION outbox._forgets_kept(was jsonb, now jsonb) RETURNS boolean
LANGUAGE sql IMMUTABLE SET search_path = pg_catalog, pg_temp AS $$
  SELECT coalesce(was -> 'kept' = 'true', was -> 'key' <> '[]' AND was @> '{"complete": false, "sending": false}')
     AND (was -> 'origin' <> now -> 'origin' OR NOT now ? 'kept' AND now @> '{"sending": true}')
$$;
COMMENT ON FUNCTION outbox._forgets_kept IS 'whether a new description hides kept rows that the old one has told of';

CREATE FUNCTION outbox._gate_of(copy oid) RETURNS outbox._gate
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET jit = off SET plan_cache_mode = force_generic_plan
AS $$
BEGIN
  RETURN (SELECT gate FROM outbox._gate AS gate WHERE relation = copy ORDER BY is_ended LIMIT 1);
END
$$;
COMMENT ON FUNCTION outbox._gate_of IS 'the row of outbox._gate for one table';

CREATE FUNCTION outbox._gate_for_repair(copy oid, is_told boolean, OUT refuses_deletes boolean,
                                        OUT spares_deleted_rows boolean)
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
  SELECT NOT CASE WHEN is_told THEN may_delete_if_told ELSE may_delete_rows END, NOT may_apply_tombstones
  FROM outbox._gate_of(copy)
  WHERE NOT is_ended
$$;
COMMENT ON FUNCTION outbox._gate_for_repair IS 'what a repair must not delete; NULL for an ordinary mirror';
