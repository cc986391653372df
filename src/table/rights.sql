-- What each kind of role may use of tables, beside the rights of operate/rights/access.sql.

CREATE FUNCTION outbox._producer_table_rights() RETURNS text[]
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
  SELECT outbox._execute_on(
    '{accept_differences, verify_table, avro_schema, repair, origin, capture, uncapture, backfill, capture_schema,
      uncapture_schema, backfill_schema, mark,
      _capture, _problem_of_followed, _follow_schema, _backfill_in_schema, _capture_in_schema, _prepare_in_schema,
      _schema_tables, _is_excluded, _default_topic, _exclusions, _check_exclude, _plan_schema, _check_plan,
      _lock_tables, _captured_in, _read_include, _is_included, _unmatched_entries, _end_rewriting, _warn_of_include,
      _uncapture_unlisted, _trigger_arguments, _capture_condition, _capture_problem}') || ARRAY[
    'SELECT ON TABLE outbox.followed_schemas, outbox.left_out_tables', 'SELECT ON TABLE outbox.captured_schemas',
    'SELECT ON TABLE outbox._captures', 'SELECT, INSERT, UPDATE, DELETE ON TABLE outbox._own_schemas',
    'SELECT ON TABLE outbox.captures']
$$;
COMMENT ON FUNCTION outbox._producer_table_rights() IS 'a part of outbox._producer_rights()';

CREATE FUNCTION outbox._subscriber_table_rights() RETURNS text[]
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
  SELECT outbox._execute_on(
    '{wait_copied, mirror, mirror_schema, unmirror, unmirror_schema, verify_table, repair, verify_mirror,
      accept_differences, repair_mirror, origin,
      _problem_of_followed}') || ARRAY[
    'SELECT ON TABLE outbox.mirrors', 'SELECT ON TABLE outbox.followed_schemas, outbox.left_out_tables']
$$;
COMMENT ON FUNCTION outbox._subscriber_table_rights() IS 'a part of outbox._subscriber_rights()';

CREATE FUNCTION outbox._monitor_table_rights() RETURNS text[]
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
  SELECT outbox._execute_on(
    '{_problem_of_followed}') || ARRAY[
    'SELECT ON TABLE outbox.followed_schemas', 'SELECT ON TABLE outbox.left_out_tables',
    'SELECT ON TABLE outbox.captured_schemas']
$$;
COMMENT ON FUNCTION outbox._monitor_table_rights() IS 'a part of outbox._monitor_rights()';

CREATE FUNCTION outbox._operator_table_rights() RETURNS text[]
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
  SELECT outbox._execute_on(
    '{avro_schema, verify_table, repair, wait_copied, mirror, mirror_schema, unmirror, unmirror_schema, verify_mirror,
      accept_differences, repair_mirror, verify_source_table, repair_source_table, mark, origin,
      _trigger_arguments, _capture_condition, _capture_problem, _problem_of_followed}') || ARRAY[
    'SELECT ON TABLE outbox.captures', 'SELECT ON TABLE outbox.mirrors',
    'SELECT ON TABLE outbox.followed_schemas, outbox.left_out_tables', 'SELECT ON TABLE outbox.source_captures']
$$;
COMMENT ON FUNCTION outbox._operator_table_rights() IS 'a part of outbox._operator_rights()';
