-- The steps since 1.0 for what both scripts have, if they need the new functions and views.

IF installed BETWEEN '{0,9}' AND '{1,0}' THEN
  DROP VIEW outbox._relay_sessions;
END IF;

IF installed < '{1,1}' THEN
  DROP VIEW IF EXISTS outbox._subscriptions_with_readers_1_0;

  -- Ids must outlast the log of a sender, which can replay a message for up to eight days.
  IF EXISTS (SELECT FROM outbox.settings WHERE inbox_retention = '7 days') THEN
    UPDATE outbox.settings SET inbox_retention = '9 days' WHERE one_row;
  END IF;

  -- outbox.resend_answers() must leave out the answers that are withdrawn already.
  PERFORM outbox._forget_withdrawn_answers(ARRAY(SELECT id FROM outbox._outgoing_by_index WHERE dead_reason IS NOT NULL))
  WHERE EXISTS (TABLE outbox._given_answer);

  -- Rewound records no longer hold up their keys.
  WITH freed AS (UPDATE outbox._inbox SET key_hash = NULL WHERE is_rewound RETURNING subscription)
  INSERT INTO outbox._key_note (subscription, key_hash, after_id)
  SELECT DISTINCT subscription, key_hash, 0 FROM outbox._inbox WHERE state = 'queued' AND subscription IN (TABLE freed);

  -- The retention of a scheduled message's dedup_key begins at its time.
  INSERT INTO outbox._seen AS seen
  SELECT DISTINCT ON (topic, dedup_key) publish_at, 'd', topic, dedup_key, message_id
  FROM outbox._scheduled
  WHERE dedup_key IS NOT NULL AND publish_at > now()
  ORDER BY topic, dedup_key, id DESC
  ON CONFLICT (kind, scope, key) DO UPDATE SET seen_at = excluded.seen_at
  WHERE seen.message_id = excluded.message_id;
END IF;

IF installed < '{1,2}' THEN
  DROP VIEW IF EXISTS outbox._relay_locks_1_1;

  -- An archiver may have been taken for a standby.
  DELETE FROM outbox._last_standby
  WHERE pids <> '{}' AND pids <@ ARRAY(SELECT pid FROM outbox._streaming_standbys() WHERE NOT is_caught_up);
END IF;
