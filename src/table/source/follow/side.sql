-- Gives the files of src/table/follow/ at a source what src/table/follow/extension/ gives them in the extension. They
-- run as the owner of this script, who need not have any right on a followed table.

-- ---- state

CREATE OR REPLACE VIEW outbox._follow_settings AS
SELECT verify_interval, max_bytes, is_paused FROM outbox._following;

CREATE OR REPLACE VIEW outbox._found_topic AS
SELECT topic, retention
FROM outbox._relay_schema
JOIN outbox._captured ON topic = definition ->> 'topic' COLLATE "C" AND NOT is_ended;

-- outbox.capture() forgets a backfill when the definition changes.
CREATE OR REPLACE VIEW outbox._finished_backfills AS
SELECT source::oid, (SELECT min(trigger) FROM outbox._capture_triggers WHERE source = captured.source) AS trigger
FROM outbox._captured AS captured
WHERE backfill_finished_at IS NOT NULL;

CREATE OR REPLACE VIEW outbox._backfilled_rows AS SELECT source::oid, backfill_rows AS rows FROM outbox._captured;

CREATE OR REPLACE FUNCTION outbox._forget_backfill(captured oid) RETURNS void
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp AS $$
  UPDATE outbox._own_captured
  SET backfill_rows = NULL, backfill_started_at = NULL, backfill_advanced_at = NULL, backfill_finished_at = NULL
  WHERE source = captured
$$;

CREATE OR REPLACE FUNCTION outbox._bytes(relation regclass) RETURNS bigint
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp SET lock_timeout = '10ms'
AS $$
BEGIN
  RETURN pg_total_relation_size(relation);
EXCEPTION WHEN lock_not_available THEN
  RETURN NULL;
END
$$;

-- ---- history

-- A standby has no timeline, and neither has a provider whose storage does without WAL files. A clone or pg_upgrade
-- keeps the binding (../capture/binding.sql), and begins a history of its own all the same.
CREATE OR REPLACE FUNCTION outbox._timeline() RETURNS text
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  here constant text := outbox._location();
  moved_to constant text := CASE WHEN NOT starts_with(outbox._role_id_prefix() || '/', here || '/') THEN here END;
BEGIN
  RETURN concat_ws('/', left(pg_walfile_name(pg_current_wal_lsn()), 8), moved_to);
EXCEPTION WHEN object_not_in_prerequisite_state OR feature_not_supported OR insufficient_privilege
               OR internal_error THEN
  RETURN moved_to;
END
$$;

CREATE OR REPLACE VIEW outbox._history AS
SELECT concat_ws('/', outbox._role_id_prefix(), outbox._timeline(), extract(epoch FROM went_back_at)) AS history
FROM outbox._following;

CREATE OR REPLACE VIEW outbox._local_news (followed, state) AS
SELECT schema.topic, concat(source::oid, backfill_finished_at - 'epoch', retention, hashes)
FROM outbox._captured
JOIN outbox._table_names ON oid = source
JOIN outbox._followed_schema AS schema USING (schema)
LEFT JOIN outbox._relay_schema AS known ON known.topic = definition ->> 'topic' COLLATE "C"
UNION ALL SELECT followed, xmin::text FROM outbox._sent_shape
UNION ALL SELECT followed, xmin::text FROM outbox._read_descriptions
UNION ALL SELECT NULL, history FROM outbox._history;

-- A source keeps no log of what it has sent, and is adopted when a relay adds it.
CREATE OR REPLACE FUNCTION outbox._was_never_sent(id text) RETURNS boolean LANGUAGE sql IMMUTABLE AS 'SELECT false';
CREATE OR REPLACE FUNCTION outbox._is_adopted() RETURNS boolean LANGUAGE sql IMMUTABLE AS 'SELECT true';

-- ---- roles
--
-- A role is bound by its agent (../repair/consent.sql), which a later role of the same name does not have.

CREATE OR REPLACE FUNCTION outbox._role_id(role text) RETURNS text LANGUAGE sql IMMUTABLE AS 'SELECT NULL';

CREATE OR REPLACE VIEW outbox._following_roles AS
SELECT following.topic AS followed,
       role.oid AS role_oid,
       CASE WHEN NOT has_table_privilege(role.oid, 'outbox.messages'::regclass, 'INSERT')
                 OR NOT has_function_privilege(role.oid, 'outbox._send_change'::text::regproc, 'EXECUTE')
              THEN 'is no longer a producer'
            WHEN agent.function IS NULL THEN 'has lost its function _outbox_agent. Pass follow => true again'
       END AS fault
FROM outbox._followed_schema AS following
JOIN pg_roles AS role ON role.rolname = following.role
LEFT JOIN outbox._agents AS agent
  ON (agent.schema, agent.owner) = (to_regnamespace(quote_ident(following.schema)), rolname);

-- The owner of this script calls no function of another role. So the relay calls the agent afterwards (serve.sql).
CREATE OR REPLACE FUNCTION outbox._run_as(role oid, statement text) RETURNS void
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp AS $$
  DELETE FROM outbox._order WHERE xid <> pg_current_xact_id();
  INSERT INTO outbox._order AS earlier VALUES (pg_current_xact_id(), pg_get_userbyid(role), statement)
  ON CONFLICT (xid) DO UPDATE SET statement = earlier.statement || '; ' || excluded.statement;
$$;

CREATE OR REPLACE VIEW outbox._own_order AS
SELECT statement FROM outbox._order WHERE role = current_user AND xid = pg_current_xact_id_if_assigned();

-- ---- the relay, which reads the descriptions and asks for the alerts (report.sql)

CREATE OR REPLACE FUNCTION outbox._append_description(followed text, key bytea, payload bytea, headers jsonb)
RETURNS void
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp AS $$
  INSERT INTO outbox._outgoing
  SELECT nextval('outbox._message_id'), pg_current_xact_id(), moment, outbox._new_id(moment), length(key || payload),
         true, followed, key, payload, headers
  FROM clock_timestamp() AS moment
$$;

CREATE OR REPLACE FUNCTION outbox._open_descriptions(its_topic text, of_copy boolean) RETURNS boolean
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp AS $$
BEGIN
  -- A WHERE would not do, since the planner may evaluate the immutable call first.
  IF length(its_topic) > 249 THEN
    PERFORM outbox._refuse_topic(its_topic);
  END IF;
  RETURN NOT EXISTS (SELECT FROM outbox._topic_tables WHERE topic = its_topic);
END
$$;

CREATE OR REPLACE FUNCTION outbox._close_descriptions(its_topic text) RETURNS void
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp AS $$
  DELETE FROM outbox._readings WHERE followed = its_topic;
  DELETE FROM outbox._sent_shape WHERE followed = its_topic;
  DELETE FROM outbox._origin_claim WHERE followed = its_topic;
  DELETE FROM outbox._read_descriptions WHERE followed = its_topic;
$$;

CREATE OR REPLACE FUNCTION outbox._missing_worker(of_copy boolean) RETURNS text
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
  SELECT CASE WHEN pg_is_in_recovery() THEN NULL  -- A standby does not see the relay's session.
              WHEN (SELECT relay FROM outbox.backlog) IS NULL THEN 'no relay is connected'
              WHEN NOT EXISTS (TABLE outbox._following)
                THEN 'the relay has not begun to follow; see outbox.alerts there'
              WHEN (SELECT is_paused FROM outbox._following)
                THEN 'the relay does not publish; see outbox.workers there' END
$$;

-- The relay registers the Avro schemas of these tables.
CREATE OR REPLACE VIEW outbox._tables_in_care AS
SELECT named.oid AS source
FROM outbox._followed_schema
JOIN outbox._table_names AS named USING (schema)
WHERE NOT EXISTS (SELECT FROM outbox._left_out_table WHERE relation = named.oid);
