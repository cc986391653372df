-- What producers, subscribers, monitors and operators may use, and the functions that grant it.
--
-- Functions are listed by name, so that one can get a further argument. The other entries are compared as text by an
-- update, which grants those that its version did not have.

CREATE FUNCTION outbox._execute_on(functions name[]) RETURNS text[]
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp SET quote_all_identifiers = off AS $$
  SELECT ARRAY(SELECT 'EXECUTE ON ROUTINE ' || oid::regprocedure FROM pg_proc
               WHERE pronamespace = 'outbox'::regnamespace AND proname = ANY (functions)
               ORDER BY proname, proargtypes)
$$;
COMMENT ON FUNCTION outbox._execute_on IS 'the right on each function or procedure that has one of these names';

CREATE FUNCTION outbox._view_rights() RETURNS text[]
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
  SELECT outbox._execute_on('{_text, _message_state, _kafka_partition, _kafka_offset}')
$$;
COMMENT ON FUNCTION outbox._view_rights() IS 'the functions that outbox.messages calls';

-- Rights on the columns of outbox.messages are enough for INSERT ... RETURNING, and show no row.
CREATE FUNCTION outbox._producer_rights() RETURNS text[]
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
  SELECT outbox._view_rights() || outbox._rights_for_tables('producer') || outbox._execute_on(
    '{enqueue, reset_for_tests, cancel, reschedule, consume_once, nack, ack, decode, schema_name,
      _topic_name_in, _headers_in, _refuse_as_replica}') || ARRAY[
    'USAGE ON SCHEMA outbox', 'INSERT ON TABLE outbox.messages', 'SELECT (message_id) ON TABLE outbox.messages',
    'SELECT (topic, key, payload, key_bytes, payload_bytes, headers, enqueued_at, lane, state, kafka_partition, '
    'kafka_offset) ON TABLE outbox.messages', 'SELECT (payload_removed) ON TABLE outbox.messages']
$$;
COMMENT ON FUNCTION outbox._producer_rights() IS 'what outbox.grant_producer() grants';

-- The functions and views keep a subscriber to its own subscriptions (subscription.sql).
CREATE FUNCTION outbox._subscriber_rights() RETURNS text[]
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
  SELECT outbox._rights_for_tables('subscriber') || outbox._execute_on(
    '{subscribe, unsubscribe, pause_subscription, resume_subscription, seek, subscribe_inbox, set_subscription,
      receive, complete, fail, snooze, reject, resend_records, discard_records, recover_subscription, retry_record,
      subscribe_outcomes, resend_answers, set_consumer, extend_lease, add_record_for_tests, wait_consumed,
      resend_record, discard_record, decode, schema_name, receive_batch, complete_batch, fail_batch,
      _subscriber, _text, _workers}') || ARRAY[
    'USAGE ON SCHEMA outbox', 'SELECT ON TABLE outbox.subscriptions, outbox.dead_records',
    'SELECT, DELETE ON TABLE outbox.settled_dead_records', 'SELECT ON TABLE outbox.inbox']
$$;
COMMENT ON FUNCTION outbox._subscriber_rights() IS 'what outbox.grant_subscriber() grants';

CREATE FUNCTION outbox._monitor_rights() RETURNS text[]
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
  SELECT outbox._rights_for_tables('monitor') || outbox._execute_on(
    '{version,
      _counter_metrics, _state_metrics, _open_alerts, _consumer_metrics, _default_server, _lane_counters,
      _topic_backlog, _state_metric, _consumer_metric, _nodes, _source_states, _source_metrics, _workers,
      _segment_waits, _bytes, _this_database}') || ARRAY[
    'USAGE ON SCHEMA outbox', 'SELECT ON TABLE outbox.lanes', 'SELECT ON TABLE outbox.workers',
    'SELECT ON TABLE outbox.segments', 'SELECT ON TABLE outbox.failures', 'SELECT ON TABLE outbox.metrics',
    'SELECT ON TABLE outbox.alerts', 'SELECT ON TABLE outbox.alert_rules', 'SELECT ON TABLE outbox.webhooks',
    'SELECT ON TABLE outbox.disk_usage', 'SELECT ON TABLE outbox.nodes', 'SELECT ON TABLE outbox.sources']
$$;
COMMENT ON FUNCTION outbox._monitor_rights() IS 'what pg_monitor may read';

CREATE FUNCTION outbox._operator_rights() RETURNS text[]
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
  SELECT outbox._monitor_rights() || outbox._view_rights() || outbox._rights_for_tables('operator')
    || outbox._execute_on(
    '{cancel, reschedule, get_message, latest_messages, explain, wait_published, drain, pause, resume, pause_topic,
      resume_topic, withdraw, withdraw_messages, resend_failed, withdraw_all, discard_all, resend_all, replay, roll,
      set_lanes, set_own_lane, set_topic, reset_topic, set_record_format, reset_record_format, set_archive_function,
      adopt, set_alert, test_webhook, resend, discard, reset_counters, verify, read_topic, get_payload, check_kafka,
      set_schema, reset_schema, decode, schema_name, subscribe, unsubscribe, pause_subscription, resume_subscription,
      seek, subscribe_inbox, set_subscription, receive, complete, fail, snooze, reject, resend_records,
      discard_records, recover_subscription, retry_record, subscribe_outcomes, resend_answers, set_consumer,
      extend_lease, add_record_for_tests, wait_consumed, resend_record, discard_record, watch_group, unwatch_group,
      deliveries, nack, on_missing_ack, waive_ack, waive_acks, ack, on_ack, expect_ack, unexpect_ack, set_ack_topic,
      receive_batch, complete_batch, fail_batch,
      _find_id, _logged_topics, _newest_held_pause, _rule, _read_topic, _try_decode, _latest_messages,
      _belated_acks, _resend_listed, _discard_listed, _rest_at_sources, _published_at, _ack_record,
      _redirect_listed, _format_of, _require_read_answers}') || ARRAY[
    'SELECT ON TABLE outbox.messages', 'SELECT ON TABLE outbox.dead_letters', 'SELECT ON TABLE outbox.topics',
    'SELECT ON TABLE outbox.settled_dead_letters', 'DELETE ON TABLE outbox.settled_dead_letters',
    'SELECT ON TABLE outbox.parked_messages', 'UPDATE (next_attempt_at) ON TABLE outbox.parked_messages',
    'SELECT ON TABLE outbox._located_message', 'SELECT ON TABLE outbox.scheduled_messages',
    'SELECT ON TABLE outbox.schemas',
    'SELECT ON TABLE outbox.subscriptions, outbox.dead_records, outbox.consumer_groups, outbox.expected_acks',
    'SELECT, DELETE ON TABLE outbox.settled_dead_records', 'SELECT ON TABLE outbox.inbox',
    'SELECT ON TABLE outbox.missing_acks', 'SELECT, DELETE ON TABLE outbox.waived_acks']
$$;
COMMENT ON FUNCTION outbox._operator_rights() IS 'what outbox.grant_operator() grants';

CREATE FUNCTION outbox._change_rights(rights text[], role regrole, give boolean) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  on_function constant text := 'EXECUTE ON ROUTINE ';
  what text;
BEGIN
  -- Each GRANT on a function runs outbox._guard_grant(), so the functions share one statement.
  FOR what IN
    SELECT r FROM unnest(rights) r WHERE NOT starts_with(r, on_function)
    UNION ALL
    SELECT on_function || string_agg(substr(r, length(on_function) + 1), ', ') FROM unnest(rights) r WHERE starts_with(r, on_function) HAVING count(*) > 0
  LOOP
    EXECUTE format(CASE WHEN give THEN 'GRANT %s TO %s' ELSE 'REVOKE %s FROM %s' END, what, role);
  END LOOP;
END
$$;
COMMENT ON FUNCTION outbox._change_rights(text[], regrole, boolean) IS 'grants or revokes a list of rights';

CREATE FUNCTION outbox._has_direct_grant(function regprocedure, role regrole) RETURNS boolean
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
  SELECT EXISTS (SELECT FROM pg_proc p, aclexplode(p.proacl) a
                 WHERE p.oid = $1 AND a.grantee = $2 AND a.privilege_type = 'EXECUTE')
$$;
COMMENT ON FUNCTION outbox._has_direct_grant(regprocedure, regrole) IS 'whether a right was granted to the role itself';

-- A role can be of several kinds at once, and a REVOKE on a table takes the rights on its columns along. So what the
-- other grants need is granted again.
CREATE FUNCTION outbox._revoke(rights text[], role regrole) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  producer boolean := $1 <> outbox._producer_rights()
    AND outbox._has_direct_grant('outbox.enqueue(text, text, text, jsonb, timestamptz, text)', $2);
  subscriber boolean := $1 <> outbox._subscriber_rights() AND outbox._has_direct_grant('outbox._subscriber()', $2);
  operator boolean := $1 <> outbox._operator_rights() AND outbox._has_direct_grant('outbox.pause()', $2);
BEGIN
  PERFORM outbox._change_rights($1, $2, false);
  IF producer THEN
    PERFORM outbox._change_rights(outbox._producer_rights(), $2, true);
  END IF;
  IF subscriber THEN
    PERFORM outbox._change_rights(outbox._subscriber_rights(), $2, true);
  END IF;
  IF operator THEN
    PERFORM outbox._change_rights(outbox._operator_rights(), $2, true);
  END IF;
  IF $2 = 'pg_monitor'::regrole THEN
    PERFORM outbox._change_rights(outbox._monitor_rights(), $2, true);
  END IF;
END
$$;
COMMENT ON FUNCTION outbox._revoke(text[], regrole) IS 'revokes rights, except those that the role has through another grant';

CREATE FUNCTION outbox.grant_producer(role regrole) RETURNS void
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp AS 'SELECT outbox._change_rights(outbox._producer_rights(), $1, true)';
COMMENT ON FUNCTION outbox.grant_producer(regrole) IS 'lets the role of an application enqueue, cancel, reschedule and consume messages, and capture its tables; of outbox.messages it sees only what its INSERT ... RETURNING returns';
CREATE FUNCTION outbox.revoke_producer(role regrole) RETURNS void
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp AS 'SELECT outbox._revoke(outbox._producer_rights(), $1)';
COMMENT ON FUNCTION outbox.revoke_producer(regrole) IS 'takes back what outbox.grant_producer() granted';
CREATE FUNCTION outbox.grant_subscriber(role regrole) RETURNS void
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp AS 'SELECT outbox._change_rights(outbox._subscriber_rights(), $1, true)';
COMMENT ON FUNCTION outbox.grant_subscriber(regrole) IS 'lets a role subscribe to any topic, and see and manage its own subscriptions and their dead records';
CREATE FUNCTION outbox.revoke_subscriber(role regrole) RETURNS void
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp AS 'SELECT outbox._revoke(outbox._subscriber_rights(), $1)';
COMMENT ON FUNCTION outbox.revoke_subscriber(regrole) IS 'takes back what outbox.grant_subscriber() granted';
CREATE FUNCTION outbox.grant_operator(role regrole) RETURNS void
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp AS 'SELECT outbox._change_rights(outbox._operator_rights(), $1, true)';
COMMENT ON FUNCTION outbox.grant_operator(regrole) IS
  'lets a role read messages, errors and dead letters, and pause, resume, roll, set lanes and topics, drain, adopt, '
  'withdraw, resend, discard and replay';
CREATE FUNCTION outbox.revoke_operator(role regrole) RETURNS void
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp AS 'SELECT outbox._revoke(outbox._operator_rights(), $1)';
COMMENT ON FUNCTION outbox.revoke_operator(regrole) IS 'takes back what outbox.grant_operator() granted';

-- Each kind of role is known by a private function that only it gets.
CREATE FUNCTION outbox._granted_roles() RETURNS TABLE (kind text, role regrole)
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
  SELECT marks.kind, granted.grantee::regrole
  FROM (VALUES ('producer', '_refuse_as_replica'), ('subscriber', '_subscriber'), ('operator', '_rule'))
    AS marks (kind, function)
  JOIN pg_proc ON pronamespace = 'outbox'::regnamespace AND proname = marks.function::name
  CROSS JOIN aclexplode(proacl) AS granted
  WHERE granted.grantee NOT IN (0, proowner)
$$;
COMMENT ON FUNCTION outbox._granted_roles IS 'the producers, subscribers and operators';

CREATE FUNCTION outbox._revoke_function(function regprocedure) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  granted record;
BEGIN
  FOR granted IN
    SELECT DISTINCT a.grantee FROM pg_proc p, aclexplode(coalesce(p.proacl, acldefault('f', p.proowner))) a
    WHERE p.oid = $1 AND a.grantee <> p.proowner
  LOOP
    EXECUTE format('REVOKE ALL ON ROUTINE %s FROM %s', $1,
                   CASE granted.grantee WHEN 0 THEN 'PUBLIC' ELSE granted.grantee::regrole::text END);
  END LOOP;
END
$$;
COMMENT ON FUNCTION outbox._revoke_function(regprocedure) IS 'leaves a new function to its owner alone, whatever the owner''s default privileges are';

-- The last step of the extension's script and of each update. Not only PUBLIC loses its rights: default privileges of the owner may have
-- given some to anybody. An older object is left alone, because a GRANT in a script makes all that the object has by then its initial
-- rights, which a dump leaves out.
CREATE FUNCTION outbox._set_first_rights(older_relations regclass[], older_functions regprocedure[]) RETURNS void
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp AS $$
  SELECT outbox._revoke_all(c.oid) FROM pg_class c
  WHERE c.relnamespace = 'outbox'::regnamespace AND c.relkind IN ('r', 'p', 'v', 'S') AND c.oid <> ALL ($1);
  SELECT outbox._revoke_function(p.oid) FROM pg_proc p WHERE p.pronamespace = 'outbox'::regnamespace AND p.oid <> ALL ($2);
  SELECT outbox._change_rights(ARRAY(
    SELECT r FROM unnest(outbox._monitor_rights()) r
    WHERE substring(r FROM ' ON TABLE (.*)')::regclass <> ALL ($1)
       OR substring(r FROM ' ON ROUTINE (.*)')::regprocedure <> ALL ($2)),
    'pg_monitor', true);
$$;
COMMENT ON FUNCTION outbox._set_first_rights(regclass[], regprocedure[]) IS 'leaves all relations and functions but the older ones to their owner and pg_monitor';

DO $$
DECLARE
  granted record;
BEGIN
  FOR granted IN
    SELECT DISTINCT a.grantee::regrole AS role FROM pg_catalog.pg_namespace n, pg_catalog.aclexplode(n.nspacl) a
    WHERE n.oid = 'outbox'::regnamespace AND a.grantee <> n.nspowner
  LOOP
    EXECUTE format('REVOKE ALL ON SCHEMA outbox FROM %s', CASE granted.role WHEN 0::regrole THEN 'PUBLIC' ELSE granted.role::text END);
  END LOOP;
END
$$;
GRANT USAGE ON SCHEMA outbox TO pg_monitor;
SELECT outbox._set_first_rights('{}', '{}');

-- What a dump must carry. The segments themselves are ordinary tables, not members of the extension.
SELECT pg_catalog.pg_extension_config_dump('outbox._identity', '');
SELECT pg_catalog.pg_extension_config_dump('outbox._layout', '');
SELECT pg_catalog.pg_extension_config_dump('outbox._own_lane', '');
SELECT pg_catalog.pg_extension_config_dump('outbox._segment', '');
SELECT pg_catalog.pg_extension_config_dump('outbox._segment_event', '');
SELECT pg_catalog.pg_extension_config_dump('outbox._archive_function', '');
SELECT pg_catalog.pg_extension_config_dump('outbox._lane', '');
SELECT pg_catalog.pg_extension_config_dump('outbox._dead_letter', '');
SELECT pg_catalog.pg_extension_config_dump('outbox._held_topic', '');
SELECT pg_catalog.pg_extension_config_dump('outbox._parked', '');
SELECT pg_catalog.pg_extension_config_dump('outbox._parked_message', '');
SELECT pg_catalog.pg_extension_config_dump('outbox._parked_place', '');
SELECT pg_catalog.pg_extension_config_dump('outbox._overtaken', '');
SELECT pg_catalog.pg_extension_config_dump('outbox._pause', '');
SELECT pg_catalog.pg_extension_config_dump('outbox._paused_topic', '');
SELECT pg_catalog.pg_extension_config_dump('outbox._withdrawn', '');
SELECT pg_catalog.pg_extension_config_dump('outbox._topic', '');
SELECT pg_catalog.pg_extension_config_dump('outbox._record_format', '');
SELECT pg_catalog.pg_extension_config_dump('outbox._found_topic', '');
SELECT pg_catalog.pg_extension_config_dump('outbox._message_id', '');
SELECT pg_catalog.pg_extension_config_dump('outbox._seen', '');
SELECT pg_catalog.pg_extension_config_dump('outbox._scheduled', '');
SELECT pg_catalog.pg_extension_config_dump('outbox._released', '');
SELECT pg_catalog.pg_extension_config_dump('outbox._source', '');
SELECT pg_catalog.pg_extension_config_dump('outbox._schema', '');
SELECT pg_catalog.pg_extension_config_dump('outbox._topic_schema', '');
SELECT pg_catalog.pg_extension_config_dump('outbox._alert_rule', '');
SELECT pg_catalog.pg_extension_config_dump('outbox._alert', '');
SELECT pg_catalog.pg_extension_config_dump('outbox._webhook_event', '');
