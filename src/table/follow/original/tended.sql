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
                column_computed, column_widened, column_rewritten, key_rewritten, column_unexplained,
                values_changed, type_altered, earlier_capture, table_type_altered, key_schema_changed,
                repair_unfinished, topic_deleted, topic_lost, overtaken, delete_not_resent,
                schema_registered_late, truncate_unseen, column_unseen, null_key, row_unreadable,
                owner_no_producer, other_name_and_owner, row_security, partition_rewritten}'::text[]),
       false;
COMMENT ON VIEW outbox._tended_cause_list IS 'the causes whose remedy needs no decision';

-- This list has the meaning of a cause beyond its remedy. Most causes mean nothing more, and are not listed.
--
--   kind              partition_gone    The owner's answer is remembered for the next partition.
--                     keys_in_doubt     The follower deletes no key for it.
--                     key_lost          The capture needs another key.
--                     replaced          Another table has the name now.
--                     records_outdated  A copy cannot read the older records any more.
--                     parked            A remedy would only park more messages.
--                     dead_at_relay     A backfill would clear nothing.
--                     topic_newer       The topic may know better than the table, so nothing is sent or described.
--   only_leaves_keys  No row is missing or stale.
--   may_be_kept       A copy may be the archive of the rows that are gone.
--   advised_remedy    The remedy that its own advice speaks of.
CREATE VIEW outbox._cause_meanings (cause, kind, only_leaves_keys, may_be_kept, advised_remedy) AS
VALUES
  ('partition_removed',     'partition_gone',   true,  true,  NULL),
  ('detach_pending',        'partition_gone',   true,  true,  NULL),
  ('partition_truncated',   NULL,               true,  false, NULL),
  ('partition_rewritten',   'keys_in_doubt',    true,  true,  NULL),
  ('unlogged_emptied',      'keys_in_doubt',    true,  true,  NULL),
  ('keys_without_row',      'keys_in_doubt',    true,  true,  'repair_with_deletes'),
  ('key_column_dropped',    'key_lost',         false, false, NULL),
  ('key_not_unique',        'key_lost',         false, false, NULL),
  ('name_taken',            'replaced',         false, false, NULL),
  ('place_taken',           'replaced',         false, false, NULL),
  ('key_changed',           'records_outdated', false, false, NULL),
  ('values_changed',        'records_outdated', false, false, NULL),
  ('topic_missing',         'parked',           false, false, NULL),
  ('topic_refuses',         'parked',           false, false, NULL),
  ('changes_dead_at_relay', 'dead_at_relay',    false, false, 'repair'),
  ('deletes_dead_at_relay', 'dead_at_relay',    false, false, NULL),
  ('restored',              'topic_newer',      false, false, NULL),
  ('topic_ahead',           'topic_newer',      false, false, NULL),
  ('not_compared',          'topic_newer',      false, false, 'repair');
COMMENT ON VIEW outbox._cause_meanings IS 'what causes mean for the follower and for the advice';

-- `ended_causes` are tended as differences, and `lasting_causes` while they last. A deploy that has dropped a key
-- gets a minute to add the next one. A schema that came late explains dead letters.
CREATE VIEW outbox._tended_captures AS
SELECT named.oid AS source,
       ARRAY(SELECT cause FROM outbox._tended_cause_list LEFT JOIN outbox._cause_meanings USING (cause)
             WHERE while_it_lasts
               AND (kind IS DISTINCT FROM 'key_lost'
                    OR EXISTS (SELECT FROM pg_catalog.pg_index
                               WHERE indrelid = named.oid AND indisprimary AND indimmediate OFFSET 0)
                    OR EXISTS (SELECT FROM outbox._difference
                               WHERE topic = original.topic AND since > now() - interval '1 min'))) AS lasting_causes,
       ARRAY(SELECT cause FROM outbox._tended_cause_list
             UNION ALL
             SELECT cause FROM outbox._cause_meanings
             WHERE kind = 'partition_gone' AND original.deletes_partitions IS NOT NULL
                OR kind = 'dead_at_relay' AND EXISTS (SELECT FROM outbox._difference
                                                      WHERE topic = original.topic AND cause = 'schema_registered_late')
                OR cause = 'restored' AND original.history <> (TABLE outbox._history)) AS ended_causes
FROM outbox._followed_schema AS schema
JOIN outbox._table_names AS named USING (schema)
LEFT JOIN outbox._all_originals AS original ON original.followed = schema.topic AND original.relation = named.oid
WHERE NOT schema.is_copy
  AND (original.is_large AND original.was_ever_filled) IS NOT TRUE
  AND NOT EXISTS (SELECT FROM outbox._left_out_table AS left_out
                  WHERE left_out.followed = schema.topic AND left_out.relation = named.oid);
COMMENT ON VIEW outbox._tended_captures IS 'the tables that the follower looks after, and for which causes';
