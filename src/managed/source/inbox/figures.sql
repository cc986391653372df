-- The figures and problems of subscriptions and answers, for the relay's metrics and alerts.
-- They contain no payload, and so no error of a program either.

CREATE VIEW outbox._subscription_problems (subscription, code, since, worse_at, reason) AS
SELECT subscription, 'dead_records', min(last_failed_at), max(last_failed_at), outbox._plural(count(*), 'dead record')
FROM outbox._dead_records
GROUP BY subscription
UNION ALL
SELECT name, CASE WHEN stopped THEN 'subscription_stopped' ELSE 'subscription_failing' END, since, NULL, reason
FROM outbox._subscription
WHERE since IS NOT NULL AND (stopped OR NOT paused)
UNION ALL
SELECT name, 'subscription_failing', pg_postmaster_start_time(), NULL, reader_reason
FROM outbox._subscriptions_with_readers
WHERE reader_code = 'copy' AND since IS NULL
UNION ALL
SELECT subject COLLATE "C", code, since, NULL, text FROM outbox._inbox_problems
UNION ALL
SELECT subject COLLATE "C", 'ack_late', since, NULL, text FROM outbox._ack_problems
UNION ALL
SELECT name, 'subscription_stalled', min(waiting_since), NULL,
       CASE WHEN paused THEN 'records wait, and it is paused' ELSE 'records wait, and its position does not move' END
FROM outbox._subscription
JOIN outbox._position ON subscription = name
WHERE NOT stopped AND waiting_since NOT BETWEEN now() - interval '2 s' AND clock_timestamp()
GROUP BY name;

-- A relay calls this every few seconds, so it also does the upkeep that is in no hurry.
CREATE FUNCTION outbox._inbox_figures(OUT figures bytea, OUT problems bytea, OUT answers bytea, OUT has_old_ids boolean)
LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lock_timeout = '1s' SET jit = off
AS $$
DECLARE
  is_unread boolean;
BEGIN
  PERFORM outbox._require_role('relay');
  PERFORM outbox._look_at_outcome_inboxes() WHERE outbox._may_hand_out(NULL);
  SELECT textsend(jsonb_agg(shown)::text), bool_or(subscription = 'outbox.acks' AND lag IS NULL) IS TRUE
  INTO figures, is_unread
  FROM (SELECT name AS subscription, consumed, deduplicated, lag, waiting, held, dead, waiting_since,
               CASE name WHEN 'outbox.acks'
                 THEN coalesce(pg_sequence_last_value('outbox._ignored_answers'), 0) END AS ignored
        FROM outbox.subscriptions) AS shown;
  SELECT textsend(jsonb_agg(problem)::text) INTO problems FROM outbox._subscription_problems AS problem;
  -- Nobody becomes late or fails while answers are not read, so a count of 0 would mean nothing then.
  SELECT textsend(jsonb_agg(counted)::text) INTO answers
  FROM (SELECT topic, consumer, CASE WHEN late + failed > 0 OR NOT is_unread THEN late END AS late, failed,
               topic IN (SELECT topic FROM outbox._outcome_subscription) AS has_outcomes
        FROM outbox._ack_counts) AS counted;
  has_old_ids := outbox._forget_consumed();
  has_old_ids := outbox._forget_given_answers() OR has_old_ids;
END
$$;
