-- What a database knows of another server that has its identity (other_server.hpp).

CREATE TABLE outbox._heartbeat (
  one_row        boolean PRIMARY KEY DEFAULT true CHECK (one_row),
  "group"        text    NOT NULL,
  topic          text    COLLATE "C" NOT NULL,
  cluster        text    NOT NULL DEFAULT '',
  timeline       integer NOT NULL DEFAULT 0,
  has_seen_other boolean NOT NULL DEFAULT false
);
COMMENT ON TABLE outbox._heartbeat IS
  'where Kafka has taken the heartbeat of this database; outbox.adopt() empties it; timeline: on which a server was '
  'last found alone, or 0';
CREATE TRIGGER ignore_replicated BEFORE INSERT OR UPDATE OR DELETE ON outbox._heartbeat
FOR EACH ROW EXECUTE FUNCTION outbox._ignore_replicated();
ALTER TABLE outbox._heartbeat ENABLE ALWAYS TRIGGER ignore_replicated;
COMMENT ON TRIGGER ignore_replicated ON outbox._heartbeat IS 'leaves out what logical replication brings';

CREATE FUNCTION outbox._has_other_server() RETURNS boolean
LANGUAGE c VOLATILE AS 'MODULE_PATHNAME', 'outbox_has_other_server';
COMMENT ON FUNCTION outbox._has_other_server IS
  'whether this database waits because it may be a copy; after a start it waits some seconds for Kafka''s answer';
