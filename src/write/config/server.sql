-- A Kafka cluster is a foreign server of this wrapper.

CREATE FUNCTION outbox._kafka_options(options text[], catalog oid) RETURNS void
LANGUAGE c STABLE STRICT AS 'MODULE_PATHNAME', 'outbox_kafka_options';
COMMENT ON FUNCTION outbox._kafka_options(text[], oid) IS
  'checks options of a Kafka server or user mapping with librdkafka';

CREATE FOREIGN DATA WRAPPER outbox_kafka VALIDATOR outbox._kafka_options;
COMMENT ON FOREIGN DATA WRAPPER outbox_kafka IS
  'Kafka clusters: options of a server are librdkafka''s own property names; secrets go into the user mapping of the '
  'server''s owner';

CREATE FUNCTION outbox._default_server() RETURNS text
LANGUAGE c STABLE STRICT AS 'MODULE_PATHNAME', 'outbox_default_server';
COMMENT ON FUNCTION outbox._default_server() IS 'the setting outbox.server';

CREATE FUNCTION outbox._this_database() RETURNS text
LANGUAGE c STABLE AS 'MODULE_PATHNAME', 'outbox_this_database';
COMMENT ON FUNCTION outbox._this_database() IS
  'the option outbox.database of foreign servers that are this database''s own';
