-- Brings the tables for events from their form in 0.3 or later to that of 1.0. Those of inboxes are in inbox.sql.

-- From 0.4 on, a relay is known by a right of its own (access.sql). A role that may also call _change_rights did not get _take from
-- grant_relay(), but from a GRANT on all functions.
IF installed < '{0,4}' THEN
  DECLARE
    granted record;
  BEGIN
    FOR granted IN
      SELECT a.grantee::regrole AS role, pg_catalog.bool_or(p.proname = '_change_rights') AS has_all
      FROM pg_catalog.pg_proc p, pg_catalog.aclexplode(p.proacl) a
      WHERE p.pronamespace = 'outbox'::regnamespace AND p.proname IN ('_take', '_change_rights') AND a.grantee NOT IN (0, p.proowner)
      GROUP BY 1 HAVING pg_catalog.bool_or(p.proname = '_take')
    LOOP
      IF granted.has_all THEN
        RAISE WARNING USING
          MESSAGE = pg_catalog.format('role %s can no longer fetch messages', granted.role),
          DETAIL = 'It was granted all functions of the schema outbox, also the private ones.',
          HINT = pg_catalog.format('If a relay connects as this role: SELECT outbox.grant_relay(%L)', granted.role);
      ELSE
        EXECUTE pg_catalog.format('GRANT REFERENCES (one_row) ON outbox._relay TO %s', granted.role);
      END IF;
    END LOOP;
  END;
END IF;

IF installed < '{0,5}' THEN
  CREATE TABLE outbox._origin (one_row boolean PRIMARY KEY DEFAULT true CHECK (one_row), origin text NOT NULL);
END IF;

IF installed < '{0,7}' THEN
  CREATE TABLE outbox._binding (prefix text NOT NULL, written_by text NOT NULL);
  ALTER TABLE outbox._binding REPLICA IDENTITY FULL;
  COMMENT ON TABLE outbox._binding IS 'tells whether the stored OIDs are of this database; written_by: the row''s xmin';
END IF;

IF installed < '{0,9}' THEN
  CREATE TABLE outbox._saved_rules (
    one_row  boolean     PRIMARY KEY DEFAULT true CHECK (one_row),
    stamp    text        NOT NULL,
    saved_by text        NOT NULL,
    saved_at timestamptz NOT NULL,
    document bytea       NOT NULL
  );
  COMMENT ON TABLE outbox._saved_rules IS
    'the rules of the relays that keep them here, as JSON in UTF-8; stamp: the name of this revision';

  CREATE TABLE outbox._guarded_topic (
    topic    text   COLLATE "C" PRIMARY KEY,
    needs    text[] NOT NULL,
    noted_by text
  );
  COMMENT ON TABLE outbox._guarded_topic IS
    'the topics that relays have fetched, and the kinds of rules that they had; only noted_by may do without one';

  CREATE TABLE outbox._handover (
    one_row  boolean PRIMARY KEY DEFAULT true CHECK (one_row),
    taken_by text
  );
  COMMENT ON TABLE outbox._handover IS
    'one row if a relay has stopped sending and given up its lease; taken_by: the only relay that has come since';
END IF;

-- Only the extension reads this view.
IF installed = '{0,9}' THEN
  DROP VIEW outbox._to_fetch;
END IF;

IF installed < '{1,0}' THEN
  CREATE TABLE outbox._last_cluster (
    one_row boolean PRIMARY KEY DEFAULT true CHECK (one_row),
    cluster integer NOT NULL
  );
  COMMENT ON TABLE outbox._last_cluster IS 'a hash of the id of the Kafka cluster that has last got these messages';

  CREATE TABLE outbox._saved_alert (
    id       uuid  PRIMARY KEY,
    saved_by text  NOT NULL,
    alert    jsonb NOT NULL
  );
  COMMENT ON TABLE outbox._saved_alert IS 'the open alerts of the relays that keep their rules here';
END IF;
