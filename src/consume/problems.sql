-- What alerts and metrics say about subscriptions, watched groups and acknowledgements.

-- The error of a function may quote a payload, so alerts go without it.
CREATE VIEW outbox._consumer_problems (code, subject, since, text, worse_at) AS
SELECT 'dead_records', d.subscription COLLATE "default", min(d.last_failed_at),
       outbox._plural(count(*), 'dead record') || ', see outbox.dead_records', max(d.last_failed_at)
FROM outbox.dead_records d GROUP BY d.subscription
UNION ALL
SELECT CASE WHEN s.stopped THEN 'subscription_stopped' ELSE 'subscription_failing' END, s.name COLLATE "default", least(s.since, p.since),
       coalesce(s.reason, 'its function fails for a record, see last_error in outbox.subscriptions'), NULL
FROM outbox._subscription s, LATERAL (SELECT min(q.first_failed_at) FROM outbox._position q WHERE q.subscription = s.name) p (since)
WHERE least(s.since, p.since) IS NOT NULL AND (s.stopped OR NOT s.paused)
UNION ALL
SELECT 'ack_late', e.topic || ' ' || e.consumer, e.due_at,
       format('"%s" has not acknowledged message %s within %s, see outbox.expected_acks', e.consumer, e.oldest_unacked, e.timeout), NULL
FROM outbox.expected_acks e WHERE e.due_at < now();
COMMENT ON VIEW outbox._consumer_problems IS 'the rows of outbox._problems about subscriptions and acknowledgements';

CREATE FUNCTION outbox._consumer_metrics() RETURNS TABLE (name text, labels jsonb, type text, value numeric, help text)
LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
BEGIN
  RETURN QUERY
  SELECT m.name, jsonb_build_object('subscription', s.name), m.type, m.value::numeric, m.help
  FROM outbox.subscriptions s, LATERAL (VALUES
    ('outbox_records_consumed_total', 'counter', s.consumed, 'Records for which the function of a subscription has succeeded.'),
    ('outbox_records_deduplicated_total', 'counter', s.deduplicated, 'Records that a subscription has left out for their repeated header id.'),
    ('outbox_subscription_lag_records', 'gauge', s.lag, 'Offsets that a subscription is behind its topic.'),
    ('outbox_dead_records', 'gauge', s.dead, 'Dead records that nobody has resent or discarded.')) m (name, type, value, help)
  WHERE m.value IS NOT NULL ORDER BY m.name, s.name;
  RETURN QUERY
  SELECT 'outbox_group_lag_records', jsonb_build_object('topic', g.topic, 'group', g."group"), 'gauge', sum(g.lag),
         'Offsets that a watched consumer group is behind its topic.'
  FROM outbox.consumer_groups g WHERE g.lag IS NOT NULL GROUP BY g.topic, g."group";
  RETURN QUERY
  SELECT 'outbox_acks_ignored_total', '{}'::jsonb, 'counter', c.acks_ignored::numeric, 'Acknowledgements of messages that are not in the log.'
  FROM outbox._database_counters() c;
END
$$;
COMMENT ON FUNCTION outbox._consumer_metrics() IS 'the rows of outbox.metrics about subscriptions, groups and acknowledgements';
