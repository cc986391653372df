-- From problems to alerts. outbox._problems says what is wrong now; maintenance (watch.hpp) compares that with what it has told, and
-- tells the difference.
--
-- One cause is told once. A problem names what it shows to be broken, such as 'server kafka', and what it needs, the most basic first.
-- Its cause is the first of all these that some problem shows to be broken. An alert keeps the cause with which it began, and as long as
-- that lasts, time stands still for the other problems that need it: they are told only if they outlast it by their rule's `after`.

-- No sequence and no unique subject: maintenance may write here while a dump is restored.
CREATE TABLE outbox._alert (
  id            uuid        PRIMARY KEY DEFAULT gen_random_uuid(),
  code          text        NOT NULL,
  subject       text        NOT NULL,
  since         timestamptz NOT NULL,
  ended_at      timestamptz,
  text          text        NOT NULL,
  told_at       timestamptz NOT NULL DEFAULT now(),
  times_told    integer     NOT NULL DEFAULT 1,
  gone_at       timestamptz,
  cause         text,
  cause_gone_at timestamptz
);
CREATE INDEX _alert_ended ON outbox._alert (ended_at);
COMMENT ON TABLE outbox._alert IS 'alerts that were told, until 30 days after their end; gone_at: since when its problem is not seen';
CREATE TRIGGER ignore_replicated BEFORE INSERT OR UPDATE OR DELETE ON outbox._alert FOR EACH ROW EXECUTE FUNCTION outbox._ignore_replicated();
ALTER TABLE outbox._alert ENABLE ALWAYS TRIGGER ignore_replicated;
COMMENT ON TRIGGER ignore_replicated ON outbox._alert IS 'leaves out what a subscription brings from another server';

CREATE VIEW outbox._due_steps AS
SELECT segment, state, rolled_at AS since
FROM outbox._log
WHERE state = 'rolled'
UNION ALL
SELECT segment, state, drained_at + retention
FROM outbox._log, CAST(nullif(current_setting('outbox.retention', true), '-1') AS interval) AS retention
WHERE drained_at + retention <= now()
UNION ALL
-- The payloads of a segment that was archived before their rule are due from the first try on.
SELECT log.segment, log.state,
       coalesce(min(event.at) FILTER (WHERE event.note = 'parked saved'),
                CASE WHEN log.kept_at IS NULL THEN log.drained_at END)
FROM outbox._log AS log
JOIN outbox._segment_event AS event USING (segment)
WHERE log.state = 'drained' AND EXISTS (SELECT FROM outbox._payload_rules WHERE NOT keep_payload)
GROUP BY log.segment, log.state, log.kept_at, log.drained_at
HAVING NOT bool_or(starts_with(coalesce(event.note, ''), 'payloads removed'));
COMMENT ON VIEW outbox._due_steps IS 'since when a segment is to be drained, to be dropped, or to lose its payloads';

CREATE VIEW outbox._sources_of_others AS
SELECT name,
       outbox._has_lasted(since, 3 * current_setting('outbox.source_timeout', true)::interval + '5 s') AS is_taken_over
FROM outbox.sources
WHERE state = 'waiting';
COMMENT ON VIEW outbox._sources_of_others IS 'the sources for which this relay is a spare one';

-- pg_monitor, webhooks and the server log get these texts, so none may quote a message. The reason of a misfit that version 0.3 has stored
-- does. It is told by its wording, and cut short. So is an operator's reason for a withdrawal.
CREATE VIEW outbox._problems (code, subject, since, text, worse_at, broken, needs) AS
SELECT 'dead_letters', d.topic COLLATE "default", min(d.last_failed_at),
       format('%s%s, see outbox.dead_letters: %s', outbox._plural(count(*), 'dead letter'),
              CASE WHEN bool_or(d.blocks) THEN outbox._held_back_text(d.topic) END,
              regexp_replace(coalesce(max(d.reason COLLATE "C") FILTER (WHERE d.blocks), max(d.reason COLLATE "C")),
                             '(does not fit the schema of its topic|^withdrawn by [^:]*):.*',
                             E'\\1')) COLLATE "default",
       max(d.last_failed_at), NULL::text, NULL::text[]
FROM outbox._dead_letter d
WHERE d.resent_at IS NULL AND d.discarded_at IS NULL
  -- The relay that has a source fetches its dead letters again, and they are resent or discarded there. An alert that
  -- is open here lasts until that relay has had time to raise its own.
  AND (NOT EXISTS (TABLE outbox._sources_of_others)
       OR NOT EXISTS (SELECT FROM outbox._sources_of_others AS source
                      WHERE source.name = d.headers ->> 'outbox-source'
                        AND (source.is_taken_over
                             OR d.topic <> ALL (ARRAY(SELECT subject COLLATE "C" FROM outbox._alert
                                                      WHERE code = 'dead_letters' AND ended_at IS NULL)))))
GROUP BY d.topic HAVING count(*) >= (SELECT r.threshold FROM outbox.alert_rules r WHERE r.code = 'dead_letters')
UNION ALL
SELECT 'topic_refusing', h.topic COLLATE "default", min(h.first_failed_at), 'its messages are parked: ' || max(h.reason), NULL, NULL, NULL
FROM outbox._refusals h
WHERE NOT EXISTS (SELECT FROM outbox._topic_pauses AS pause WHERE h.topic LIKE pause.topics)
GROUP BY h.topic
UNION ALL
SELECT 'topic_paused', pattern COLLATE "default", paused_at, 'it is ' || reason, NULL, NULL, NULL
FROM outbox._topic_pauses
UNION ALL
SELECT 'pending_age', l.server COLLATE "default", min(c.oldest_committed_at),
       'messages wait for this Kafka server; ' || (outbox._explain_lane((array_agg(l.lane ORDER BY c.oldest_committed_at))[1])).explanation, NULL,
       NULL, ARRAY['database', 'server ' || l.server COLLATE "default"] || array_agg(concat_ws(' ', w.process, w.worker))
FROM outbox.lanes l JOIN outbox._lane_counters() c USING (lane) LEFT JOIN outbox._workers() w ON w.pid = c.worker_pid
WHERE c.oldest_committed_at IS NOT NULL GROUP BY l.server
UNION ALL
SELECT CASE WHEN w.code = 'copy' THEN 'awaiting_adoption' WHEN w.state IN ('unconfigured', 'backing_off') THEN 'worker_' || w.state
            ELSE 'worker_missing' END,
       concat_ws(' ', w.process, w.worker), coalesce(w.since, pg_postmaster_start_time()), coalesce(w.reason, w.state), NULL,
       CASE WHEN w.state IN ('awaiting_adoption', 'incompatible') THEN 'database'
            WHEN outbox._is_of_server(w.code) THEN 'server ' || coalesce(
              (SELECT min(l.server) FROM outbox.lanes l JOIN outbox._lane_counters() c USING (lane)
               WHERE c.worker_pid = w.pid AND starts_with(w.reason, c.trouble)), outbox._default_server()) COLLATE "default"
            WHEN w.process = 'outbox consumer' AND EXISTS (TABLE outbox._no_consumer) THEN 'consumer process'
            ELSE concat_ws(' ', w.process, w.worker) END, NULL
FROM outbox._workers() w
WHERE w.state NOT IN ('running', 'idle', 'paused') AND w.code NOT IN ('standby', 'template_database')
  AND (w.worker IS NOT NULL
       OR w.process IN ('outbox maintenance', 'outbox relay', 'outbox follower', 'outbox consumer')
          AND w.state <> 'awaiting_adoption')
UNION ALL
SELECT 'standby_gone', 'standby', min(since), min(reason), NULL, NULL, NULL
FROM outbox._workers()
WHERE code = 'standby_gone'
HAVING count(*) > 0
UNION ALL
SELECT code, name, since, reason, NULL, CASE code WHEN 'standby_unseen' THEN 'source ' || name END, NULL
FROM outbox._source_states()
WHERE code IN ('standby_gone', 'standby_unseen')
UNION ALL
SELECT 'log_not_cleaned', 'log', s.since,
       format('segment %s is %s and waits for this: %s', s.segment, s.state, coalesce(
         (SELECT w.waits_for FROM outbox._segment_waits() w WHERE w.segment = s.segment), 'maintenance, see outbox.workers')), NULL,
       NULL, ARRAY(SELECT 'server ' || l.server COLLATE "default" FROM outbox.lanes l WHERE s.state = 'rolled' AND l.pending > 0)
FROM (SELECT step.segment, step.state, step.since
      FROM outbox._due_steps AS step
      -- To ask what it waits for takes a look at all locks.
      WHERE outbox._has_lasted(step.since, (SELECT r.after FROM outbox.alert_rules r WHERE r.code = 'log_not_cleaned'))
      ORDER BY step.since LIMIT 1) s
UNION ALL
SELECT r.code, 'backlog', now(), format('%s messages wait for Kafka, and outbox.backlog_limit is %s', b.pending, b.most), NULL, NULL, NULL
FROM outbox.alert_rules r,
     (SELECT sum(c.pending), nullif(current_setting('outbox.backlog_limit', true), '0')::bigint FROM outbox._lane_counters() c) b (pending, most)
WHERE r.code = 'backlog_limit' AND b.pending >= b.most * r.threshold
UNION ALL
-- Neither retention nor outbox.backlog_limit bounds these.
SELECT r.code, 'failures', now(),
       format('%s and %s stay on the disk, see outbox.failures and outbox.disk_usage',
              outbox._plural(parked.messages, 'parked message'), outbox._plural(dead.messages, 'dead letter')),
       NULL, NULL, NULL
FROM outbox.alert_rules r,
     (SELECT count(*) FROM outbox._parked) parked (messages),
     (SELECT count(*) FROM outbox._dead_letter WHERE resent_at IS NULL AND discarded_at IS NULL) dead (messages)
WHERE r.code = 'failed_messages' AND r.enabled AND parked.messages + dead.messages >= r.threshold
UNION ALL
SELECT 'webhook_failing', e.webhook, CASE WHEN e.told_at < now() - interval '5 min' THEN e.told_at ELSE e.first_failed_at END,
       'alerts do not arrive: ' || coalesce(e.error, 'they wait to be sent; is there a free slot of max_worker_processes?'), NULL, NULL, NULL
FROM outbox._next_webhook_event e WHERE e.error IS NOT NULL OR e.told_at < now() - interval '5 min'
UNION ALL
SELECT 'source_away', s.name, s.since, s.reason, NULL, 'source ' || s.name, ARRAY['database', 'outbox relay']
FROM outbox.sources s WHERE s.state NOT IN ('running', 'waiting', 'paused')
  AND (s.code IN ('standby', 'standby_unseen')) IS NOT TRUE
UNION ALL
SELECT 'spare_unfit', s.name, s.since,
       'this spare relay could not take over: ' || s.reason || coalesce('. Its worker says: ' || w.reason, ''), NULL,
       CASE s.code WHEN 'lacks_kafka' THEN 'server ' || outbox._default_server() ELSE 'spare ' || s.code END, NULL
FROM outbox.sources s
LEFT JOIN outbox._workers() w ON s.code = 'lacks_kafka' AND w.process = 'outbox worker' AND w.worker = 1
WHERE s.state = 'waiting' AND s.code <> 'other_relay'
UNION ALL
-- While the source is away, nothing says that the relay has become fit.
SELECT a.code, a.subject, a.since, a.text, NULL, NULL, NULL
FROM outbox._alert a JOIN outbox.sources s ON s.name = a.subject
WHERE a.code = 'spare_unfit' AND a.ended_at IS NULL AND s.state IN ('backing_off', 'connecting')
UNION ALL
SELECT 'source_stalled', s.name, b.stalled_since,
       format('messages wait at the source and do not leave (%s); %s', b.waiting, coalesce(s.reason, 'see outbox.backlog there')), NULL, NULL,
       ARRAY['database', 'outbox relay', 'source ' || s.name, 'rules_missing ' || s.name, 'relay_full ' || s.name]
       || ARRAY(SELECT 'server ' || l.server COLLATE "default" FROM outbox.lanes l WHERE s.pending > 0)
FROM outbox._source_states() b JOIN outbox.sources s USING (name) WHERE b.stalled_since IS NOT NULL
UNION ALL
SELECT code, subject, since, text, NULL, broken, needs FROM outbox._relay_problems
UNION ALL
SELECT * FROM outbox._source_inbox_problems
UNION ALL
SELECT * FROM outbox._problems_of_tables()
UNION ALL
TABLE outbox._consumer_problems;
COMMENT ON VIEW outbox._problems IS 'what is wrong now, since when, when there was more of it last, what it shows to be broken, and what else may cause it';

-- A thousand missing topics are not a thousand messages in a chat. The row for the rest has a cause only if they all have the same.
CREATE VIEW outbox._ruled_problems AS
WITH problem AS MATERIALIZED (SELECT q.*, q.needs || q.broken AS causes FROM outbox._problems q)
SELECT p.code, CASE WHEN p.n <= 10 THEN p.subject ELSE '*' END AS subject, min(p.since) AS since,
       CASE WHEN min(p.n) <= 10 THEN min(p.text) ELSE format('%s more, such as %s', count(*), min(p.subject)) END AS text,
       coalesce(outbox._has_lasted(min(p.since), r.after), true) AS is_alert,
       r.repeat_after, max(p.worse_at) AS worse_at, r.after,
       CASE WHEN count(DISTINCT coalesce(p.cause, '')) = 1 THEN min(p.cause) END AS cause,
       CASE WHEN count(DISTINCT coalesce(p.cause, '')) = 1 THEN min(p.causes) END AS causes, bool_or(p.broken = p.cause) AS shows_cause
FROM (SELECT q.*, row_number() OVER (PARTITION BY q.code ORDER BY q.since, q.subject) AS n,
             (SELECT c.name FROM unnest(q.causes) WITH ORDINALITY c (name, n)
              WHERE c.name = ANY (ARRAY(SELECT DISTINCT b.broken FROM problem b)) ORDER BY c.n LIMIT 1) AS cause
      FROM problem q) p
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
  PERFORM pg_notify('outbox_alert', (event - 'text' - 'message' - 'url')::text);
  -- A webhook that is behind needs no reminder of what it has not heard yet, and no news of itself.
  INSERT INTO outbox._webhook_event (webhook, event, told_at)
  SELECT w.name, _tell.event,
         -- The event goes behind those that wait, even if the clock was set back since they were told.
         greatest(clock_timestamp(),
                  (SELECT max(e.told_at) + interval '1 us' FROM outbox._webhook_event e WHERE e.webhook = w.name))
  FROM outbox._adopted_webhook w
  WHERE (alert.code, alert.subject) <> ('webhook_failing', w.name)
    AND (alert.ended_at IS NOT NULL
         OR NOT EXISTS (SELECT FROM outbox._webhook_event e WHERE e.webhook = w.name AND e.event ->> 'id' = alert.id::text));
END
$$;
COMMENT ON FUNCTION outbox._tell(outbox._alert) IS 'notifies, and hands the event to the webhooks';

-- Which problem of a cause is due first is a matter of seconds. So the one that names the cause best is told in its place, unless its rule
-- asks for more time. What was stored before the server started says nothing of whether a position has moved since.
CREATE FUNCTION outbox._new_alerts(problems outbox._ruled_problems[]) RETURNS SETOF outbox._ruled_problems
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan
AS $$
DECLARE
  best_first constant text[] := '{awaiting_adoption, spare_unfit, worker_missing, worker_unconfigured,
                                  worker_backing_off, pending_age, subscription_stopped, subscription_failing,
                                  group_unreadable}';
BEGIN
  RETURN QUERY
  WITH untold AS (
    SELECT p.* FROM unnest(problems) p
    WHERE NOT EXISTS (SELECT FROM outbox._alert a WHERE a.ended_at IS NULL AND (a.code, a.subject) = (p.code, p.subject))),
  due AS (
    SELECT p.* FROM untold p
    WHERE p.is_alert
      AND (p.code NOT IN ('subscription_stalled', 'group_stalled')
           OR outbox._has_lasted(pg_postmaster_start_time(), p.after))
      AND NOT EXISTS (SELECT FROM outbox._alert a
                      WHERE a.cause = ANY (p.causes)
                        AND outbox._has_lasted(least(a.cause_gone_at, a.ended_at), p.after) IS NOT TRUE))
  SELECT DISTINCT ON (coalesce(p.cause, p.code || ' ' || p.subject)) p.*
  FROM due d JOIN untold p ON (p.code, p.subject) = (d.code, d.subject) OR p.cause = d.cause AND p.shows_cause AND p.after <= d.after
  ORDER BY coalesce(p.cause, p.code || ' ' || p.subject), array_position(best_first, p.code), p.since, p.subject;
END
$$;
COMMENT ON FUNCTION outbox._new_alerts IS 'the problems that are to be told now: one for each cause that has no alert';

CREATE FUNCTION outbox._compare_alerts(OUT told jsonb[], OUT again boolean, OUT send boolean)
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan SET jit = off
AS $$
DECLARE
  awaits_acks boolean := EXISTS (SELECT FROM outbox._expected_ack WHERE timeout IS NOT NULL);
  problems outbox._ruled_problems[] := ARRAY(SELECT p FROM outbox._ruled_problems p);
BEGIN
  -- A worker that starts anew seems well for a moment, and then its trouble has a new time: the alert lasts through both. Messages are
  -- pending and records wait all the time, so there only their age counts.
  UPDATE outbox._alert a SET gone_at = CASE WHEN a.gone_at IS NULL THEN now() END
  WHERE a.ended_at IS NULL AND (a.gone_at IS NOT NULL) = EXISTS (
    SELECT FROM unnest(problems) p WHERE (p.code, p.subject) = (a.code, a.subject)
      AND (p.is_alert OR p.code NOT IN ('pending_age', 'subscription_stalled', 'group_stalled')));
  UPDATE outbox._alert a SET cause_gone_at = CASE WHEN a.cause_gone_at IS NULL THEN now() END
  WHERE a.ended_at IS NULL AND a.cause IS NOT NULL
    AND (a.cause_gone_at IS NOT NULL) = EXISTS (SELECT FROM unnest(problems) p WHERE p.cause = a.cause);
  WITH ended AS (
    UPDATE outbox._alert a SET ended_at = least(a.gone_at, now()) FROM outbox.alert_rules r
    WHERE a.ended_at IS NULL AND r.code = a.code AND outbox._has_lasted(a.gone_at, least(r.after, '10 s'))
      AND a.gone_at NOT BETWEEN clock_timestamp() + '1 us' AND clock_timestamp() + '10 s'  -- It was just inherited.
    RETURNING a),
  repeated AS (
    UPDATE outbox._alert a SET text = p.text, told_at = now(), times_told = a.times_told + 1 FROM unnest(problems) p
    WHERE a.ended_at IS NULL AND (p.code, p.subject) = (a.code, a.subject) AND a.gone_at IS NULL
      -- A relay may have inherited further alerts for one problem. They only wait for their end.
      AND NOT EXISTS (SELECT FROM outbox._alert older
                      WHERE older.ended_at IS NULL AND (older.code, older.subject) = (a.code, a.subject)
                        AND (older.since, older.id) < (a.since, a.id))
      AND outbox._has_lasted(a.told_at, least(p.repeat_after, CASE
            WHEN p.worse_at > a.told_at AND p.worse_at <= clock_timestamp() THEN a.times_told * interval '1 min' END))
    RETURNING a),
  begun AS (
    INSERT INTO outbox._alert AS a (code, subject, since, text, cause)
    SELECT p.code, p.subject, least(p.since, clock_timestamp()), p.text, p.cause FROM outbox._new_alerts(problems) p
    RETURNING a)
  SELECT array_agg(outbox._tell(c.a)) INTO told FROM (TABLE ended UNION ALL TABLE repeated UNION ALL TABLE begun) c;
  DELETE FROM outbox._alert a WHERE a.ended_at < now() - interval '30 days';
  DELETE FROM outbox._webhook_event e WHERE e.told_at < now() - interval '1 day';
  -- No pause between attempts is that long, so the clock was ahead when this one began.
  UPDATE outbox._webhook_event e SET next_attempt_at = now()
  WHERE e.next_attempt_at > clock_timestamp() + interval '5 min';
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
  SELECT a.id, code, subject, coalesce(a.since, p.since), a.ended_at, coalesce(p.text, a.text), a.told_at, coalesce(a.times_told, 0), a.gone_at,
         a.cause, a.cause_gone_at
  FROM (SELECT * FROM outbox._alert o WHERE o.ended_at IS NULL) a
  FULL JOIN (SELECT * FROM outbox._ruled_problems r WHERE r.is_alert) p USING (code, subject);
END
$$;
COMMENT ON FUNCTION outbox._open_alerts() IS 'alerts that are not over, told or not';

CREATE VIEW outbox.alerts AS
SELECT a.id, a.code, a.subject, a.since, a.ended_at, a.text, a.told_at, a.times_told
FROM (SELECT * FROM outbox._open_alerts() UNION ALL SELECT * FROM outbox._alert e WHERE e.ended_at IS NOT NULL) a;
COMMENT ON VIEW outbox.alerts IS 'the open alerts, and those that have ended in the last 30 days';
COMMENT ON COLUMN outbox.alerts.id IS 'NULL until a notification was sent';
COMMENT ON COLUMN outbox.alerts.code IS 'its rule in outbox.alert_rules';
COMMENT ON COLUMN outbox.alerts.subject IS
  'what it is about, such as a topic; "*" stands for all subjects beyond the first ten';
COMMENT ON COLUMN outbox.alerts.since IS 'when the problem began and ended';
COMMENT ON COLUMN outbox.alerts.ended_at IS 'when the problem began and ended';
COMMENT ON COLUMN outbox.alerts.text IS 'what is wrong';
COMMENT ON COLUMN outbox.alerts.told_at IS
  'the time of the latest notification and their number, not counting the one about the end';
COMMENT ON COLUMN outbox.alerts.times_told IS
  'the time of the latest notification and their number, not counting the one about the end';

CREATE FUNCTION outbox._wake_alerts() RETURNS void
LANGUAGE c VOLATILE AS 'MODULE_PATHNAME', 'outbox_wake_alerts';
COMMENT ON FUNCTION outbox._wake_alerts() IS 'maintenance looks for alerts when this transaction commits';
