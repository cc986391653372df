CREATE FUNCTION outbox._capture() RETURNS trigger
LANGUAGE c AS 'MODULE_PATHNAME', 'outbox_capture_change';
COMMENT ON FUNCTION outbox._capture() IS 'enqueues the changes of a captured table';

CREATE FUNCTION outbox.capture(source regclass, topic text DEFAULT NULL, key text[] DEFAULT NULL,
                               columns text[] DEFAULT NULL, condition text DEFAULT NULL, format text DEFAULT NULL,
                               exclude text[] DEFAULT NULL, keyless boolean DEFAULT NULL) RETURNS void
LANGUAGE c VOLATILE AS 'MODULE_PATHNAME', 'outbox_capture';
COMMENT ON FUNCTION outbox.capture IS
  'publishes every change of a table from now on; for a table that is captured already, what is omitted is kept';

CREATE FUNCTION outbox._capture_in_schema(source regclass, topic text, format text, keyless boolean, also_exclude text[]) RETURNS void
LANGUAGE c VOLATILE AS 'MODULE_PATHNAME', 'outbox_capture';
COMMENT ON FUNCTION outbox._capture_in_schema IS 'outbox.capture() for outbox.capture_schema(): also_exclude is added to what the table excludes, and need not match a column yet';

CREATE FUNCTION outbox._prepare_in_schema(source regclass, topic text, format text, keyless boolean, also_exclude text[]) RETURNS void
LANGUAGE c VOLATILE AS 'MODULE_PATHNAME', 'outbox_prepare_capture';
COMMENT ON FUNCTION outbox._prepare_in_schema IS 'registers the schemas that outbox._capture_in_schema() will need, without holding a lock of the table';

CREATE FUNCTION outbox.uncapture(source regclass) RETURNS void
LANGUAGE c VOLATILE AS 'MODULE_PATHNAME', 'outbox_uncapture';
COMMENT ON FUNCTION outbox.uncapture(regclass) IS 'stops publishing the changes of a table';

CREATE FUNCTION outbox.accept_differences(source regclass) RETURNS void
LANGUAGE c VOLATILE AS 'MODULE_PATHNAME', 'outbox_accept_differences';
COMMENT ON FUNCTION outbox.accept_differences(regclass) IS
  'clears the problem of a captured table or a mirror that is meant to differ from its topic';

CREATE FUNCTION outbox._trigger_arguments(tgargs bytea) RETURNS text[]
LANGUAGE c IMMUTABLE STRICT AS 'MODULE_PATHNAME', 'outbox_trigger_arguments';
COMMENT ON FUNCTION outbox._trigger_arguments(bytea) IS 'topic, format, key, columns, rows, exclude and renamed of a row trigger, however its version has written them';

CREATE FUNCTION outbox._capture_condition(source oid) RETURNS text
LANGUAGE c STABLE STRICT AS 'MODULE_PATHNAME', 'outbox_capture_condition';
COMMENT ON FUNCTION outbox._capture_condition(oid) IS 'the condition of a captured table';
