-- With which settings and whose rights the follower works in the extension.

CREATE VIEW outbox._follow_settings AS
SELECT current_setting('outbox.verify_interval')::interval AS verify_interval,
       pg_size_bytes(current_setting('outbox.follow_max_size')) AS max_bytes,
       EXISTS (TABLE outbox._pause) AS is_paused;
COMMENT ON VIEW outbox._follow_settings IS 'the settings of the follower, in one row';

CREATE VIEW outbox._following_roles AS
SELECT schema.topic AS followed,
       role.oid AS role_oid,
       CASE WHEN NOT has_function_privilege(role.oid, needed.function::regproc, 'EXECUTE')
            THEN format('is no longer a %s', needed.kind) END AS fault
FROM outbox._followed_schema AS schema
JOIN pg_catalog.pg_roles AS role ON role.rolname = schema.role
JOIN (VALUES (false, 'outbox._capture', 'producer'), (true, 'outbox.mirror', 'subscriber'))
  AS needed (is_copy, function, kind) USING (is_copy)
WHERE schema.role_id = (SELECT outbox._role_id_prefix()) || role.oid
   OR starts_with(schema.role_id, (SELECT outbox._role_id_prefix())) IS NOT TRUE;
COMMENT ON VIEW outbox._following_roles IS 'the role of each followed schema if it still exists, and what it lacks';

CREATE FUNCTION outbox._run_as(role oid, statement text) RETURNS void
LANGUAGE c VOLATILE STRICT AS 'MODULE_PATHNAME', 'outbox_run_as';
COMMENT ON FUNCTION outbox._run_as IS 'runs a statement with no more rights than the role has';

CREATE FUNCTION outbox._finds_rows_as(role oid, query text) RETURNS boolean
LANGUAGE c VOLATILE STRICT AS 'MODULE_PATHNAME', 'outbox_run_as';
COMMENT ON FUNCTION outbox._finds_rows_as IS 'the same for a query; true if it has returned a row';

CREATE FUNCTION outbox._follow_schema(schema name, follow boolean, take_over text) RETURNS void
LANGUAGE c VOLATILE AS 'MODULE_PATHNAME', 'outbox_follow_schema';
COMMENT ON FUNCTION outbox._follow_schema IS 'what outbox.capture_schema() does for these arguments';
