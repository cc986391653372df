-- The hook stores each difference at once, so the extension knows no others. It can backfill a single partition.
CREATE VIEW outbox._known_differences AS
SELECT source, name, topic, has_key, allows_deletes, cause, description, remedy, advice, since,
       (SELECT named.name
        FROM outbox._table_names AS named
        WHERE named.oid = difference.partition
          AND difference.source IN (SELECT relid FROM pg_partition_ancestors(named.oid))) AS partition_name
FROM outbox._differences AS difference;
COMMENT ON VIEW outbox._known_differences IS 'the differences that outbox._findings shows';
