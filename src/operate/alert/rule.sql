-- The rules of alerts: their defaults, and what operators have changed.

CREATE TABLE outbox._alert_rule (
  code         text PRIMARY KEY,
  enabled      boolean,
  after        interval,
  threshold    numeric,
  repeat_after interval
);
COMMENT ON TABLE outbox._alert_rule IS 'what outbox.set_alert() has set; NULL: the default';
CREATE TRIGGER announce AFTER INSERT OR UPDATE OR DELETE ON outbox._alert_rule FOR EACH STATEMENT EXECUTE FUNCTION outbox._announce();
ALTER TABLE outbox._alert_rule ENABLE ALWAYS TRIGGER announce;
COMMENT ON TRIGGER announce ON outbox._alert_rule IS 'tells maintenance about changes';
CREATE TRIGGER ignore_replicated BEFORE INSERT OR UPDATE OR DELETE ON outbox._alert_rule FOR EACH ROW EXECUTE FUNCTION outbox._ignore_replicated();
ALTER TABLE outbox._alert_rule ENABLE ALWAYS TRIGGER ignore_replicated;
COMMENT ON TRIGGER ignore_replicated ON outbox._alert_rule IS 'leaves out what a subscription brings from another server';

-- A single failure of a webhook is no alert: two that fail now and then would tell each other of it without end.
CREATE VIEW outbox.alert_rules AS
SELECT d.code, coalesce(r.enabled, true) AS enabled, coalesce(r.after, d.after) AS after, coalesce(r.threshold, d.threshold) AS threshold,
       coalesce(r.repeat_after, '1 hour') AS repeat_after
FROM (VALUES ('dead_letters', interval '0', 1), ('topic_refusing', '10 s', NULL), ('pending_age', '1 min', NULL),
             ('worker_missing', '1 min', NULL), ('worker_unconfigured', '1 min', NULL), ('awaiting_adoption', '1 min', NULL),
             ('worker_backing_off', '1 min', NULL), ('log_not_cleaned', '1 hour', NULL), ('backlog_limit', NULL, 0.8),
             ('webhook_failing', '30 s', NULL), ('dead_records', '0', NULL), ('subscription_stopped', '0', NULL),
             ('subscription_failing', '1 min', NULL), ('ack_late', '0', NULL), ('subscription_stalled', '5 min', NULL),
             ('group_unreadable', '1 min', NULL), ('group_stalled', '5 min', NULL), ('source_away', '1 min', NULL),
             ('source_stalled', '1 min', NULL), ('capture_broken', '0', NULL), ('mirror_broken', '0', NULL),
             ('follow_stopped', '0', NULL), ('follow_failing', '1 min', NULL), ('unexplained_difference', '0', NULL),
             ('possible_secret', '0', NULL), ('original_silent', '30 min', NULL), ('failed_messages', NULL, 10000),
             ('topic_paused', '1 hour', NULL), ('inbox_unattended', '5 min', NULL), ('inbox_full', '0', NULL),
             ('rules_unsaved', '1 min', NULL), ('rules_missing', '0', NULL), ('relay_full', '0', NULL),
             ('spare_unfit', '1 min', NULL), ('standby_gone', '0', NULL), ('standby_unseen', '1 min', NULL)
     ) d (code, after, threshold)
LEFT JOIN outbox._alert_rule r ON r.code = d.code;
COMMENT ON VIEW outbox.alert_rules IS 'a row for each kind of alert';
COMMENT ON COLUMN outbox.alert_rules.code IS 'see outbox.set_alert(); NULL if the rule has no such option';
COMMENT ON COLUMN outbox.alert_rules.enabled IS 'see outbox.set_alert(); NULL if the rule has no such option';
COMMENT ON COLUMN outbox.alert_rules.after IS 'see outbox.set_alert(); NULL if the rule has no such option';
COMMENT ON COLUMN outbox.alert_rules.threshold IS 'see outbox.set_alert(); NULL if the rule has no such option';
COMMENT ON COLUMN outbox.alert_rules.repeat_after IS 'see outbox.set_alert(); NULL if the rule has no such option';

-- A time in the future was stored under a clock that was ahead, so its age is unknown. If it is further away than the
-- duration, nothing waits for it: an early alert is better than one that is hours late.
CREATE FUNCTION outbox._has_lasted(since timestamptz, duration interval) RETURNS boolean
LANGUAGE sql VOLATILE STRICT SET search_path = pg_catalog, pg_temp
AS $$ SELECT since <= moment - duration OR since > moment + duration FROM clock_timestamp() AS moment $$;
COMMENT ON FUNCTION outbox._has_lasted IS 'whether the duration has passed since a stored time, or cannot be awaited';

CREATE FUNCTION outbox._set_alert(code text, enabled boolean, after interval, threshold numeric, repeat_after interval)
RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  rule outbox.alert_rules := (SELECT r FROM outbox.alert_rules r WHERE r.code = lower($1 COLLATE "C") COLLATE "default");
  wrong text := CASE
    WHEN rule.code IS NULL THEN format('The codes are %s.', (SELECT string_agg(r.code, ', ' ORDER BY r.code COLLATE "C") FROM outbox.alert_rules r))
    WHEN after IS NOT NULL AND rule.after IS NULL THEN 'This rule has a threshold, and no "after".'
    WHEN threshold IS NOT NULL AND rule.threshold IS NULL THEN 'This rule has no threshold: "after" says how long its problem must last.'
    WHEN after NOT BETWEEN '0' AND '10 years' THEN '"after" is between 0 and 10 years.'
    WHEN repeat_after NOT BETWEEN '1 s' AND '10 years' THEN '"repeat_after" is between 1 second and 10 years.'
    WHEN rule.code = 'backlog_limit' AND threshold NOT BETWEEN 0.01 AND 1 THEN 'The threshold is a fraction of outbox.backlog_limit, from 0.01 to 1.'
    WHEN rule.code = 'failed_messages' AND threshold NOT BETWEEN 1 AND 1e9
      THEN 'The threshold is a number of parked messages and dead letters, from 1 to 1000000000.'
    WHEN rule.code = 'dead_letters' AND threshold NOT BETWEEN 1 AND 1e9 THEN 'The threshold is a number of dead letters, from 1 to 1000000000.' END;
BEGIN
  IF wrong IS NOT NULL THEN
    RAISE invalid_parameter_value USING MESSAGE = format('cannot set alert "%s"', code), DETAIL = wrong, HINT = 'See outbox.alert_rules.';
  END IF;
  INSERT INTO outbox._alert_rule AS r VALUES (rule.code, $2, $3, $4, $5) ON CONFLICT ON CONSTRAINT _alert_rule_pkey DO UPDATE
  SET enabled = coalesce($2, r.enabled), after = coalesce($3, r.after), threshold = coalesce($4, r.threshold), repeat_after = coalesce($5, r.repeat_after);
END
$$;
COMMENT ON FUNCTION outbox._set_alert IS 'checks the options of a rule, and stores those that are not NULL';

-- No call resets an alert's rule. So this one also removes a saved rule that a relay cannot use, whatever its code.
CREATE FUNCTION outbox.set_alert(code text, enabled boolean DEFAULT NULL, after interval DEFAULT NULL,
                                 threshold numeric DEFAULT NULL, repeat_after interval DEFAULT NULL) RETURNS void
LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  IF NOT outbox._reset_saved_rule('alert rule', lower(code COLLATE "C") COLLATE "default")
     OR num_nonnulls(enabled, after, threshold, repeat_after) > 0 THEN
    PERFORM outbox._set_alert(code, enabled, after, threshold, repeat_after);
  END IF;
END
$$;
COMMENT ON FUNCTION outbox.set_alert(text, boolean, interval, numeric, interval) IS 'changes a rule of outbox.alert_rules, or turns it off; NULL leaves what is set';
