CREATE FUNCTION outbox.reset_for_tests() RETURNS void
LANGUAGE c VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lock_timeout = '10s'
AS 'MODULE_PATHNAME', 'outbox_reset_for_tests';
COMMENT ON FUNCTION outbox.reset_for_tests() IS 'removes all messages, published or not, and what deduplication remembers; only where a superuser has set outbox.allow_data_loss';
