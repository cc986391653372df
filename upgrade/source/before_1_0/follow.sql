-- The tables of followed schemas, as 1.0 has them.

IF installed_tables < '{0,5}' THEN
  CREATE TABLE outbox._followed_schema (
    topic           text        COLLATE "C" PRIMARY KEY,
    schema          name        NOT NULL,
    is_copy         boolean     NOT NULL,
    topic_prefix    text        NOT NULL,
    role            text        NOT NULL,
    role_id         text,
    since           timestamptz NOT NULL DEFAULT now(),
    holder          text,
    holder_epoch    integer,

    held_epoch      integer,
    claimed_at      timestamptz,
    take_over       text,
    older_topics    text[]      NOT NULL DEFAULT '{}',
    owners          text[]      NOT NULL DEFAULT '{}',

    origin          text,
    accepted_origin text,
    origins         text[]      NOT NULL DEFAULT '{}',
    exclude         text[]      NOT NULL DEFAULT '{}',
    offered_tables  text[]      NOT NULL DEFAULT '{}',
    include         text[]      NOT NULL DEFAULT '{*}',
    from_schema     name,
    UNIQUE (schema, is_copy)
  );
  COMMENT ON TABLE outbox._followed_schema IS 'the schemas that are captured or mirrored with follow => true';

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

    revision           bigint      NOT NULL DEFAULT 0,
    columns            jsonb       NOT NULL DEFAULT '[]',
    numbered_in        text,
    names              text[]      NOT NULL DEFAULT '{}',
    history            text,
    is_filled          boolean     NOT NULL DEFAULT false,
    was_filled         boolean     NOT NULL DEFAULT false,
    writers            text[]      NOT NULL DEFAULT '{}',
    deletes_partitions boolean,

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
    is_lasting boolean  NOT NULL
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
    relation      oid         NOT NULL,
    name          text        COLLATE "C" NOT NULL,
    work          text        NOT NULL,
    has_begun     boolean     NOT NULL DEFAULT false,
    is_done       boolean     NOT NULL DEFAULT false,
    attempts      integer     NOT NULL DEFAULT 0,
    not_before    timestamptz NOT NULL DEFAULT now(),
    failing_since timestamptz,
    failure       text,
    error         text,
    is_urgent     boolean     NOT NULL DEFAULT false
  );
  CREATE INDEX _follow_task_order ON outbox._follow_task (
    is_urgent DESC, array_position('{recapture, register, accept, end, describe, alter, seek, capture, complete}', work),
    (work = 'compare'), (relation = 0), not_before, name) WHERE NOT is_done;
  COMMENT ON TABLE outbox._follow_task IS 'the next work on each table of a followed schema';

  CREATE TABLE outbox._following (
    one_row         boolean PRIMARY KEY DEFAULT true CHECK (one_row),
    verify_interval interval,
    max_bytes       bigint,
    is_paused       boolean,
    went_back_at    timestamptz,
    bound_in        text
  );
  COMMENT ON TABLE outbox._following IS
    'the settings of the relay; went_back_at: when it has noticed lost transactions; bound_in: where the OIDs are from';

  CREATE TABLE outbox._readings (
    followed   text COLLATE "C" PRIMARY KEY,
    partitions bigint,
    is_at_end  boolean,
    is_paused  boolean,
    reason     text,
    retention  text
  );
  COMMENT ON TABLE outbox._readings IS 'the view of this name on the relay';

  CREATE TABLE outbox._read_descriptions (
    followed       text COLLATE "C",
    origin         text,
    topic          text COLLATE "C",
    revision       bigint,
    columns_digest text,
    PRIMARY KEY (followed, origin, topic)
  );
  COMMENT ON TABLE outbox._read_descriptions IS 'the rows of that view on the relay that this database never sent';

  CREATE TABLE outbox._pulse (one_row boolean PRIMARY KEY DEFAULT true CHECK (one_row), pulse bigint, last_id bigint);
  COMMENT ON TABLE outbox._pulse IS 'counts the looks of a relay at which there had been new messages';

  CREATE TABLE outbox._unregistered_topic (topic text COLLATE "C" NOT NULL);
  ALTER TABLE outbox._unregistered_topic REPLICA IDENTITY FULL;
  COMMENT ON TABLE outbox._unregistered_topic IS 'the topics that wait here until the relay has their Avro schemas';

  CREATE TABLE outbox._order (xid xid8 PRIMARY KEY, role name NOT NULL, statement text NOT NULL);
  COMMENT ON TABLE outbox._order IS 'what the agent of a role is to run in a transaction of the follower';
END IF;

IF installed_tables = '{0,5}' THEN
  ALTER TABLE outbox._followed_table ADD belongs_to_user boolean NOT NULL DEFAULT false, ADD extra_rows bigint,
    ADD extra_digest bigint;
  ALTER TABLE outbox._followed_schema ADD include text[] NOT NULL DEFAULT '{*}', ADD from_schema name;
  ALTER TABLE outbox._follow_task ADD is_urgent boolean NOT NULL DEFAULT false;
  CREATE INDEX _follow_task_order ON outbox._follow_task (
    is_urgent DESC,
    array_position('{recapture, register, accept, end, describe, alter, seek, capture, complete}', work),
    (work = 'compare'), (relation = 0), not_before, name) WHERE NOT is_done;

  -- Public views depend on the first two, which therefore go only when the new ones have taken their place.
  ALTER VIEW outbox._originals RENAME TO _originals_of_0_5;
  ALTER VIEW outbox._copies RENAME TO _copies_of_0_5;
  DROP FUNCTION
    outbox._plan_followed, outbox._identify_columns, outbox._outdates_records, outbox._begin_records_anew,
    outbox._end_doubt, outbox._remedy_for, outbox._state_to_publish, outbox._work_for_original,
    outbox._describe_original, outbox._state_of_original, outbox._owns_subject, outbox._next_task,
    outbox._schemas_to_register, outbox._plan_tasks, outbox._catalog_signature, outbox._news_signature,
    outbox._local_news, outbox._begin_following;
  DROP VIEW outbox._original_states, outbox._summed_findings;
END IF;

IF installed_tables < '{0,6}' THEN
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

  CREATE TABLE outbox._sent_shape (
    followed      text    COLLATE "C" NOT NULL,
    topic         text    COLLATE "C" NOT NULL,
    source        oid     NOT NULL,
    after_id      bigint  NOT NULL,
    digest        text    NOT NULL,
    names         text[]  NOT NULL,
    schemas       text[],
    is_held       boolean NOT NULL,
    is_described  boolean NOT NULL DEFAULT false,
    registered_at timestamptz
  );
  ALTER TABLE outbox._sent_shape REPLICA IDENTITY FULL;
  CREATE INDEX _sent_shape_source ON outbox._sent_shape (source, after_id);
  CREATE INDEX _sent_shape_new ON outbox._sent_shape (after_id) WHERE is_held OR NOT is_described;
  COMMENT ON TABLE outbox._sent_shape IS 'the columns with which followed tables have sent changes';

  CREATE TABLE outbox._relay_version (one_row boolean PRIMARY KEY DEFAULT true CHECK (one_row), version text NOT NULL);
  COMMENT ON TABLE outbox._relay_version IS 'the version of the relay that has looked last; empty before 0.5';
END IF;
