-- From problems to alerts. outbox._problems says what is wrong now; maintenance (watch.hpp) compares that with what it has told, and
-- tells the difference.

-- No sequence and no unique subject: maintenance may write here while a dump is restored.
CREATE TABLE outbox._alert (
  id         uuid        PRIMARY KEY DEFAULT gen_random_uuid(),
  code       text        NOT NULL,
  subject    text        NOT NULL,
  since      timestamptz NOT NULL,
  ended_at   timestamptz,
  text       text        NOT NULL,
  told_at    timestamptz NOT NULL DEFAULT now(),
  times_told integer     NOT NULL DEFAULT 1,
  gone_at    timestamptz
);
CREATE INDEX _alert_ended ON outbox._alert (ended_at);
COMMENT ON TABLE outbox._alert IS 'alerts that were told, until 30 days after their end; gone_at: since when its problem is not seen';
CREATE TRIGGER ignore_replicated BEFORE INSERT OR UPDATE OR DELETE ON outbox._alert FOR EACH ROW EXECUTE FUNCTION outbox._ignore_replicated();
ALTER TABLE outbox._alert ENABLE ALWAYS TRIGGER ignore_replicated;
COMMENT ON TRIGGER ignore_replicated ON outbox._alert IS 'leaves out what a subscription brings from another server';

CREATE VIEW outbox._problems (code, subject, since, text, worse_at) AS
SELECT 'dead_letters', d.topic COLLATE "default", min(d.last_failed_at),
       format('%s, see outbox.dead_letters: %s', outbox._plural(count(*), 'dead letter'), max(d.reason COLLATE "C")) COLLATE "default",
       max(d.last_failed_at)
FROM outbox._dead_letter d WHERE d.resent_at IS NULL AND d.discarded_at IS NULL
GROUP BY d.topic HAVING count(*) >= (SELECT r.threshold FROM outbox.alert_rules r WHERE r.code = 'dead_letters')
UNION ALL
SELECT 'topic_refusing', h.topic COLLATE "default", min(h.first_failed_at), 'its messages are parked: ' || max(h.reason), NULL
FROM outbox._held_topic h GROUP BY h.topic
UNION ALL
SELECT 'pending_age', l.server COLLATE "default", min(c.oldest_committed_at),
       'messages wait for this Kafka server; ' || (outbox._explain_lane((array_agg(l.lane ORDER BY c.oldest_committed_at))[1])).explanation, NULL
FROM outbox.lanes l JOIN outbox._lane_counters() c USING (lane) WHERE c.oldest_committed_at IS NOT NULL GROUP BY l.server
UNION ALL
SELECT CASE WHEN w.code = 'copy' THEN 'awaiting_adoption' WHEN w.state IN ('unconfigured', 'backing_off') THEN 'worker_' || w.state
            ELSE 'worker_missing' END,
       concat_ws(' ', w.process, w.worker), coalesce(w.since, pg_postmaster_start_time()), coalesce(w.reason, w.state), NULL
FROM outbox._workers() w
WHERE w.state NOT IN ('running', 'idle', 'paused') AND w.code NOT IN ('standby', 'template_database')
  AND (w.worker IS NOT NULL OR w.process IN ('outbox maintenance', 'outbox consumer') AND w.state <> 'awaiting_adoption')
UNION ALL
SELECT 'log_not_cleaned', 'log', s.since,
       format('segment %s is %s and held up by this: %s', s.segment, s.state, coalesce(
         (SELECT w.waits_for FROM outbox._segment_waits() w WHERE w.segment = s.segment), 'maintenance, see outbox.workers')), NULL
FROM (SELECT l.segment, l.state, o.since
      FROM outbox._log l, LATERAL (
        SELECT CASE l.state WHEN 'rolled' THEN l.rolled_at
                            ELSE l.drained_at + nullif(current_setting('outbox.retention', true), '-1')::interval END) o (since)
      -- To ask what it waits for takes a look at all locks.
      WHERE o.since <= now() - (SELECT r.after FROM outbox.alert_rules r WHERE r.code = 'log_not_cleaned')
      ORDER BY o.since LIMIT 1) s
UNION ALL
SELECT r.code, 'backlog', now(), format('%s messages wait for Kafka, and outbox.backlog_limit is %s', b.pending, b.most), NULL
FROM outbox.alert_rules r,
     (SELECT sum(c.pending), nullif(current_setting('outbox.backlog_limit', true), '0')::bigint FROM outbox._lane_counters() c) b (pending, most)
WHERE r.code = 'backlog_limit' AND b.pending >= b.most * r.threshold
UNION ALL
SELECT 'webhook_failing', e.webhook, CASE WHEN e.told_at < now() - interval '5 min' THEN e.told_at ELSE e.first_failed_at END,
       'alerts do not arrive: ' || coalesce(e.error, 'they wait to be sent; is there a free slot of max_worker_processes?'), NULL
FROM outbox._next_webhook_event e WHERE e.error IS NOT NULL OR e.told_at < now() - interval '5 min'
UNION ALL
TABLE outbox._consumer_problems;
COMMENT ON VIEW outbox._problems IS 'what is wrong now, since when, and when there was more of it last';

-- A thousand missing topics are not a thousand messages in a chat.
CREATE VIEW outbox._ruled_problems AS
SELECT p.code, CASE WHEN p.n <= 10 THEN p.subject ELSE '*' END AS subject, min(p.since) AS since,
       CASE WHEN min(p.n) <= 10 THEN min(p.text) ELSE format('%s more, such as %s', count(*), min(p.subject)) END AS text,
       coalesce(min(p.since) <= clock_timestamp() - r.after, true) AS is_alert, r.repeat_after, max(p.worse_at) AS worse_at
FROM (SELECT q.*, row_number() OVER (PARTITION BY q.code ORDER BY q.since, q.subject) AS n FROM outbox._problems q) p
JOIN outbox.alert_rules r ON r.code = p.code AND r.enabled
GROUP BY 1, 2, r.after, r.repeat_after;
COMMENT ON VIEW outbox._ruled_problems IS 'problems whose rule is on, of each code the oldest ten and one for the rest; is_alert: it has lasted long enough';

-- Every role can LISTEN, so a notification goes without Kafka's words.
CREATE FUNCTION outbox._tell(alert outbox._alert, OUT event jsonb)
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  event := outbox._event(alert.id, CASE WHEN alert.ended_at IS NOT NULL THEN 'over' WHEN alert.times_told > 1 THEN 'repeated' ELSE 'new' END,
                         alert.code, alert.subject, alert.since, alert.text);
  PERFORM pg_notify('outbox_alert', (event - 'text' - 'message')::text);
  -- A webhook that is behind needs no reminder of what it has not heard yet, and no news of itself.
  INSERT INTO outbox._webhook_event (webhook, event)
  SELECT w.name, _tell.event FROM outbox._adopted_webhook w
  WHERE (alert.code, alert.subject) <> ('webhook_failing', w.name)
    AND (alert.ended_at IS NOT NULL
         OR NOT EXISTS (SELECT FROM outbox._webhook_event e WHERE e.webhook = w.name AND e.event ->> 'id' = alert.id::text));
END
$$;
COMMENT ON FUNCTION outbox._tell(outbox._alert) IS 'notifies, and hands the event to the webhooks';

CREATE FUNCTION outbox._compare_alerts(OUT told jsonb[], OUT again boolean, OUT send boolean)
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan
AS $$
DECLARE
  awaits_acks boolean := outbox._look_for_late_acks();
  problems outbox._ruled_problems[] := ARRAY(SELECT p FROM outbox._ruled_problems p);
BEGIN
  -- A worker that starts anew seems well for a moment, and then its trouble has a new time: the alert lasts through both. Messages are
  -- pending all the time, so there only their age counts.
  UPDATE outbox._alert a SET gone_at = CASE WHEN a.gone_at IS NULL THEN now() END
  WHERE a.ended_at IS NULL AND (a.gone_at IS NOT NULL) = EXISTS (
    SELECT FROM unnest(problems) p WHERE (p.code, p.subject) = (a.code, a.subject) AND (p.is_alert OR p.code <> 'pending_age'));
  WITH ended AS (
    UPDATE outbox._alert a SET ended_at = a.gone_at FROM outbox.alert_rules r
    WHERE a.ended_at IS NULL AND r.code = a.code AND a.gone_at <= now() - least(r.after, '10 s')
    RETURNING a),
  repeated AS (
    UPDATE outbox._alert a SET text = p.text, told_at = now(), times_told = a.times_told + 1 FROM unnest(problems) p
    WHERE a.ended_at IS NULL AND (p.code, p.subject) = (a.code, a.subject) AND a.gone_at IS NULL
      AND a.told_at <= now() - least(p.repeat_after, CASE WHEN p.worse_at > a.told_at THEN a.times_told * interval '1 min' END)
    RETURNING a),
  begun AS (
    INSERT INTO outbox._alert AS a (code, subject, since, text)
    SELECT p.code, p.subject, p.since, p.text FROM unnest(problems) p
    WHERE p.is_alert AND NOT EXISTS (SELECT FROM outbox._alert o WHERE o.ended_at IS NULL AND (o.code, o.subject) = (p.code, p.subject))
    RETURNING a)
  SELECT array_agg(outbox._tell(c.a)) INTO told FROM (TABLE ended UNION ALL TABLE repeated UNION ALL TABLE begun) c;
  DELETE FROM outbox._alert a WHERE a.ended_at < now() - interval '30 days';
  DELETE FROM outbox._webhook_event e WHERE e.told_at < now() - interval '1 day';
  SELECT count(*) > 0, coalesce(min(e.next_attempt_at) <= now(), false) INTO again, send FROM outbox._next_webhook_event e;
  again := again OR awaits_acks OR cardinality(problems) > 0 OR EXISTS (SELECT FROM outbox._alert a WHERE a.ended_at IS NULL);
END
$$;
COMMENT ON FUNCTION outbox._compare_alerts() IS 'tells the alerts that are new, due again or over; again: something has to be watched; send: an event is due for a webhook';

-- With what is wrong just now, as maintenance itself may be what is missing.
CREATE FUNCTION outbox._open_alerts() RETURNS SETOF outbox._alert
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
BEGIN
  RETURN QUERY
  SELECT a.id, code, subject, coalesce(a.since, p.since), a.ended_at, coalesce(p.text, a.text), a.told_at, coalesce(a.times_told, 0), a.gone_at
  FROM (SELECT * FROM outbox._alert o WHERE o.ended_at IS NULL) a
  FULL JOIN (SELECT * FROM outbox._ruled_problems r WHERE r.is_alert) p USING (code, subject);
END
$$;
COMMENT ON FUNCTION outbox._open_alerts() IS 'alerts that are not over, told or not';

CREATE VIEW outbox.alerts AS
SELECT a.id, a.code, a.subject, a.since, a.ended_at, a.text, a.told_at, a.times_told
FROM (SELECT * FROM outbox._open_alerts() UNION ALL SELECT * FROM outbox._alert e WHERE e.ended_at IS NOT NULL) a;
COMMENT ON VIEW outbox.alerts IS 'what is wrong now and since when, and what was in the last 30 days';
COMMENT ON COLUMN outbox.alerts.id IS 'the same in all that is told of this alert; NULL: not told yet';
COMMENT ON COLUMN outbox.alerts.code IS 'its rule in outbox.alert_rules';
COMMENT ON COLUMN outbox.alerts.subject IS 'the topic, Kafka server, process, webhook or subscription, or a topic and its consumer; *: all beyond the first ten';
COMMENT ON COLUMN outbox.alerts.since IS 'when the problem began';
COMMENT ON COLUMN outbox.alerts.ended_at IS 'when it was seen to be over; NULL: it is not';
COMMENT ON COLUMN outbox.alerts.text IS 'what is wrong, in words';
COMMENT ON COLUMN outbox.alerts.told_at IS 'when it was told last, not counting its end';
COMMENT ON COLUMN outbox.alerts.times_told IS 'how often, not counting its end';
