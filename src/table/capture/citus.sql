-- What a captured table needs from the other nodes of Citus.

CREATE PROCEDURE outbox._backfill_shards(source regclass, anew boolean)
LANGUAGE c AS 'MODULE_PATHNAME', 'outbox_backfill_shards';
COMMENT ON PROCEDURE outbox._backfill_shards IS 'goes on with the backfill of the shards on this node for a second';

-- A shard could move from a node that has not reached it to one that has finished. So all begin anew when the
-- placements have changed.
CREATE FUNCTION outbox._backfill_workers(source regclass, INOUT placements text[], OUT rows bigint,
                                         OUT finished boolean)
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  query text := 'SELECT ARRAY[md5(string_agg(p.shardid || '' '' || p.groupid, '' '' ORDER BY p.shardid))] '
                'FROM pg_dist_placement p JOIN pg_dist_shard s USING (shardid) WHERE s.logicalrelid = $1';
  before text[];
  after text[];
BEGIN
  EXECUTE query INTO before USING source;
  PERFORM outbox._on_workers(format('CALL outbox._backfill_shards(%L, %L)',
                                    source, before IS DISTINCT FROM placements));
  EXECUTE query INTO after USING source;
  placements := before;
  SELECT coalesce(sum((w.result::jsonb ->> 'rows')::bigint), 0),
         bool_and(w.result::jsonb ->> 'finished_at' IS NOT NULL) IS NOT FALSE AND after = before
  INTO rows, finished FROM outbox._on_workers(format(
    'SELECT coalesce((SELECT to_jsonb(b) FROM outbox._backfill b WHERE b.source = %L::regclass), ''{}'')', source)) w;
END
$$;
COMMENT ON FUNCTION outbox._backfill_workers IS
  'lets all workers go on with a backfill, and returns how far they are; placements: a digest of where the shards '
  'were at the last call';

-- A table that was distributed may have older messages on the workers, which would overwrite what a repair sends. A
-- node that does not answer must not stop the repair of tables that it never had.
CREATE FUNCTION outbox._require_published_by_workers(topic text) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  node text := (SELECT min(w.nodename || ':' || w.nodeport) FROM run_command_on_workers(format(
                  'SELECT EXISTS (SELECT FROM outbox._topic_backlog() b WHERE b.topic = %1$L OR NOT b.is_complete) '
                  'OR EXISTS (SELECT FROM outbox._parked p WHERE p.topic = %1$L)', $1)) w
                WHERE w.success AND w.result = 't');
BEGIN
  IF node IS NOT NULL THEN
    RAISE object_not_in_prerequisite_state USING
      MESSAGE = format('messages of topic "%s" may wait on the node %s', $1, node),
      DETAIL = 'The node has unpublished messages of this topic, or too large a backlog to tell.',
      HINT = 'See outbox.nodes, and try again.';
  END IF;
END
$$;
COMMENT ON FUNCTION outbox._require_published_by_workers IS
  'raises an error if a worker of Citus has unpublished messages of a topic';

-- The node that a shard has left may still have older messages of its keys. A node that is paused publishes nothing
-- before them.
CREATE FUNCTION outbox._note_new_shard(shard oid, number bigint, topic text) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  name text := (SELECT s.logicalrelid::text FROM pg_dist_shard s WHERE s.shardid = number);
BEGIN
  IF NOT EXISTS (SELECT FROM pg_dist_placement p JOIN pg_dist_local_group USING (groupid) WHERE p.shardid = number)
     AND (name IS NOT NULL OR outbox._has_rows(shard)) AND NOT EXISTS (TABLE outbox._pause) THEN
    PERFORM outbox._note_difference(topic, coalesce(name, shard::regclass::text), 'shard_moved');
  END IF;
END
$$;
COMMENT ON FUNCTION outbox._note_new_shard IS
  'stores a difference if the shard that gets a capture trigger is being moved or split';
