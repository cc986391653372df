-- The stored state of followed schemas. README.md has the model. In this folder a column `followed` is the topic of a
-- schema's descriptions, which identifies the schema on both sides.

CREATE TABLE outbox._followed_schema (
  topic           text        COLLATE "C" PRIMARY KEY,
  schema          name        NOT NULL,
  is_copy         boolean     NOT NULL,
  topic_prefix    text        NOT NULL,
  role            text        NOT NULL,
  role_id         text,                               -- see operate/rights/registration.sql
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
  offered_tables  text[]      NOT NULL DEFAULT '{}',  -- by the last outbox.mirror_schema(); see copy/schemas.sql
  include         text[]      NOT NULL DEFAULT '{*}',
  from_schema     name,                               -- its name at the original, if that is another one
  UNIQUE (schema, is_copy)
);
COMMENT ON TABLE outbox._followed_schema IS 'the schemas that are captured or mirrored with follow => true';

-- A row outlasts its table, since a later table on the same topic meets the old records.
-- The views in state.sql explain the columns of each side.
CREATE TABLE outbox._followed_table (
  followed           text        COLLATE "C" NOT NULL,
  topic              text        COLLATE "C" NOT NULL,
  is_copy            boolean     NOT NULL,
  relation           oid,
  description        jsonb,
  version            text,
  is_ended           boolean     NOT NULL DEFAULT false,
  is_large           boolean     NOT NULL DEFAULT false,
  keeps_rows         boolean     NOT NULL DEFAULT false,
  keeps_keys         boolean     NOT NULL DEFAULT false,
  since              timestamptz NOT NULL DEFAULT now(),
  verified_at        timestamptz,
  unexplained_rows   bigint,
  unexplained_at     timestamptz,
  -- Only an original has these.
  revision           bigint      NOT NULL DEFAULT 0,
  columns            jsonb       NOT NULL DEFAULT '[]',
  numbered_in        text,
  names              text[]      NOT NULL DEFAULT '{}',
  history            text,
  is_filled          boolean     NOT NULL DEFAULT false,
  was_filled         boolean     NOT NULL DEFAULT false,  -- A copy uses this one too.
  writers            text[]      NOT NULL DEFAULT '{}',
  deletes_partitions boolean,
  -- Only a copy has these.
  local_name         text,
  is_created         boolean     NOT NULL DEFAULT false,
  troubled_since     timestamptz,
  repaired_at        timestamptz,
  resumes_at         timestamptz,
  belongs_to_user    boolean     NOT NULL DEFAULT false,
  extra_rows         bigint,
  extra_digest       bigint,
  PRIMARY KEY (followed, topic, is_copy)
);
CREATE INDEX _followed_table_relation ON outbox._followed_table (relation);
COMMENT ON TABLE outbox._followed_table IS 'what the follower remembers of each table, by the topic of its rows';

CREATE TABLE outbox._left_out_table (
  followed   text     COLLATE "C" NOT NULL,
  name       text     COLLATE "C" NOT NULL,
  relation   oid,
  reason     text     NOT NULL,
  is_lasting boolean  NOT NULL  -- true only in rows of 0.5; see outbox._remembered_causes
);
ALTER TABLE outbox._left_out_table REPLICA IDENTITY FULL;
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

CREATE TABLE outbox._withheld_topic (
  topic    text COLLATE "C" NOT NULL,
  reason   text NOT NULL,
  followed text COLLATE "C" NOT NULL
);
ALTER TABLE outbox._withheld_topic REPLICA IDENTITY FULL;
COMMENT ON TABLE outbox._withheld_topic IS
  'the topics whose messages the worker parks without asking Kafka, or that a source does not give to its relay';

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
  error         text,
  is_urgent     boolean     NOT NULL DEFAULT false  -- see urgent.sql
);
-- It has the order of outbox._next_task().
CREATE INDEX _follow_task_order ON outbox._follow_task (
  is_urgent DESC, array_position('{recapture, register, accept, end, describe, alter, seek, capture, complete}', work),
  (work = 'compare'), (relation = 0), not_before, name) WHERE NOT is_done;
COMMENT ON TABLE outbox._follow_task IS 'the next work on each table of a followed schema';
