-- The tables of subscriptions and inboxes, which are the extension's, and the state that only a source needs.

IF installed IS NULL THEN
@INCLUDE src/receive/consume/tables.sql
@INCLUDE src/receive/inbox/tables.sql

  -- Tools that move a database copy the sequences that belong to columns.
  ALTER SEQUENCE outbox._inbox_id OWNED BY outbox._inbox.id;

  -- A TOAST table does not inherit vacuum_truncate. With an option of its own it inherits none for autovacuum either.
  ALTER TABLE outbox._inbox SET (toast.autovacuum_vacuum_scale_factor = 0.02);
  ALTER TABLE outbox._key_note SET (toast.vacuum_truncate = off, toast.autovacuum_vacuum_scale_factor = 0.02);
  ALTER TABLE outbox._consumed_id SET (toast.vacuum_truncate = off, toast.autovacuum_vacuum_scale_factor = 0.02);
  ALTER TABLE outbox._unconsumed SET (toast.vacuum_truncate = off);

  CREATE TABLE outbox._inbox_visit (
    one_row   boolean PRIMARY KEY DEFAULT true CHECK (one_row),
    life      text    NOT NULL,
    addresses text[]  NOT NULL,
    clusters  text[]  NOT NULL
  );
  COMMENT ON TABLE outbox._inbox_visit IS
    'one row once a relay has read Kafka for this database; life: that in which it was last visited or adopted; '
    'addresses: by which relays have reached it; clusters: the ids of the Kafka clusters that they have read';

  CREATE TABLE outbox._test_database (one_row boolean PRIMARY KEY DEFAULT true CHECK (one_row));
  COMMENT ON TABLE outbox._test_database IS 'one row after outbox.allow_data_loss(true)';
END IF;
