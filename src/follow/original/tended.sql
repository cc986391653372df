-- Which findings of a capture the follower *tends*, so that they need no step and raise no alert.
--
-- A cause is tended only if it is listed here. That leaves to a person what a person has done, such as a replay, and
-- every case in which the topic may know better than the table.
--
--   while_it_lasts  The follower also ends the cause, by the call of outbox.capture() that is advised for it. Any other
--                   lasting cause is tended only after a person has ended it.
CREATE VIEW outbox._tended_cause_list (cause, while_it_lasts) AS
SELECT unnest('{place_taken, key_column_dropped, key_not_unique, schema_behind, trigger_off_for_replicas}'::text[]),
       true
UNION ALL
SELECT unnest('{name_taken, trigger_lost, trigger_disabled, truncate_trigger_lost, condition_lost, key_nullable,
                column_name_taken, key_changed, condition_changed, partition_truncated, partition_attached,
                column_filled, column_absent, column_name_reused, column_renamed, column_published, column_excluded,
                values_changed, type_altered, earlier_capture, table_type_altered, key_schema_changed,
                repair_unfinished, topic_deleted, topic_lost, overtaken, delete_not_resent,
                schema_registered_late, truncate_unseen, column_unseen, null_key, row_unreadable,
                owner_no_producer, other_name_and_owner, row_security}'::text[]),
       false;
COMMENT ON VIEW outbox._tended_cause_list IS 'the causes whose remedy needs no decision';

-- `ended_causes` are tended as differences, and `lasting_causes` while they last. A deploy that has dropped a key
-- gets a minute to add the next one. A schema that came late explains dead letters.
CREATE VIEW outbox._tended_captures AS
SELECT named.oid AS source,
       ARRAY(SELECT cause FROM outbox._tended_cause_list
             WHERE while_it_lasts
               AND (cause NOT IN ('key_column_dropped', 'key_not_unique')
                    OR EXISTS (SELECT FROM pg_catalog.pg_index WHERE indrelid = named.oid AND indisprimary OFFSET 0)
                    OR EXISTS (SELECT FROM outbox._difference
                               WHERE topic = its.topic AND since > now() - interval '1 min'))) AS lasting_causes,
       ARRAY(SELECT cause FROM outbox._tended_cause_list)
         || CASE WHEN its.deletes_partitions IS NOT NULL THEN '{partition_removed, detach_pending}'::text[] END
         || CASE WHEN EXISTS (SELECT FROM outbox._difference
                              WHERE topic = its.topic AND cause = 'schema_registered_late')
                 THEN '{changes_dead_at_relay, deletes_dead_at_relay}'::text[] END
         || CASE WHEN its.history <> (TABLE outbox._history) THEN '{restored}'::text[] END AS ended_causes
FROM outbox._followed_schema AS schema
JOIN outbox._table_names AS named USING (schema)
LEFT JOIN outbox._followed_table AS its ON its.followed = schema.topic AND its.relation = named.oid
                                       AND NOT its.is_copy
WHERE NOT schema.is_copy
  AND (its.is_large AND its.was_filled) IS NOT TRUE
  AND NOT EXISTS (SELECT FROM outbox._left_out_table AS left_out
                  WHERE left_out.followed = schema.topic AND left_out.relation = named.oid);
COMMENT ON VIEW outbox._tended_captures IS 'the tables that the follower looks after, and for which causes';
