CREATE FUNCTION outbox.configure_kafka(properties text, server name DEFAULT 'kafka')
RETURNS TABLE (line integer, property text, outcome text, note text)
LANGUAGE c VOLATILE AS 'MODULE_PATHNAME', 'outbox_configure_kafka';
COMMENT ON FUNCTION outbox.configure_kafka(text, name) IS 'makes or changes a Kafka server and its user mapping from the text of a client.properties, and tells what became of each line; options that the text does not name are kept';
