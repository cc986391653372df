-- The steps since 1.0 for what both scripts have. They come before all functions and views. README.md has the rules.

IF installed < '{1,1}' THEN
  DROP FUNCTION IF EXISTS
    outbox._lease_records(text, integer, boolean, text), outbox._lock_due(text, timestamptz, integer, boolean),
    outbox._lock_next(text, timestamptz, timestamptz, integer, boolean), outbox._lock_expired,
    outbox._find_consumed_ids, outbox._consume_ids, outbox._end_rewind, outbox._front_entries_read,
    outbox._end_batch(text, integer[], bigint[], bigint, bigint, bigint[], bigint[], bigint[]),
    outbox._wait_for_records(text, integer, interval), outbox._check_receive(text, integer, interval),
    outbox._warn_of_hex,
    outbox._store_batch(uuid, integer[], bigint[], bigint[], bigint[], bigint[], bigint[], integer[], bigint[], bytea[],
                        bytea[], bytea[], timestamptz[], bigint[], bytea[]);

  ALTER TABLE outbox._subscription
    ADD headers jsonb, ADD filtered bigint NOT NULL DEFAULT 0, ADD began_at timestamptz NOT NULL DEFAULT '-infinity',
    ADD partitions_added_at timestamptz;
  ALTER TABLE outbox._subscription ALTER began_at SET DEFAULT now();
  ALTER TABLE outbox._inbox ADD followers integer, ADD batch_limit integer;
  CREATE INDEX _inbox_dead ON outbox._inbox (subscription) WHERE state = 'dead';
  ALTER TABLE outbox._consumed_id ADD content integer;
  -- This view has the new columns in its middle.
  ALTER VIEW IF EXISTS outbox._subscriptions_with_readers RENAME TO _subscriptions_with_readers_1_0;

  CREATE UNLOGGED TABLE outbox._key_floor (
    subscription text        COLLATE "C" NOT NULL,
    key_hash     bytea       NOT NULL,
    after_id     bigint      NOT NULL,
    found_at     timestamptz NOT NULL DEFAULT now()
  ) WITH (vacuum_truncate = off, toast.vacuum_truncate = off);
  CREATE INDEX _key_floor_key ON outbox._key_floor (subscription, key_hash, after_id);
  COMMENT ON TABLE outbox._key_floor IS 'busy keys, with an id up to which they have no record in the inbox';
  ALTER TABLE outbox._key_floor ALTER key_hash SET STATISTICS 0;

  CREATE TABLE outbox._kept_option (
    subscription text COLLATE "C" NOT NULL,
    option       text COLLATE "C" NOT NULL,
    PRIMARY KEY (subscription, option)
  );
  COMMENT ON TABLE outbox._kept_option IS
    'the options that outbox.set_subscription() has set, which do not return to their defaults';

  CREATE UNLOGGED TABLE outbox._commit_check (
    first_id    bigint NOT NULL,
    deferred_at timestamptz
  ) WITH (vacuum_truncate = off);
  CREATE INDEX _commit_check_id ON outbox._commit_check (first_id);
  COMMENT ON TABLE outbox._commit_check IS 'the id of the first message with a key of each transaction';

  CREATE TABLE outbox._fetch_visit (
    one_row   boolean PRIMARY KEY DEFAULT true CHECK (one_row),
    life      text    NOT NULL,
    addresses text[]  NOT NULL
  );
  COMMENT ON TABLE outbox._fetch_visit IS
    'one row once a relay has fetched; life: that in which this database was last found to be the original; '
    'addresses: by which relays have reached it';

  CREATE TABLE outbox._last_standby (
    one_row boolean   PRIMARY KEY DEFAULT true CHECK (one_row),
    history text      NOT NULL,
    pids    integer[] NOT NULL,
    gone_at timestamptz
  );
  COMMENT ON TABLE outbox._last_standby IS
    'one row while this server has standbys, and for an hour after; pids: of their WAL senders; history: the cluster, '
    'database and timeline for which that holds';
END IF;

IF installed < '{1,2}' THEN
  -- The last two arguments of outbox._store_batch() lose their defaults, and the view loses a column.
  DROP FUNCTION IF EXISTS outbox._require_filtering, outbox._refuse_filter, outbox._note_cluster, outbox._store_batch;
  ALTER VIEW IF EXISTS outbox._relay_locks RENAME TO _relay_locks_1_1;
END IF;
