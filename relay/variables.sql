-- Sets outbox up from the OUTBOX_ variables. outbox-relay runs this file at each start. The official image runs it only when it has
-- made a new data directory, so the copy of a relay's volume does not add its source again.

-- variables.sh has checked that the values are UTF-8, whatever encoding the database has.
\encoding UTF8
\set kafka `printenv OUTBOX_KAFKA`
\set properties `printenv OUTBOX_KAFKA_PROPERTIES`
\set source `printenv OUTBOX_SOURCE`
\set source_name `printenv OUTBOX_SOURCE_NAME`
\set source_identity `printenv OUTBOX_SOURCE_IDENTITY`
\set read_topics `printenv OUTBOX_READ_TOPICS`

-- The statements below hold passwords, so the server must not log them, even if they fail.
SET log_statement = none;
SET log_min_error_statement = panic;
SET log_min_duration_statement = -1;
SET log_min_duration_sample = -1;
SET log_transaction_sample_rate = 0;

SELECT :'kafka' <> '' AS has_kafka, :'properties' <> '' AS has_properties, :'source' <> '' AS has_source,
       :'kafka' || :'properties' || :'source' <> '' AS has_any \gset

BEGIN;
\if :has_any
  CREATE EXTENSION IF NOT EXISTS outbox;
\endif
\if :has_kafka
  -- A file may have a broker on each line, and the second one would be taken for a property.
  SELECT * FROM outbox.configure_kafka('bootstrap.servers=' ||
                                       CASE WHEN strpos(:'kafka', '=') > 0 THEN :'kafka'
                                            ELSE regexp_replace(:'kafka', '[\s,]*\n[\s,]*', ',', 'g') END);
\endif
\if :has_properties
  SELECT * FROM outbox.configure_kafka(:'properties');
\endif
\if :has_source
  -- With an error psql shows the line of the call, so the password has a line of its own.
  SELECT FROM outbox.add_source(coalesce(nullif(:'source_name', ''), 'default'),
                                :'source',
                                :'source_identity');
  SELECT FROM outbox.allow_reading(coalesce(nullif(:'source_name', ''), 'default'),
                                   array_remove(regexp_split_to_array(:'read_topics', '[][:space:],;{}"''[]+'), ''));
\endif
COMMIT;
