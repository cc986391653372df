-- What has changed since 1.1, other than functions and views.

DROP FUNCTION IF EXISTS outbox._require_filtering;

ALTER TABLE outbox._heartbeat
  ADD cluster text NOT NULL DEFAULT '', ADD timeline integer NOT NULL DEFAULT 0,
  ADD has_seen_other boolean NOT NULL DEFAULT false;
COMMENT ON TABLE outbox._heartbeat IS
  'where Kafka has taken the heartbeat of this database; outbox.adopt() empties it; timeline: on which a server was '
  'last found alone, or 0';
