-- The tables of subscriptions and inboxes, which are the extension's, and the state that only a source needs.

IF installed < '{0,9}' THEN
@INCLUDE src/receive/consume/tables.sql
@INCLUDE src/receive/inbox/tables.sql

  -- Tools that move a database copy the sequences that belong to columns.
  ALTER SEQUENCE outbox._inbox_id OWNED BY outbox._inbox.id;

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
