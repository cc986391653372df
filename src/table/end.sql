-- What a dump must carry of tables.
SELECT pg_catalog.pg_extension_config_dump('outbox._backfill', '');
SELECT pg_catalog.pg_extension_config_dump('outbox._captured', 'WHERE false');
SELECT pg_catalog.pg_extension_config_dump('outbox._difference', '');
SELECT pg_catalog.pg_extension_config_dump('outbox._captured_schema', '');
SELECT pg_catalog.pg_extension_config_dump('outbox._ended_capture', '');
SELECT pg_catalog.pg_extension_config_dump('outbox._derived_schema', '');
SELECT pg_catalog.pg_extension_config_dump('outbox._source_capture', '');
