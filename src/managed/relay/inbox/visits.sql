-- Which sources get a link of the consumer process. That link costs traffic, so only those that need it do.

CREATE TABLE outbox._source_in_need (source text PRIMARY KEY);
COMMENT ON TABLE outbox._source_in_need IS 'the sources that have subscriptions or expect answers';
CREATE TRIGGER announce AFTER INSERT OR DELETE ON outbox._source_in_need
FOR EACH ROW EXECUTE FUNCTION outbox._announce();
ALTER TABLE outbox._source_in_need ENABLE ALWAYS TRIGGER announce;
COMMENT ON TRIGGER announce ON outbox._source_in_need IS 'tells maintenance and the consumer process about changes';

CREATE VIEW outbox._sources_to_visit AS
SELECT name FROM outbox._source WHERE name IN (TABLE outbox._source_in_need);
COMMENT ON VIEW outbox._sources_to_visit IS 'the sources to which the consumer process connects';

CREATE FUNCTION outbox._note_source_in_need(name text, is_in_need boolean) RETURNS void
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
  INSERT INTO outbox._source_in_need SELECT name WHERE is_in_need ON CONFLICT DO NOTHING;
  DELETE FROM outbox._source_in_need WHERE source = name AND NOT is_in_need;
  SELECT outbox._note_source_inboxes(name, '', '', ''), outbox._note_source_answers(name, '')
  WHERE name NOT IN (TABLE outbox._sources_to_visit);
$$;
COMMENT ON FUNCTION outbox._note_source_in_need IS 'notes whether a source has subscriptions or expects answers';
