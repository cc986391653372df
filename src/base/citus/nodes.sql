-- The view outbox.nodes, and what a captured table needs from the other nodes of Citus.

CREATE FUNCTION outbox._node_state() RETURNS jsonb
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp SET lock_timeout = '2s' SET jit = off AS $$
  SELECT jsonb_build_object(
    'state', w.state, 'reason', w.reason, 'parked', f.parked, 'dead', f.dead,
    'pending', (SELECT sum(l.pending) FROM outbox.lanes l HAVING count(l.pending) = count(*)),
    'alerts', (SELECT count(*) FROM outbox._open_alerts()),
    'settings', (SELECT encode(sha256(convert_to(coalesce(jsonb_object_agg(s.kind || ' ' || s.name, s.value), '{}')::text, 'UTF8')), 'hex')
                 FROM outbox._node_settings() s))
  FROM (SELECT coalesce(sum(f.parked), 0), coalesce(sum(f.dead), 0) FROM outbox.failures f) f (parked, dead)
  LEFT JOIN (SELECT * FROM outbox.workers w ORDER BY w.worker IS NULL, w.state IN ('running', 'idle'), w.state = 'idle' LIMIT 1) w ON true
$$;
COMMENT ON FUNCTION outbox._node_state() IS 'the row of this node in outbox.nodes, with a digest of its settings';

CREATE FUNCTION outbox._nodes() RETURNS TABLE (node text, role text, state text, reason text, pending bigint, parked bigint, dead bigint,
                                               alerts bigint, is_synced boolean)
LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  timeout text := current_setting('citus.node_connection_timeout', true);
  here jsonb;
BEGIN
  IF to_regclass('pg_catalog.pg_dist_node') IS NULL THEN
    RETURN;
  ELSIF NOT citus_is_coordinator() THEN
    RAISE object_not_in_prerequisite_state USING
      MESSAGE = 'outbox.nodes must be read at the coordinator', DETAIL = 'This server is a worker of Citus.', HINT = 'outbox.workers has the state of this node.';
  END IF;
  here := outbox._node_state();
  PERFORM set_config('citus.node_connection_timeout', '3s', true);
  RETURN QUERY
    SELECT n.nodename || ':' || n.nodeport, CASE n.groupid WHEN 0 THEN 'coordinator' ELSE 'worker' END, coalesce(s.state, 'no_answer'),
           CASE WHEN a.answer IS NULL THEN coalesce(w.result, 'the node is not active in pg_dist_node')
                WHEN s.state = 'awaiting_adoption' AND s.settings <> here ->> 'settings' THEN 'the node is not set up: call outbox.sync_nodes()'
                ELSE s.reason END,
           s.pending, s.parked, s.dead, s.alerts, s.settings = here ->> 'settings'
    FROM pg_dist_node n LEFT JOIN run_command_on_workers('SELECT outbox._node_state()') w USING (nodename, nodeport),
         LATERAL (SELECT CASE WHEN n.groupid = 0 THEN here WHEN w.success THEN w.result::jsonb END) a (answer),
         jsonb_to_record(a.answer) s (state text, reason text, pending bigint, parked bigint, dead bigint, alerts bigint, settings text)
    WHERE n.noderole = 'primary' ORDER BY n.groupid;
  PERFORM set_config('citus.node_connection_timeout', timeout, true);
END
$$;
COMMENT ON FUNCTION outbox._nodes() IS 'asks every node of Citus for its state';

CREATE VIEW outbox.nodes AS SELECT * FROM outbox._nodes();
COMMENT ON VIEW outbox.nodes IS 'the nodes of a Citus cluster, read at its coordinator; without Citus it has no rows';
COMMENT ON COLUMN outbox.nodes.node IS 'host and port, as in pg_dist_node';
COMMENT ON COLUMN outbox.nodes.role IS 'coordinator or worker';
COMMENT ON COLUMN outbox.nodes.state IS 'the worst state in its outbox.workers, or no_answer, with which the figures are NULL';
COMMENT ON COLUMN outbox.nodes.reason IS 'why it is in this state';
COMMENT ON COLUMN outbox.nodes.pending IS 'committed messages that Kafka has not acknowledged; NULL until they are counted';
COMMENT ON COLUMN outbox.nodes.parked IS 'messages that wait for their topic, or behind an earlier message of their key';
COMMENT ON COLUMN outbox.nodes.dead IS 'dead letters';
COMMENT ON COLUMN outbox.nodes.alerts IS 'open alerts';
COMMENT ON COLUMN outbox.nodes.is_synced IS 'false: outbox.sync_nodes() is due';

-- ---- captured tables

CREATE PROCEDURE outbox._backfill_shards(source regclass, anew boolean)
LANGUAGE c AS 'MODULE_PATHNAME', 'outbox_backfill_shards';
COMMENT ON PROCEDURE outbox._backfill_shards IS 'goes on with the backfill of the shards on this node for a second';

-- A shard could move from a node that has not reached it to one that has finished. So all begin anew when the placements have changed.
CREATE FUNCTION outbox._backfill_workers(source regclass, INOUT placements text[], OUT rows bigint, OUT finished boolean)
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  query text := 'SELECT ARRAY[md5(string_agg(p.shardid || '' '' || p.groupid, '' '' ORDER BY p.shardid))] '
                'FROM pg_dist_placement p JOIN pg_dist_shard s USING (shardid) WHERE s.logicalrelid = $1';
  before text[];
  after text[];
BEGIN
  EXECUTE query INTO before USING source;
  PERFORM outbox._on_workers(format('CALL outbox._backfill_shards(%L, %L)', source, before IS DISTINCT FROM placements));
  EXECUTE query INTO after USING source;
  placements := before;
  SELECT coalesce(sum((w.result::jsonb ->> 'rows')::bigint), 0), bool_and(w.result::jsonb ->> 'finished_at' IS NOT NULL) IS NOT FALSE AND after = before
  INTO rows, finished FROM outbox._on_workers(format(
    'SELECT coalesce((SELECT to_jsonb(b) FROM outbox._backfill b WHERE b.source = %L::regclass), ''{}'')', source)) w;
END
$$;
COMMENT ON FUNCTION outbox._backfill_workers IS 'lets all workers go on with a backfill, and returns how far they are; placements: a digest of where the shards were at the last call';

-- A table that was distributed may have older messages on the workers, which would overwrite what a repair sends. A node that does not
-- answer must not stop the repair of tables that it never had.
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
      DETAIL = 'The node has unpublished messages of this topic, or too large a backlog to tell.', HINT = 'See outbox.nodes, and try again.';
  END IF;
END
$$;
COMMENT ON FUNCTION outbox._require_published_by_workers IS 'raises an error if a worker of Citus has unpublished messages of a topic';

-- The node that a shard has left may still have older messages of its keys. A node that is paused publishes nothing before them.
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
COMMENT ON FUNCTION outbox._note_new_shard IS 'stores a difference if the shard that gets a capture trigger is being moved or split';
