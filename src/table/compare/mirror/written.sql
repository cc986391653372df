-- The mirror of a following copy goes on during its repair (repair_mirror.cpp). It notes the keys that it writes
-- meanwhile, and the repair leaves those rows alone. Both hold the lock of the subscription when they come here.

-- A crash ends the repair too, so the rows need no WAL.
CREATE UNLOGGED TABLE outbox._written_key (relation oid, key_hash bytea, PRIMARY KEY (relation, key_hash));
COMMENT ON TABLE outbox._written_key IS 'the keys that a mirror has written since its repair began';

CREATE FUNCTION outbox._note_written(target oid, keys bytea[]) RETURNS void
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp
AS 'INSERT INTO outbox._written_key SELECT target, sha256(unnest(keys)) ON CONFLICT DO NOTHING';
COMMENT ON FUNCTION outbox._note_written IS 'a mirror has written or deleted these rows';

CREATE FUNCTION outbox._places_of_unwritten(target oid, keys bytea[]) RETURNS SETOF bigint
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET jit = off AS $$
  SELECT place
  FROM unnest(keys) WITH ORDINALITY AS planned (key, place)
  WHERE NOT EXISTS (SELECT FROM outbox._written_key WHERE (relation, key_hash) = (target, sha256(key)) OFFSET 0)
  ORDER BY place
$$;
COMMENT ON FUNCTION outbox._places_of_unwritten IS 'the positions of the keys that the mirror has not written';

CREATE FUNCTION outbox._forget_written(repaired oid) RETURNS void
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp AS $$
  DELETE FROM outbox._written_key
  WHERE relation = repaired OR NOT EXISTS (SELECT FROM outbox._mirror WHERE target = relation::regclass)
$$;
COMMENT ON FUNCTION outbox._forget_written IS 'a repair begins or has ended; also clears up after ended mirrors';
