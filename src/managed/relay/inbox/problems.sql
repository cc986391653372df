-- The alerts and metrics of the subscriptions at sources. The consumer process copies them here every few seconds.

CREATE TABLE outbox._source_inbox (
  source        text        NOT NULL,
  name          text        NOT NULL,
  seen_at       timestamptz NOT NULL,
  consumed      bigint,
  deduplicated  bigint,
  lag           bigint,
  waiting       bigint,
  held          bigint,
  dead          bigint,
  waiting_since timestamptz,
  ignored       bigint,
  PRIMARY KEY (source, name)
);
COMMENT ON TABLE outbox._source_inbox IS 'the figures of outbox.subscriptions at each source';

CREATE TABLE outbox._source_inbox_problem (
  source   text        NOT NULL,
  name     text        NOT NULL,
  code     text        NOT NULL,
  since    timestamptz NOT NULL,
  worse_at timestamptz,
  text     text        NOT NULL,
  PRIMARY KEY (source, name, code)
);
COMMENT ON TABLE outbox._source_inbox_problem IS
  'the problems of the subscriptions at each source, and under its own name why it cannot be read for';

CREATE TABLE outbox._source_answer (
  source       text        NOT NULL,
  topic        text        COLLATE "C" NOT NULL,
  consumer     text        NOT NULL,
  seen_at      timestamptz NOT NULL,
  late         bigint,
  failed       bigint,
  has_outcomes boolean,
  PRIMARY KEY (source, topic, consumer)
);
COMMENT ON TABLE outbox._source_answer IS 'the figures of outbox.expected_acks at each source';

DO $$
DECLARE
  name text;
BEGIN
  FOREACH name IN ARRAY ARRAY['outbox._source_inbox', 'outbox._source_inbox_problem', 'outbox._source_answer',
                              'outbox._source_in_need'] LOOP
    PERFORM pg_extension_config_dump(name::regclass, 'WHERE false');
    EXECUTE format(
      'CREATE TRIGGER ignore_replicated BEFORE INSERT OR UPDATE OR DELETE ON %1$s
       FOR EACH ROW EXECUTE FUNCTION outbox._ignore_replicated();
       ALTER TABLE %1$s ENABLE ALWAYS TRIGGER ignore_replicated;
       COMMENT ON TRIGGER ignore_replicated ON %1$s IS ''leaves out what logical replication brings'';', name);
  END LOOP;
END
$$;

CREATE FUNCTION outbox._rows_of_source(json_bytes bytea) RETURNS jsonb
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp
AS $$ SELECT coalesce(nullif(outbox._text(json_bytes), ''), '[]')::jsonb $$;
COMMENT ON FUNCTION outbox._rows_of_source IS 'the JSON array that a source has sent';

-- Without `figures` the source could not be asked. Its problems stay then, since nothing says that their causes have
-- ended. Its clock is not ours, so a time counts only if it is finite and in the past.
CREATE FUNCTION outbox._note_source_inboxes(of_source text, figures bytea, problems bytea, trouble text) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  most_subscriptions constant integer := 100;
  most_expectations constant integer := 500;
  long_ago constant timestamptz := '2000-01-01 UTC';
BEGIN
  DELETE FROM outbox._source_inbox WHERE source = of_source;
  IF trouble <> '' THEN
    INSERT INTO outbox._source_inbox_problem
    VALUES (of_source, of_source, 'subscription_failing', now(), NULL, 'its inboxes are not filled: ' || trouble)
    ON CONFLICT (source, name, code) DO UPDATE SET text = excluded.text;
  ELSE
    DELETE FROM outbox._source_inbox_problem WHERE source = of_source AND name = of_source;
  END IF;
  IF figures IS NULL THEN
    RETURN;
  END IF;
  INSERT INTO outbox._source_inbox
  SELECT of_source, outbox._name_at_source(of_source, convert_to(subscription, 'UTF8')), now(), consumed, deduplicated,
         lag, waiting, held, dead, CASE WHEN waiting_since > long_ago THEN least(waiting_since, now()) END, ignored
  FROM jsonb_to_recordset(outbox._rows_of_source(figures))
    AS told (subscription text, consumed bigint, deduplicated bigint, lag bigint, waiting bigint, held bigint,
             dead bigint, waiting_since timestamptz, ignored bigint)
  LIMIT most_subscriptions
  ON CONFLICT DO NOTHING;
  DELETE FROM outbox._source_inbox_problem WHERE source = of_source AND name <> of_source;
  INSERT INTO outbox._source_inbox_problem
  SELECT of_source, outbox._name_at_source(of_source, convert_to(subscription, 'UTF8')), code,
         least(greatest(since, long_ago), now()), CASE WHEN worse_at > long_ago THEN least(worse_at, now()) END,
         format('%s (in source "%s"; follow any advice in that database, unless it names the relay)',
                left(reason, 1000), of_source)
  FROM jsonb_to_recordset(outbox._rows_of_source(problems))
    AS told (subscription text, code text, since timestamptz, worse_at timestamptz, reason text)
  WHERE code IN ('dead_records', 'subscription_stopped', 'subscription_failing', 'subscription_stalled', 'inbox_full',
                 'inbox_unattended', 'ack_late')
  LIMIT 6 * most_subscriptions + most_expectations
  ON CONFLICT DO NOTHING;
END
$$;
COMMENT ON FUNCTION outbox._note_source_inboxes IS 'stores what a source has told of its subscriptions, or why not';

-- An outage of Kafka is one cause, for the workers and for all subscriptions.
CREATE VIEW outbox._source_inbox_problems (code, subject, since, text, worse_at, broken, needs) AS
SELECT code, name, since, text, worse_at,
       CASE WHEN is_of_kafka THEN 'server ' || outbox._default_server()
            WHEN code IN ('subscription_stopped', 'subscription_failing', 'inbox_full', 'inbox_unattended')
            THEN code || ' ' || name END,
       CASE WHEN name = source THEN ARRAY['database', 'source ' || source]
            WHEN code = 'subscription_stalled'
              THEN ARRAY['server ' || outbox._default_server(), 'subscription_failing ' || name, 'inbox_full ' || name,
                         'inbox_unattended ' || name]
            WHEN code = 'subscription_failing' THEN ARRAY['server ' || outbox._default_server()] END
FROM outbox._source_inbox_problem,
     LATERAL (SELECT code = 'subscription_failing' AND outbox._are_words_of_server(text)) AS cause (is_of_kafka)
WHERE source IN (TABLE outbox._sources_to_visit);
COMMENT ON VIEW outbox._source_inbox_problems IS 'the rows of outbox._problems about the subscriptions of sources';
