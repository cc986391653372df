-- The stored state of followed schemas. README.md has the model. In this folder a column `followed` is the topic of a
-- schema's descriptions, which identifies the schema on both sides.

CREATE TABLE outbox._followed_schema (
  topic           text        COLLATE "C" PRIMARY KEY,
  schema          name        NOT NULL,
  is_copy         boolean     NOT NULL,
  topic_prefix    text        NOT NULL,
  role            text        NOT NULL,
  role_id         text,                               -- see operate/registration.sql
  since           timestamptz NOT NULL DEFAULT now(),
  holder          text,                               -- the origin whose claim was the best when one was last read
  holder_epoch    integer,
  -- Only an original has these.
  held_epoch      integer,                            -- of its own claim, when it has last held the schema
  claimed_at      timestamptz,                        -- when it has sent a claim that it has not read yet
  take_over       text,                               -- kept only until the claims have been read
  older_topics    text[]      NOT NULL DEFAULT '{}',  -- of the captures that were publishing before
  owners          text[]      NOT NULL DEFAULT '{}',  -- the roles that have had a captured table
  -- Only a copy has these.
  origin          text,                               -- whose descriptions it follows
  accepted_origin text,                               -- the last one that a person has accepted
  origins         text[]      NOT NULL DEFAULT '{}',  -- whose records it applies
  exclude         text[]      NOT NULL DEFAULT '{}',
  offered_tables  text[]      NOT NULL DEFAULT '{}',  -- those that it had at the last outbox.mirror_schema()
  UNIQUE (schema, is_copy)
);
COMMENT ON TABLE outbox._followed_schema IS 'the schemas that are captured or mirrored with follow => true';

-- A row outlasts its table, since a later table on the same topic meets the old records.
CREATE TABLE outbox._followed_table (
  followed           text        COLLATE "C" NOT NULL,
  topic              text        COLLATE "C" NOT NULL,
  is_copy            boolean     NOT NULL,
  relation           oid,                                 -- see outbox._rebind_followed_tables()
  description        jsonb,                               -- as it was last published or applied
  version            text,                                -- of the table at that time
  is_ended           boolean     NOT NULL DEFAULT false,
  is_large           boolean     NOT NULL DEFAULT false,
  keeps_rows         boolean     NOT NULL DEFAULT false,  -- a person has accepted missing or stale rows
  keeps_keys         boolean     NOT NULL DEFAULT false,  -- a person has accepted extra ones
  since              timestamptz NOT NULL DEFAULT now(),
  verified_at        timestamptz,
  unexplained_rows   bigint,                              -- that a comparison has found without a cause
  unexplained_at     timestamptz,
  -- Only an original has these.
  revision           bigint      NOT NULL DEFAULT 0,
  columns            jsonb       NOT NULL DEFAULT '[]',   -- rows of outbox._described_columns
  numbered_in        text,                                -- the database in which they had their numbers
  names              text[]      NOT NULL DEFAULT '{}',   -- that published columns have ever had
  history            text,                                -- see outbox._history
  is_filled          boolean     NOT NULL DEFAULT false,  -- by a backfill after rows_since
  was_filled         boolean     NOT NULL DEFAULT false,  -- by any backfill
  writers            text[]      NOT NULL DEFAULT '{}',   -- the transactions that were writing at rows_since
  deletes_partitions boolean,                             -- a person's answer for a dropped partition
  -- Only a copy has these.
  local_name         text,                                -- with its schema
  is_created         boolean     NOT NULL DEFAULT false,  -- by the follower
  troubled_since     timestamptz,
  repaired_at        timestamptz,
  resumes_at         timestamptz,                         -- where an ended mirror that appends rows has stopped
  PRIMARY KEY (followed, topic, is_copy)
);
CREATE INDEX _followed_table_relation ON outbox._followed_table (relation);
COMMENT ON TABLE outbox._followed_table IS 'what the follower remembers of each table, by the topic of its rows';

CREATE TABLE outbox._left_out_table (
  followed   text     COLLATE "C" NOT NULL,
  name       text     COLLATE "C" NOT NULL,
  relation   oid,
  reason     text     NOT NULL,
  is_lasting boolean  NOT NULL
);
CREATE INDEX _left_out_table_relation ON outbox._left_out_table (relation);
COMMENT ON TABLE outbox._left_out_table IS
  'the tables that the follower does not capture or mirror; is_lasting: until a person captures the table';

CREATE TABLE outbox._origin_claim (
  followed text    COLLATE "C" NOT NULL,
  origin   text    NOT NULL,
  epoch    integer NOT NULL,
  "offset" bigint  NOT NULL,
  PRIMARY KEY (followed, origin)
);
COMMENT ON TABLE outbox._origin_claim IS 'the newest claim that was read of each origin';

CREATE TABLE outbox._description (
  followed    text        COLLATE "C" NOT NULL,
  origin      text        NOT NULL,
  topic       text        COLLATE "C" NOT NULL,
  revision    bigint      NOT NULL,
  description jsonb       NOT NULL,
  written_at  timestamptz,
  read_at     timestamptz NOT NULL DEFAULT clock_timestamp(),
  PRIMARY KEY (followed, origin, topic)
);
COMMENT ON TABLE outbox._description IS 'the newest description that was read of each table';

CREATE TABLE outbox._withheld_topic (
  topic    text COLLATE "C" NOT NULL,
  reason   text NOT NULL,
  followed text COLLATE "C" NOT NULL
);
COMMENT ON TABLE outbox._withheld_topic IS 'the topics whose messages the worker parks without asking Kafka';

CREATE TABLE outbox._follow_task (
  id            uuid        PRIMARY KEY DEFAULT gen_random_uuid(),
  followed      text        COLLATE "C" NOT NULL,
  topic         text        COLLATE "C" NOT NULL,
  relation      oid         NOT NULL,  -- 0 if there is none
  name          text        COLLATE "C" NOT NULL,
  work          text        NOT NULL,
  has_begun     boolean     NOT NULL DEFAULT false,
  is_done       boolean     NOT NULL DEFAULT false,
  attempts      integer     NOT NULL DEFAULT 0,
  not_before    timestamptz NOT NULL DEFAULT now(),
  failing_since timestamptz,
  failure       text,                  -- waits, locked or error
  error         text
);
COMMENT ON TABLE outbox._follow_task IS 'the next work on each table of a followed schema';

DO $$
DECLARE
  name text;
BEGIN
  FOREACH name IN ARRAY '{_followed_schema, _followed_table, _left_out_table, _origin_claim, _description,
                          _withheld_topic, _follow_task}'::text[] LOOP
    PERFORM pg_catalog.pg_extension_config_dump(format('outbox.%s', name)::regclass, '');
    EXECUTE format(
      'CREATE TRIGGER ignore_replicated BEFORE INSERT OR UPDATE OR DELETE ON outbox.%1$s
       FOR EACH ROW EXECUTE FUNCTION outbox._ignore_replicated();
       ALTER TABLE outbox.%1$s ENABLE ALWAYS TRIGGER ignore_replicated;
       COMMENT ON TRIGGER ignore_replicated ON outbox.%1$s IS
         ''leaves out what logical replication brings from another server'';', name);
  END LOOP;
END
$$;
CREATE TRIGGER announce AFTER UPDATE OR DELETE ON outbox._withheld_topic
FOR EACH ROW EXECUTE FUNCTION outbox._announce();
ALTER TABLE outbox._withheld_topic ENABLE ALWAYS TRIGGER announce;
COMMENT ON TRIGGER announce ON outbox._withheld_topic IS 'tells the worker about changes';

CREATE VIEW outbox._originals AS
SELECT * FROM outbox._followed_table
WHERE NOT is_copy AND followed IN (SELECT topic FROM outbox._followed_schema WHERE NOT is_copy);
COMMENT ON VIEW outbox._originals IS 'outbox._followed_table for the schemas that are captured with follow now';

CREATE VIEW outbox._copies AS
SELECT * FROM outbox._followed_table
WHERE is_copy AND followed IN (SELECT topic FROM outbox._followed_schema WHERE is_copy);
COMMENT ON VIEW outbox._copies IS 'outbox._followed_table for the schemas that are mirrored with follow now';

CREATE VIEW outbox._shown_work AS
SELECT task.relation, schema.is_copy, min(concat_ws(': ', task.work, task.error)) AS work
FROM outbox._follow_task AS task
JOIN outbox._followed_schema AS schema ON schema.topic = task.followed
WHERE NOT task.is_done
GROUP BY task.relation, schema.is_copy;
COMMENT ON VIEW outbox._shown_work IS 'the column work of outbox.captures and outbox.mirrors';

-- A regclass would fail the restore of a dump that leaves its table out. So the OIDs are plain, and are found anew.
CREATE FUNCTION outbox._rebind_followed_tables() RETURNS void
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp SET jit = off AS $$
  WITH capture AS MATERIALIZED (SELECT topic, source FROM outbox._captures)
  UPDATE outbox._followed_table AS its
  SET relation = CASE WHEN is_copy THEN to_regclass(local_name)::oid
                      ELSE (SELECT min(source) FROM capture WHERE topic = its.topic) END
  WHERE relation IS NOT NULL;
  UPDATE outbox._left_out_table AS its
  SET relation = (SELECT oid FROM outbox._table_names JOIN outbox._followed_schema USING (schema)
                  WHERE topic = its.followed AND relname = its.name)
  WHERE relation IS NOT NULL;
  DELETE FROM outbox._follow_task;
$$;
COMMENT ON FUNCTION outbox._rebind_followed_tables() IS 'what outbox.adopt() means for followed schemas';

CREATE FUNCTION outbox._run_as(role oid, statement text) RETURNS void
LANGUAGE c VOLATILE STRICT AS 'MODULE_PATHNAME', 'outbox_run_as';
COMMENT ON FUNCTION outbox._run_as IS 'runs a statement with no more rights than the role has';

CREATE VIEW outbox._due_tables AS
SELECT followed, topic, is_copy
FROM outbox._followed_table
WHERE NOT keeps_rows
  AND coalesce(verified_at, since) <= (SELECT now() - nullif(current_setting('outbox.verify_interval'), '0')::interval);
COMMENT ON VIEW outbox._due_tables IS 'the tables for which it is time to be compared with their topic';
