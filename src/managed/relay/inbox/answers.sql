-- What a relay knows of the answers that its sources expect: figures for metrics, and enough to warn an operator.

-- `answers` is NULL while the source is away. Its counts are unknown then, but the warnings still need its topics.
CREATE FUNCTION outbox._note_source_answers(of_source text, answers bytea) RETURNS void
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
  UPDATE outbox._source_answer SET late = NULL, failed = NULL WHERE source = of_source AND answers IS NULL;
  DELETE FROM outbox._source_answer WHERE source = of_source AND answers IS NOT NULL;
  INSERT INTO outbox._source_answer
  SELECT of_source, left(topic, 249), left(consumer, 255), now(), late, failed, has_outcomes
  FROM jsonb_to_recordset(outbox._rows_of_source(answers))
    AS told (topic text, consumer text, late bigint, failed bigint, has_outcomes boolean)
  LIMIT 500  -- A source can have no more.
  ON CONFLICT DO NOTHING;
$$;
COMMENT ON FUNCTION outbox._note_source_answers IS 'stores what a source has told of the answers that it expects';

CREATE FUNCTION outbox._warn_of_discard_for_sources(of_topic text) RETURNS void
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
  SELECT outbox._warn_of_untold_discard(format('source "%s" expects answers for topic "%s"', min(source), of_topic))
  FROM outbox._source_answer
  WHERE topic = of_topic AND NOT has_outcomes
  HAVING count(*) > 0
$$;
COMMENT ON FUNCTION outbox._warn_of_discard_for_sources IS 'a warning if a source will not learn of a discard';

CREATE FUNCTION outbox._warn_of_redirect_for_sources(from_topic text, to_topic text) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  name constant text := (SELECT min(source) FROM outbox._source_answer WHERE topic IN (from_topic, to_topic));
BEGIN
  IF name IS NOT NULL THEN
    RAISE WARNING USING
      MESSAGE = format('messages of source "%s" do not get the expectations of topic "%s"', name, to_topic),
      DETAIL = format('They keep those that topic "%s" had when they were enqueued, and no others.', from_topic),
      HINT = 'To get those of the new topic, discard the messages instead, and enqueue them again in the source.';
  END IF;
END
$$;
COMMENT ON FUNCTION outbox._warn_of_redirect_for_sources IS 'a warning if a resend to another topic meets expectations';
