-- What held_back costs right after a burst of failures, before the tables have statistics.
BEGIN;
SELECT no_plan();
CREATE EXTENSION outbox;

INSERT INTO outbox._dead_letter (message_id, id, first_id, lane, topic, key, enqueued_at, reason, error_code, attempts,
                                 first_failed_at, last_failed_at, blocks)
SELECT gen_random_uuid(), n, n, 0, 'orders', n::text::bytea, now(), 'refused', 10, 1, now(), now(), true
FROM generate_series(1, 1000) AS n;
INSERT INTO outbox._parked (id, place, lane, layout, topic, key, segment, row_lane, row_xid, message_id, enqueued_at, parked_at)
SELECT 1000 + n, n, 0, 0, 'orders', (1 + n % 500)::text::bytea, 1, 0, '1', gen_random_uuid(), now(), now()
FROM generate_series(1, 1000) AS n;

SELECT results_eq('SELECT held_back, count(*) FROM outbox.dead_letters GROUP BY 1 ORDER BY 1',
                  'VALUES (0::bigint, 500::bigint), (2, 500)', 'each letter counts the parked messages of its key');

CREATE FUNCTION pg_temp.rows_handled(query text) RETURNS numeric LANGUAGE plpgsql AS $$
DECLARE
  plan jsonb;
BEGIN
  EXECUTE 'EXPLAIN (ANALYZE, TIMING OFF, FORMAT JSON) ' || query INTO plan;
  RETURN (SELECT sum((node ->> 'Actual Rows')::numeric * (node ->> 'Actual Loops')::numeric)
          FROM jsonb_path_query(plan, 'strict $.** ? (exists(@."Actual Loops"))') AS node);
END
$$;
SELECT cmp_ok(pg_temp.rows_handled('SELECT sum(held_back) FROM outbox.dead_letters'), '<', 20000::numeric,
              'the work grows no faster than the letters');

SELECT * FROM finish();
ROLLBACK;
