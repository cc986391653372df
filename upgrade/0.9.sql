-- What has changed since 0.9, other than functions and views.

CREATE TABLE outbox._set_aside_rule (
  kind       text        NOT NULL,
  name       text        NOT NULL,
  value      jsonb       NOT NULL,
  schema     jsonb,
  is_foreign boolean     NOT NULL,
  reason     text        NOT NULL,
  since      timestamptz NOT NULL DEFAULT clock_timestamp(),
  PRIMARY KEY (kind, name)
);
COMMENT ON TABLE outbox._set_aside_rule IS
  'the saved rules that this relay could not load; schema: the text of one that sets a schema, as it is saved; '
  'is_foreign: its id is of a registry that this relay does not have';
SELECT pg_extension_config_dump('outbox._set_aside_rule', '');
CREATE TRIGGER announce AFTER INSERT OR UPDATE OR DELETE ON outbox._set_aside_rule
FOR EACH ROW EXECUTE FUNCTION outbox._announce();
CREATE TRIGGER ignore_replicated BEFORE INSERT OR UPDATE OR DELETE ON outbox._set_aside_rule
FOR EACH ROW EXECUTE FUNCTION outbox._ignore_replicated();
ALTER TABLE outbox._set_aside_rule ENABLE ALWAYS TRIGGER announce, ENABLE ALWAYS TRIGGER ignore_replicated;
COMMENT ON TRIGGER announce ON outbox._set_aside_rule IS 'tells the relay process about changes';
COMMENT ON TRIGGER ignore_replicated ON outbox._set_aside_rule IS
  'leaves out what a subscription brings from another server';

ALTER TABLE outbox._held_at_source ADD COLUMN lacks_room boolean NOT NULL DEFAULT true;

DROP FUNCTION IF EXISTS outbox._load_rule, outbox._load_schema, outbox._present_schemas;

ALTER TABLE outbox._rule_keeping
  ADD COLUMN is_failing boolean NOT NULL DEFAULT false, ADD COLUMN own_files jsonb, ADD COLUMN note jsonb,
  ADD COLUMN holds_files boolean NOT NULL DEFAULT false;
COMMENT ON COLUMN outbox._rule_keeping.is_failing IS 'the problem is a failure, and no wait';
COMMENT ON COLUMN outbox._rule_keeping.own_files IS 'the rules that the files have set, until the first look';
COMMENT ON COLUMN outbox._rule_keeping.note IS 'which options came from files, as it is to be saved';
COMMENT ON COLUMN outbox._rule_keeping.holds_files IS 'what the files change is not saved before this relay is ready';

DROP FUNCTION IF EXISTS outbox._note_acked_in_time;

ALTER TABLE outbox._source_inbox ADD COLUMN ignored bigint;
