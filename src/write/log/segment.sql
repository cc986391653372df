-- CACHE 1: ids are drawn in the order of the calls, so of two writers that hold one lock the later has the larger id.
CREATE SEQUENCE outbox._message_id AS bigint CACHE 1 NO CYCLE;
COMMENT ON SEQUENCE outbox._message_id IS 'ids of messages';

CREATE TABLE outbox._identity (
  generation        integer     PRIMARY KEY,
  system_identifier bigint      NOT NULL,
  database          oid         NOT NULL,
  extension         oid         NOT NULL,
  timeline          integer     NOT NULL,
  place             text        NOT NULL,
  since             timestamptz NOT NULL
);
COMMENT ON TABLE outbox._identity IS 'under which identity (cluster, database, extension, place) each generation of segments was published';

-- Which lanes the messages of a segment are spread over. A change of the number makes a new layout and a roll.
CREATE TABLE outbox._layout (
  layout integer   NOT NULL,
  server text      COLLATE "C" NOT NULL,
  lanes  integer[] NOT NULL CHECK (cardinality(lanes) > 0),
  PRIMARY KEY (layout, server)
);
COMMENT ON TABLE outbox._layout IS 'layouts: the lanes of each Kafka server; server is empty for the default one';

-- Nothing is updated here: as long as an old snapshot exists anywhere, each update would leave a row version behind.
CREATE TABLE outbox._segment (
  segment    integer     PRIMARY KEY,
  generation integer     NOT NULL,
  layout     integer     NOT NULL,
  opened_at  timestamptz NOT NULL
);
COMMENT ON TABLE outbox._segment IS 'segments of the message log; outbox._segment_event tells what became of them';

CREATE TABLE outbox._segment_event (
  segment integer     NOT NULL,
  event   text        COLLATE "C" NOT NULL
          CHECK (event IN ('rolled', 'quiet', 'drained', 'archived', 'archive_failed', 'dropped', 'detached')),
  at      timestamptz NOT NULL,
  moment  pg_snapshot,
  note    text
);
CREATE UNIQUE INDEX _segment_event_once ON outbox._segment_event (segment, event) WHERE event NOT IN ('archived', 'archive_failed');
COMMENT ON TABLE outbox._segment_event IS 'what became of segments: rolled (closed to new messages), quiet (moment: a snapshot in which all its writers had ended), drained (everything in it is published), archived, dropped or detached';

CREATE TABLE outbox._message (
  id          bigint      NOT NULL,
  xid         xid8        NOT NULL,
  enqueued_at timestamptz NOT NULL,
  message_id  uuid        NOT NULL,
  segment     integer     NOT NULL,
  lane        integer     NOT NULL,
  topic       text        COLLATE "C" NOT NULL,
  key         bytea,
  payload     bytea,
  headers     jsonb
) PARTITION BY LIST (segment);
COMMENT ON TABLE outbox._message IS 'the message log: append-only, one partition a segment, made at run time';

CREATE TABLE outbox._progress (
  segment     integer     NOT NULL,
  lane        integer     NOT NULL,
  seq         bigint      NOT NULL,
  first_id    bigint,
  last_id     bigint,
  messages    integer     NOT NULL,
  sent_id     bigint,
  appended_at timestamptz NOT NULL,
  completed   pg_snapshot NOT NULL,
  window_end  pg_snapshot,
  receipts    bytea       -- packed by us: to compress it once more costs the worker more than it saves
) PARTITION BY LIST (segment);
ALTER TABLE outbox._progress ALTER receipts SET STORAGE EXTERNAL;
COMMENT ON TABLE outbox._progress IS 'the progress log: the newest row of a lane is its cursor; each row carries receipts (Kafka partition and offset of each message)';

CREATE TABLE outbox._lane (
  lane integer PRIMARY KEY CHECK (lane >= 0)
);
COMMENT ON TABLE outbox._lane IS 'lanes; the rows are locked to claim a lane and never updated';

CREATE FUNCTION outbox._this_identity(
  OUT system_identifier bigint, OUT database oid, OUT extension oid, OUT timeline integer, OUT place text)
LANGUAGE c STABLE STRICT AS 'MODULE_PATHNAME', 'outbox_this_identity';
COMMENT ON FUNCTION outbox._this_identity() IS 'the identity under which this database would publish now';

CREATE FUNCTION outbox._announce() RETURNS trigger
LANGUAGE c AS 'MODULE_PATHNAME', 'outbox_announce';
COMMENT ON FUNCTION outbox._announce() IS 'makes sessions forget which segment is open, and wakes the worker at commit';

-- A restore fills these tables with COPY, so the announcement cannot be left to our functions.
CREATE TRIGGER announce AFTER INSERT OR UPDATE OR DELETE OR TRUNCATE ON outbox._identity
FOR EACH STATEMENT EXECUTE FUNCTION outbox._announce();
CREATE TRIGGER announce AFTER INSERT OR UPDATE OR DELETE OR TRUNCATE ON outbox._segment
FOR EACH STATEMENT EXECUTE FUNCTION outbox._announce();
-- Of the other events neither sessions nor workers need to hear.
CREATE TRIGGER announce AFTER INSERT ON outbox._segment_event
FOR EACH ROW WHEN (NEW.event IN ('rolled', 'drained', 'dropped', 'detached')) EXECUTE FUNCTION outbox._announce();
CREATE TRIGGER announce_change AFTER UPDATE OR DELETE OR TRUNCATE ON outbox._segment_event
FOR EACH STATEMENT EXECUTE FUNCTION outbox._announce();
CREATE TRIGGER announce AFTER INSERT OR UPDATE OR DELETE OR TRUNCATE ON outbox._layout
FOR EACH STATEMENT EXECUTE FUNCTION outbox._announce();
CREATE TRIGGER announce AFTER INSERT OR UPDATE OR DELETE OR TRUNCATE ON outbox._lane
FOR EACH STATEMENT EXECUTE FUNCTION outbox._announce();
ALTER TABLE outbox._identity ENABLE ALWAYS TRIGGER announce;
ALTER TABLE outbox._segment ENABLE ALWAYS TRIGGER announce;
ALTER TABLE outbox._segment_event ENABLE ALWAYS TRIGGER announce;
ALTER TABLE outbox._segment_event ENABLE ALWAYS TRIGGER announce_change;
ALTER TABLE outbox._layout ENABLE ALWAYS TRIGGER announce;
ALTER TABLE outbox._lane ENABLE ALWAYS TRIGGER announce;
COMMENT ON TRIGGER announce ON outbox._identity IS 'tells sessions and the worker about changes';
COMMENT ON TRIGGER announce ON outbox._segment IS 'tells sessions and the worker about changes';
COMMENT ON TRIGGER announce ON outbox._segment_event IS 'tells sessions and the worker about changes';
COMMENT ON TRIGGER announce_change ON outbox._segment_event IS 'tells sessions and the worker about changes';
COMMENT ON TRIGGER announce ON outbox._layout IS 'tells sessions and the worker about changes';
COMMENT ON TRIGGER announce ON outbox._lane IS 'tells sessions and the worker about changes';

CREATE FUNCTION outbox._guard_change() RETURNS trigger
LANGUAGE c AS 'MODULE_PATHNAME', 'outbox_guard_change';
COMMENT ON FUNCTION outbox._guard_change() IS 'refuses UPDATE, DELETE and TRUNCATE by others than the extension, and leaves out what a subscription brings';

DO $$
DECLARE
  guarded text;
BEGIN
  FOREACH guarded IN ARRAY ARRAY['_identity', '_layout', '_segment', '_segment_event', '_lane', '_message', '_progress'] LOOP
    EXECUTE format(
      'CREATE TRIGGER guard_change BEFORE INSERT OR UPDATE OR DELETE ON outbox.%1$s
         FOR EACH ROW EXECUTE FUNCTION outbox._guard_change();
       CREATE TRIGGER guard_truncate BEFORE TRUNCATE ON outbox.%1$s
         FOR EACH STATEMENT EXECUTE FUNCTION outbox._guard_change();
       ALTER TABLE outbox.%1$s ENABLE ALWAYS TRIGGER guard_change;
       ALTER TABLE outbox.%1$s ENABLE ALWAYS TRIGGER guard_truncate;
       COMMENT ON TRIGGER guard_change ON outbox.%1$s IS ''refuses UPDATE and DELETE, leaves out what a subscription brings'';
       COMMENT ON TRIGGER guard_truncate ON outbox.%1$s IS ''refuses TRUNCATE'';', guarded);
  END LOOP;
END
$$;
-- Its rows are deleted when a segment is gone, which a publication of all tables would refuse without this.
ALTER TABLE outbox._segment_event REPLICA IDENTITY FULL;

CREATE FUNCTION outbox._ignore_replicated() RETURNS trigger
LANGUAGE c AS 'MODULE_PATHNAME', 'outbox_ignore_replicated';
COMMENT ON FUNCTION outbox._ignore_replicated() IS 'leaves out what a subscription brings from another server: that one publishes itself';

-- An event 'archived' says with its note how: 'kept' in place (frozen, without the index of the window), or by which function. The other notes are
-- steps of the removal of payloads: 'parked saved', and 'payloads removed' with a hash of the rules or 'payloads not removed' with an error.
CREATE VIEW outbox._log AS
SELECT s.segment, s.generation, s.layout,
       CASE WHEN e.drained_at IS NOT NULL THEN 'drained' WHEN e.rolled_at IS NOT NULL THEN 'rolled' ELSE 'open' END AS state,
       s.opened_at, e.rolled_at, e.quiet_at, e.drained_at, e.kept_at, e.taken_at,
       coalesce(e.archive_failures, 0) AS archive_failures, e.archive_failed_at, e.archive_error
FROM outbox._segment s
LEFT JOIN (
  SELECT e.segment, min(e.at) FILTER (WHERE e.event = 'rolled') AS rolled_at, min(e.at) FILTER (WHERE e.event = 'quiet') AS quiet_at,
         min(e.at) FILTER (WHERE e.event = 'drained') AS drained_at,
         min(e.at) FILTER (WHERE e.event = 'archived' AND e.note = 'kept') AS kept_at,
         min(e.at) FILTER (WHERE e.event = 'archived' AND e.note !~ '^(kept$|parked |payloads )') AS taken_at,
         count(*) FILTER (WHERE e.event = 'archive_failed') AS archive_failures,
         max(e.at) FILTER (WHERE e.event = 'archive_failed') AS archive_failed_at,
         (array_agg(e.note ORDER BY e.at DESC) FILTER (WHERE e.event = 'archive_failed'))[1] AS archive_error,
         count(*) FILTER (WHERE e.event IN ('dropped', 'detached')) AS gone
  FROM outbox._segment_event e
  GROUP BY e.segment) e ON e.segment = s.segment
WHERE e.gone IS NULL OR e.gone = 0;
COMMENT ON VIEW outbox._log IS 'segments that the log still has, with what their events say';

CREATE FUNCTION outbox._revoke_all(relation regclass) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  granted record;
BEGIN
  FOR granted IN
    SELECT DISTINCT a.grantee FROM pg_class c, aclexplode(c.relacl) a WHERE c.oid = $1 AND a.grantee <> c.relowner
  LOOP
    EXECUTE format('REVOKE ALL ON %s FROM %s', $1,
                   CASE granted.grantee WHEN 0 THEN 'PUBLIC' ELSE granted.grantee::regrole::text END);
  END LOOP;
END
$$;
COMMENT ON FUNCTION outbox._revoke_all(regclass) IS 'leaves a new relation to its owner alone, whatever the owner''s default privileges are';
