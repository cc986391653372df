-- Which relays may publish the messages of this database: those of its Kafka cluster, and none while it may be a copy.
--
-- A copy is found by a visit, as for the inbox (inbox/visit.sql). The rows are separate, since a known address is
-- enough to fetch: an operator can withdraw while Kafka is away. The relay acts on the answer (relay/fitness.hpp).

IF installed IS NULL THEN
  CREATE TABLE outbox._last_cluster (
    one_row boolean PRIMARY KEY DEFAULT true CHECK (one_row),
    cluster integer NOT NULL
  );
  COMMENT ON TABLE outbox._last_cluster IS 'a hash of the id of the Kafka cluster that has last got these messages';

  CREATE TABLE outbox._fetch_visit (
    one_row   boolean PRIMARY KEY DEFAULT true CHECK (one_row),
    life      text    NOT NULL,
    addresses text[]  NOT NULL
  );
  COMMENT ON TABLE outbox._fetch_visit IS
    'one row once a relay has fetched; life: that in which this database was last found to be the original; '
    'addresses: by which relays have reached it';
END IF;

-- `reached` is NULL while the relay's Kafka has not answered. The first relay that fetches is trusted with its address
-- and its cluster. Spare relays visit too, so that their addresses are known after the next restart.
CREATE FUNCTION outbox._admit(relay text, address text, reached integer, fetches boolean,
                              OUT cluster integer, OUT is_copy boolean)
LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lock_timeout = '1s'
AS $$
DECLARE
  most_known constant integer := 20;
  known constant outbox._fetch_visit := (SELECT visit FROM outbox._fetch_visit AS visit);
  is_visited constant boolean := known.life = (TABLE outbox._present_life);
  is_known constant boolean := address = ANY (known.addresses);
BEGIN
  PERFORM outbox._require_role('relay'), set_config('synchronous_commit', 'local', true);
  is_copy := (NOT is_visited AND NOT is_known) IS TRUE;
  IF fetches AND NOT is_copy AND reached IS NOT NULL AND NOT EXISTS (TABLE outbox._last_cluster) THEN
    PERFORM outbox._begin_call(relay);
    INSERT INTO outbox._last_cluster VALUES (true, reached) ON CONFLICT DO NOTHING;
  END IF;
  cluster := (SELECT stored.cluster FROM outbox._last_cluster AS stored);
  IF is_copy OR is_visited AND is_known THEN
    RETURN;
  ELSIF known.life IS NULL AND fetches OR known.life IS NOT NULL AND (cluster IS NULL OR cluster = reached) THEN
    INSERT INTO outbox._fetch_visit AS visit SELECT true, life, ARRAY[address] FROM outbox._present_life
    ON CONFLICT (one_row) DO UPDATE
    SET life = excluded.life, addresses = (address || array_remove(visit.addresses, address))[1:most_known];
  END IF;
END
$$;

CREATE FUNCTION outbox.adopt(cluster text DEFAULT NULL) RETURNS void
LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  id constant text COLLATE "C" := btrim(cluster, E' \t\r\n');
  present constant text := (TABLE outbox._present_life);
BEGIN
  PERFORM outbox._require_role('operator'), outbox._require_read_write('outbox.adopt()');
  IF id = '' OR id ~ E'[\\s,]|:[0-9]+$' THEN
    RAISE invalid_parameter_value USING
      MESSAGE = format('"%s" is not the id of a Kafka cluster', cluster),
      DETAIL = 'A cluster is named by its id, and not by the addresses of its brokers.',
      HINT = 'The log of the relay and its outbox.sources have the statement with that id.';
  END IF;
  DELETE FROM outbox._last_cluster WHERE one_row;
  -- This is key_of() in src/base/shared/sources.cpp.
  INSERT INTO outbox._last_cluster SELECT true, (hashtext(id) & 4294967295) % 2147483647 + 1 WHERE id IS NOT NULL;
  DELETE FROM outbox._last_standby WHERE EXISTS (SELECT FROM outbox._fetch_visit WHERE life <> present);
  UPDATE outbox._fetch_visit SET life = present, addresses = '{}' WHERE life <> present;
  UPDATE outbox._inbox_visit SET addresses = '{}', clusters = '{}' WHERE life <> present;
  PERFORM outbox._begin_life();
END
$$;
COMMENT ON FUNCTION outbox.adopt IS
  'lets a copy publish and hand out records, or moves this database to another Kafka cluster: the one with that id, '
  'or else that of the next relay';
