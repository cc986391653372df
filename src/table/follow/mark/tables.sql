-- The state of marks at an original. Both tables fill again by themselves. outbox-source.sql has this file, too.

CREATE SEQUENCE outbox._mark_request AS bigint;
COMMENT ON SEQUENCE outbox._mark_request IS 'counts the calls of outbox.mark(), which thus need no commit';

CREATE UNLOGGED TABLE outbox._last_plan (
  followed    text        COLLATE "C" PRIMARY KEY,
  request     bigint      NOT NULL,
  planned_at  timestamptz NOT NULL,
  history     text        NOT NULL,
  signature   text        NOT NULL,
  differences text[]      NOT NULL,
  members     oid[]       NOT NULL,  -- the captured tables and their partitions
  behind      jsonb       NOT NULL
);
COMMENT ON TABLE outbox._last_plan IS 'which tables of a schema the follower has found behind, and in which state';

CREATE UNLOGGED TABLE outbox._last_mark (
  followed      text        COLLATE "C" PRIMARY KEY,
  mark          jsonb       NOT NULL,
  begun_at      timestamptz NOT NULL,
  barrier       bigint,                -- NULL once it is enqueued
  plan_digest   text        NOT NULL,
  writes        numeric,               -- NULL makes the next mark due
  outdated_plan timestamptz            -- the last one after which the schema was altered
);
COMMENT ON TABLE outbox._last_mark IS 'the newest mark that an original has begun for each schema';
