-- What a subscription with report_offsets commits under its consumer group (report.hpp).

CREATE FUNCTION outbox._offsets_to_report(name text) RETURNS TABLE (partition integer, next bigint)
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
  WITH untried AS MATERIALIZED (
    SELECT partition, min("offset") AS first
    FROM (SELECT partition, "offset", leases, is_rewound,
                 key_hash IS NOT NULL AND count(last_failed_at) OVER (PARTITION BY key_hash) > 0 AS is_held
          FROM outbox._inbox WHERE subscription = name) AS record
    WHERE leases = 0 AND NOT is_held AND NOT is_rewound
    GROUP BY partition)
  SELECT partition, least(next, first)
  FROM outbox._position LEFT JOIN untried USING (partition)
  WHERE subscription = name AND next IS NOT NULL
$$;
COMMENT ON FUNCTION outbox._offsets_to_report IS
  'the positions, but not past a record that waits for its first attempt';

CREATE FUNCTION outbox._note_refused_commit(wanted uuid, words text) RETURNS void
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
  UPDATE outbox._subscription
  SET last_error = format('cannot commit the offsets of group "%s": %s', consumer_group, words), last_error_at = now()
  WHERE name = (SELECT name FROM outbox._subscription WHERE version = wanted FOR NO KEY UPDATE SKIP LOCKED)
$$;
COMMENT ON FUNCTION outbox._note_refused_commit IS 'shows why the group of a subscription stays behind';
