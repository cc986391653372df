-- What has changed since 0.5, other than functions and views.

CREATE UNLOGGED TABLE outbox._crash_sentinel (one_row boolean PRIMARY KEY DEFAULT true CHECK (one_row));
COMMENT ON TABLE outbox._crash_sentinel IS 'has a row until PostgreSQL empties the unlogged tables';
INSERT INTO outbox._crash_sentinel DEFAULT VALUES;

ALTER TABLE outbox._followed_table ADD belongs_to_user boolean NOT NULL DEFAULT false, ADD extra_rows bigint,
  ADD extra_digest bigint;
ALTER TABLE outbox._description ADD excluded jsonb;
DROP FUNCTION IF EXISTS
  outbox._remember_mirror_acceptance(oid, text),
  outbox._fit_table(regclass, jsonb, jsonb);

DROP FUNCTION IF EXISTS outbox._possible_secret, outbox._new_tables;
ALTER TABLE outbox._captured_schema ADD unapplied jsonb NOT NULL DEFAULT '{}', ADD suspects jsonb;
ALTER TABLE outbox._captured_schema ADD rewrite_topics boolean NOT NULL DEFAULT true;
ALTER TABLE outbox._captured_schema ADD include text[] NOT NULL DEFAULT '{*}';
COMMENT ON TABLE outbox._captured_schema IS 'the arguments of the last outbox.capture_schema() for each schema';

CREATE TABLE outbox._withheld_table (
  schema      name    NOT NULL,
  name        name    NOT NULL,
  relation    oid     NOT NULL,
  bound_in    text    NOT NULL,
  cause       text    NOT NULL,
  subjects    text[]  NOT NULL,
  is_captured boolean NOT NULL
);
ALTER TABLE outbox._withheld_table REPLICA IDENTITY FULL;
COMMENT ON TABLE outbox._withheld_table IS
  'the causes for which tables were withheld when they were last judged; is_captured: only a part of the table is';

-- pg_monitor gets these rights after the script (outbox._grant_new_rights()). A GRANT here would make the rights of all
-- other roles initial ones, too, which a dump leaves out. So only those of pg_monitor are recorded as initial.
DO $$
DECLARE
  opened record;
BEGIN
  FOR opened IN
    SELECT oid, tableoid AS catalog, relowner AS owner, 'r'::"char" AS kind, 'SELECT' AS privilege FROM pg_class
    WHERE oid IN (to_regclass('outbox.followed_schemas'), to_regclass('outbox.left_out_tables'))
    UNION ALL
    SELECT oid, tableoid, proowner, 'f', 'EXECUTE' FROM pg_proc WHERE oid = to_regproc('outbox._problem_of_followed')
  LOOP
    DELETE FROM pg_init_privs WHERE (objoid, classoid, objsubid) = (opened.oid, opened.catalog, 0);
    INSERT INTO pg_init_privs
    VALUES (opened.oid, opened.catalog, 0, 'e',
            array_remove(acldefault(opened.kind, opened.owner), makeaclitem(0, opened.owner, 'EXECUTE', false))
            || makeaclitem('pg_monitor'::regrole, opened.owner, opened.privilege, false));
  END LOOP;
END
$$;

ALTER TABLE outbox._dead_record
  ALTER key SET STATISTICS 0, ALTER payload SET STATISTICS 0, ALTER headers SET STATISTICS 0,
  ALTER reason SET STATISTICS 0;
DELETE FROM pg_catalog.pg_statistic WHERE starelid = 'outbox._dead_record'::regclass;
-- Where a role is called outbox, a person may have settled the record.
UPDATE outbox._dead_record
SET key = NULL, payload = NULL, headers = '{}', reason = 'SQLSTATE ' || error_code
WHERE settled_by = 'outbox' AND pg_catalog.to_regrole('outbox') IS NULL;

-- Public views depend on the first two, which therefore go only when the new ones have taken their place.
ALTER VIEW IF EXISTS outbox._originals RENAME TO _originals_of_0_5;
ALTER VIEW IF EXISTS outbox._copies RENAME TO _copies_of_0_5;
DROP FUNCTION IF EXISTS
  outbox._plan_followed, outbox._identify_columns, outbox._outdates_records, outbox._begin_records_anew,
  outbox._end_doubt, outbox._remedy_for, outbox._state_to_publish, outbox._work_for_original,
  outbox._describe_original, outbox._state_of_original, outbox._table_for, outbox._set_described_mirror,
  outbox._end_copy, outbox._work_for_copy, outbox._require_caught_up, outbox._take_mirrors;
DROP VIEW IF EXISTS outbox._original_states, outbox._summed_findings, outbox._copy_states;

ALTER TABLE outbox._follow_task ADD is_urgent boolean NOT NULL DEFAULT false;
ALTER TABLE outbox._mirror ADD awaits_since timestamptz, ADD refilled_from bigint;
CREATE UNLOGGED TABLE outbox._written_key (relation oid, key_hash bytea, PRIMARY KEY (relation, key_hash));
COMMENT ON TABLE outbox._written_key IS 'the keys that a mirror has written since its repair began';
DROP FUNCTION IF EXISTS
  outbox._next_task, outbox._open_mirror, outbox._described_limits, outbox._columns_in, outbox._changes,
  outbox._change_of_rows, outbox._is_filled;

CREATE INDEX _subscription_version ON outbox._subscription (version);
DROP FUNCTION IF EXISTS outbox._plan_tasks, outbox._catalog_signature, outbox._news_signature, outbox._local_news;
CREATE INDEX _follow_task_order ON outbox._follow_task (
  is_urgent DESC, array_position('{recapture, register, accept, end, describe, alter, seek, capture, complete}', work),
  (work = 'compare'), (relation = 0), not_before, name) WHERE NOT is_done;

ALTER TABLE outbox._followed_schema ADD include text[] NOT NULL DEFAULT '{*}', ADD from_schema name;
ALTER TABLE outbox._mirror_difference ADD column_number smallint;
ALTER TABLE outbox._mirror ADD include text[], ADD from_schema name;
DROP FUNCTION IF EXISTS outbox._mirror_schema, outbox._mirror_or_follow, outbox._change_copy, outbox._begin_following;

CREATE SEQUENCE outbox._mark_request AS bigint;
COMMENT ON SEQUENCE outbox._mark_request IS 'counts the calls of outbox.mark(), which thus need no commit';

CREATE UNLOGGED TABLE outbox._last_plan (
  followed    text        COLLATE "C" PRIMARY KEY,
  request     bigint      NOT NULL,
  planned_at  timestamptz NOT NULL,
  history     text        NOT NULL,
  signature   text        NOT NULL,
  differences text[]      NOT NULL,
  members     oid[]       NOT NULL,
  behind      jsonb       NOT NULL
);
COMMENT ON TABLE outbox._last_plan IS 'which tables of a schema the follower has found behind, and in which state';

CREATE UNLOGGED TABLE outbox._last_mark (
  followed      text        COLLATE "C" PRIMARY KEY,
  mark          jsonb       NOT NULL,
  begun_at      timestamptz NOT NULL,
  barrier       bigint,
  plan_digest   text        NOT NULL,
  writes        numeric,
  outdated_plan timestamptz
);
COMMENT ON TABLE outbox._last_mark IS 'the newest mark that an original has begun for each schema';

CREATE TABLE outbox._read_mark (
  followed     text        COLLATE "C" NOT NULL,
  origin       text        NOT NULL,
  mark         jsonb       NOT NULL,
  read_at      timestamptz NOT NULL,
  is_reached   boolean     NOT NULL DEFAULT false,
  reached      jsonb       NOT NULL DEFAULT '{}',
  copied_until timestamptz,
  PRIMARY KEY (followed, origin)
);
COMMENT ON TABLE outbox._read_mark IS 'the newest mark that a copy has read of each origin';

CREATE UNLOGGED TABLE outbox._awaited_mark (
  followed text        COLLATE "C" PRIMARY KEY,
  mark     jsonb       NOT NULL,
  since    timestamptz NOT NULL,
  request  xid8        NOT NULL
);
COMMENT ON TABLE outbox._awaited_mark IS 'the mark that a copy is to reach next';
SELECT pg_catalog.pg_extension_config_dump('outbox._mark_request', '');

-- ==== after functions and views

SELECT pg_catalog.pg_extension_config_dump('outbox._read_mark', '');
CREATE TRIGGER ignore_replicated BEFORE INSERT OR UPDATE OR DELETE ON outbox._read_mark
FOR EACH ROW EXECUTE FUNCTION outbox._ignore_replicated();
ALTER TABLE outbox._read_mark ENABLE ALWAYS TRIGGER ignore_replicated;
COMMENT ON TRIGGER ignore_replicated ON outbox._read_mark IS
  'leaves out what logical replication brings from another server';

SELECT pg_catalog.pg_extension_config_dump('outbox._withheld_table', '');
CREATE TRIGGER ignore_replicated BEFORE INSERT OR UPDATE OR DELETE ON outbox._withheld_table
FOR EACH ROW EXECUTE FUNCTION outbox._ignore_replicated();
ALTER TABLE outbox._withheld_table ENABLE ALWAYS TRIGGER ignore_replicated;
COMMENT ON TRIGGER ignore_replicated ON outbox._withheld_table IS
  'leaves out what a subscription brings from another server';

CREATE TRIGGER new_lists BEFORE UPDATE OF exclude, exclude_future ON outbox._captured_schema
FOR EACH ROW EXECUTE FUNCTION outbox._before_new_lists();
CREATE TRIGGER schema_call AFTER UPDATE OF unapplied ON outbox._captured_schema
FOR EACH ROW EXECUTE FUNCTION outbox._after_schema_call();
ALTER TABLE outbox._captured_schema ENABLE ALWAYS TRIGGER new_lists, ENABLE ALWAYS TRIGGER schema_call;
COMMENT ON TRIGGER new_lists ON outbox._captured_schema IS 'keeps withheld what the old lists have withheld';
COMMENT ON TRIGGER schema_call ON outbox._captured_schema IS 'is the last step of outbox.capture_schema()';

SELECT outbox._convert_kept_keys();
DROP VIEW IF EXISTS outbox._tended_mirror_cause_list, outbox._originals_of_0_5, outbox._copies_of_0_5;

UPDATE outbox._dead_letter
SET key = NULL, payload = '', headers = headers || '{"outbox-omitted": "payload"}'
WHERE discard_reason = outbox._replaced_reason();

INSERT INTO outbox._withheld_table
SELECT schema, relname, relation, outbox._role_id_prefix(), cause, subjects, true
FROM outbox._partial_captures
JOIN outbox._table_names ON oid = relation;

DROP EVENT TRIGGER outbox_forget_dropped_targets;
CREATE EVENT TRIGGER outbox_forget_dropped_targets ON sql_drop
WHEN TAG IN ('DROP TABLE', 'DROP SCHEMA', 'DROP OWNED', 'DROP EXTENSION', 'DROP ACCESS METHOD',
             'DROP FOREIGN TABLE', 'DROP SERVER', 'DROP FOREIGN DATA WRAPPER',
             'DROP TYPE', 'DROP DOMAIN', 'DROP COLLATION', 'DROP FUNCTION', 'DROP ROUTINE', 'DROP LANGUAGE',
             'DROP OPERATOR', 'DROP OPERATOR CLASS', 'DROP OPERATOR FAMILY', 'DROP VIEW', 'DROP MATERIALIZED VIEW')
EXECUTE FUNCTION outbox._forget_dropped_targets();
ALTER EVENT TRIGGER outbox_forget_dropped_targets ENABLE ALWAYS;
COMMENT ON EVENT TRIGGER outbox_forget_dropped_targets IS 'notes that the table of a mirror was dropped';

-- Version 0.5 has ignored what an original of 0.6 says of older records, and their rewrite may never come.
SELECT outbox._note_unfilled(relation, name)
FROM outbox._copies, outbox._columns_in(description)
WHERE is_created AND description @> '{"complete": false}' AND description -> 'key' <> '[]'
  AND num_nonnulls(former, absent) > 0;

-- It has refused the descriptions without which older records cannot be read.
WITH refused AS (
  DELETE FROM outbox._dead_record
  WHERE subscription IN (SELECT followed FROM outbox._readings) AND settled_at IS NULL
    AND CASE WHEN reason LIKE '%it has a version that this outbox does not know%'
             THEN convert_from(payload, 'UTF8')::jsonb -> 'version' = '2' END
  RETURNING *)
SELECT outbox._read_description(topic, partition, "offset", key, payload, headers, "timestamp") FROM refused;

CREATE INDEX _captured_topic ON outbox._captured (((outbox._trigger_arguments(arguments))[1]) COLLATE "C");

CREATE INDEX _dead_letter_settled ON outbox._dead_letter (greatest(resent_at, discarded_at))
WHERE greatest(resent_at, discarded_at) IS NOT NULL;
