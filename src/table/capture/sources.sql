-- The captured tables of sources (src/managed/relay/captures.hpp).

CREATE TABLE outbox._source_capture (
  source   text    NOT NULL,
  relation bigint  NOT NULL,
  name     text    NOT NULL,
  topic    text    COLLATE "C" NOT NULL,
  has_key  boolean NOT NULL,
  is_lost  boolean NOT NULL DEFAULT false,
  problem  text,
  since    timestamptz,
  is_tended boolean NOT NULL DEFAULT false,
  PRIMARY KEY (source, relation)
);
COMMENT ON TABLE outbox._source_capture IS 'the captured tables of sources, as the relay has seen them last; relation: the OID there; is_lost: its topic was created anew, and the source does not know yet';
CREATE TRIGGER announce AFTER INSERT OR UPDATE OF topic, has_key OR DELETE ON outbox._source_capture FOR EACH ROW EXECUTE FUNCTION outbox._announce();
CREATE TRIGGER ignore_replicated BEFORE INSERT OR UPDATE OR DELETE ON outbox._source_capture FOR EACH ROW EXECUTE FUNCTION outbox._ignore_replicated();
ALTER TABLE outbox._source_capture ENABLE ALWAYS TRIGGER announce, ENABLE ALWAYS TRIGGER ignore_replicated;
COMMENT ON TRIGGER announce ON outbox._source_capture IS 'tells the worker that a topic may have to be created';
COMMENT ON TRIGGER ignore_replicated ON outbox._source_capture IS 'leaves out what a subscription brings from another server';

CREATE FUNCTION outbox._topic_news(source text) RETURNS jsonb
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
DECLARE
  differences jsonb := (
    SELECT coalesce(jsonb_agg(jsonb_build_object('id', id, 'topic', topic, 'cause', cause) ORDER BY id), '[]')
    FROM outbox._difference
    JOIN outbox._topic_tables USING (topic, name)
    WHERE relayed_from = _topic_news.source);
BEGIN
  RETURN (
    SELECT jsonb_build_object(
      'lost', coalesce(jsonb_agg(topic) FILTER (WHERE is_lost), '[]'),
      'schemas', coalesce(jsonb_object_agg(topic, derived.hashes), '{}'),
      'retention', coalesce(jsonb_object_agg(topic, retention) FILTER (WHERE retention IS NOT NULL), '{}'),
      'differences', differences)
    FROM outbox._source_capture AS capture
    LEFT JOIN outbox._found_topic USING (topic),
         LATERAL (SELECT coalesce(jsonb_object_agg(part, coalesce(hash, '')), '{}') AS hashes
                  FROM outbox._topic_schema AS used
                  JOIN outbox._schema USING (id),
                       substring(encode(schema, 'escape') FROM '"outbox[.]derived"[ :]*"([0-9a-f]+)"') AS hash
                  WHERE used.topic = capture.topic AND used.type = '') AS derived
    WHERE capture.source = _topic_news.source);
END
$$;
COMMENT ON FUNCTION outbox._topic_news IS 'what the worker has found in Kafka about the topics of a source''s captured tables, and which derived schemas they have';

CREATE FUNCTION outbox._note_source_captures(source text, news jsonb, tables jsonb, after bigint, reached bigint, problems jsonb) RETURNS SETOF text
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
#variable_conflict use_column
BEGIN
  IF $3 IS NOT NULL AND EXISTS (SELECT FROM outbox._source s WHERE s.name = $1) THEN
    DELETE FROM outbox._source_capture c WHERE c.source = $1 AND c.relation NOT IN (SELECT (t -> 0)::bigint FROM jsonb_array_elements($3) t);
    -- The worker and the alerts read these rows for all sources at once, so no value may fail there.
    INSERT INTO outbox._source_capture AS c
    SELECT _note_source_captures.source, (t -> 0)::bigint, left(t ->> 1, 300), t ->> 2, (t -> 3)::boolean
    FROM jsonb_array_elements(tables) AS t
    WHERE (t ->> 2) COLLATE "C" ~ '^[a-zA-Z0-9._-]+$' AND length(t ->> 2) <= 249
    ON CONFLICT (source, relation) DO UPDATE SET name = excluded.name, topic = excluded.topic, has_key = excluded.has_key
    WHERE (c.name, c.topic, c.has_key) <> (excluded.name, excluded.topic, excluded.has_key);
    RETURN QUERY SELECT topic COLLATE "default" FROM outbox._source_capture WHERE source = _note_source_captures.source;
  END IF;
  UPDATE outbox._source_capture c SET is_lost = false WHERE c.source = $1 AND c.is_lost AND $2 -> 'lost' ? c.topic;
  -- An open transaction that has met the same cause has locked its row, and the source is told again.
  DELETE FROM outbox._difference
  WHERE id IN (SELECT id FROM outbox._difference
               WHERE id IN (SELECT told.id FROM jsonb_to_recordset(news -> 'differences') AS told (id uuid))
               FOR UPDATE SKIP LOCKED);
  UPDATE outbox._source_capture AS its
  SET problem = told.problem, is_tended = told.is_tended,
      since = CASE WHEN its.problem IS NULL OR its.is_tended THEN clock_timestamp() ELSE its.since END
  FROM (SELECT source, relation, left(problems ->> relation::text, 10000) AS problem,
               problems ? ('tended ' || relation) AS is_tended
        FROM outbox._source_capture
        WHERE source = _note_source_captures.source
          AND relation > after AND (reached = 0 OR relation <= reached)) AS told
  WHERE (its.source, its.relation) = (told.source, told.relation)
    AND (its.problem, its.is_tended) IS DISTINCT FROM (told.problem, told.is_tended);
  PERFORM outbox._wake_alerts() WHERE FOUND;
  PERFORM outbox._note_report(_note_source_captures.source, problems -> 'follow', problems -> 'pulse');
END
$$;
COMMENT ON FUNCTION outbox._note_source_captures IS 'stores an answer of outbox._captured_tables() of a source, and returns the topics if it has the tables';
