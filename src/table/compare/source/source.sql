-- outbox.verify_source_table() and outbox.repair_source_table(). table.hpp tells how they reach the rows.

CREATE FUNCTION outbox.verify_source_table(source text, table_name text, OUT rows bigint, OUT missing bigint,
                                           OUT stale bigint, OUT extra bigint, OUT missing_keys text[],
                                           OUT stale_keys text[], OUT extra_keys text[])
LANGUAGE c VOLATILE SET search_path = pg_catalog, pg_temp SET jit = off
AS 'MODULE_PATHNAME', 'outbox_verify_source_table';
COMMENT ON FUNCTION outbox.verify_source_table IS 'outbox.verify_table() for a captured table of a source';

CREATE PROCEDURE outbox.repair_source_table(source text, table_name text, deletes boolean DEFAULT false)
LANGUAGE c AS 'MODULE_PATHNAME', 'outbox_repair_source_table';
COMMENT ON PROCEDURE outbox.repair_source_table IS 'outbox.repair() for a captured table of a source';

-- A claim stops neither a full clone, which has the origin of the holder, nor a dump without data, which has the
-- triggers and does not follow. Neither can know that it is a clone, but a relay that fetches from both sees it.
CREATE VIEW outbox._rival_captures AS
WITH running AS MATERIALIZED (
  SELECT source, capture.relation, capture.topic, relay.since, followed.origin,
         EXISTS (SELECT FROM unnest(followed.topics) AS described
                 WHERE starts_with(capture.topic, left(described, -length('_tables')))) AS is_followed
  FROM outbox._source_capture AS capture
  JOIN outbox._source_states() AS relay ON relay.name = capture.source
  LEFT JOIN outbox._followed_source AS followed USING (source)
  WHERE relay.state = 'running')
SELECT its.source, its.relation, max(greatest(its.since, other.since)) AS since,
       format('source "%s" follows a schema with the same topic, so one of the two may be a clone that overwrites the '
              'other''s rows. If so, call outbox.drop_source() for the clone, and then outbox.repair_source_table() '
              'with deletes for the original. Otherwise give each source its own topics.', min(other.source)) AS problem
FROM running AS its
JOIN running AS other ON other.topic = its.topic AND other.source <> its.source
WHERE other.is_followed AND (NOT its.is_followed OR its.origin = other.origin)
GROUP BY its.source, its.relation;
COMMENT ON VIEW outbox._rival_captures IS 'the tables of sources that publish to a topic which another source follows';

-- A relay that does not hold a source does not look at its tables either.
CREATE VIEW outbox.source_captures AS
SELECT capture.source,
       capture.name AS table_name,
       capture.topic COLLATE "default" AS topic,
       capture.has_key,
       CASE WHEN its.state = 'running' THEN nullif(concat_ws(' Also: ', rival.problem, capture.problem), '')
            ELSE format('its problem is not known, since the source is %s; see outbox.sources', its.state)
       END AS problem
FROM outbox._source_capture AS capture
LEFT JOIN outbox._rival_captures AS rival USING (source, relation)
JOIN outbox.sources AS its ON its.name = capture.source;
COMMENT ON VIEW outbox.source_captures IS 'the captured tables of sources, as the relay has last seen them';
COMMENT ON COLUMN outbox.source_captures.source IS 'its name in outbox.sources';
COMMENT ON COLUMN outbox.source_captures.table_name IS 'the table, with its schema';
COMMENT ON COLUMN outbox.source_captures.topic IS 'Kafka topic of its messages';
COMMENT ON COLUMN outbox.source_captures.has_key IS 'false: its changes are events, and it cannot be compared';
COMMENT ON COLUMN outbox.source_captures.problem IS
  'why the topic may differ from the table, and what puts it right; NULL: no reason is known';

-- Only the log of the relay that has held the source all the time has every key that changed during a comparison.
CREATE FUNCTION outbox._require_held(source text, held_since timestamptz) RETURNS timestamptz
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
DECLARE
  its record;
BEGIN
  SELECT state, reason, since INTO its FROM outbox.sources WHERE name = source;
  IF NOT FOUND THEN
    RAISE undefined_object USING
      MESSAGE = format('there is no source "%s"', source),
      DETAIL = 'outbox.add_source() was not called for this name.',
      HINT = 'See outbox.sources.';
  ELSIF its.state <> 'running' OR its.since <> held_since THEN
    RAISE object_not_in_prerequisite_state USING
      MESSAGE = format('this relay does not hold source "%s", or has lost it during the call', source),
      DETAIL = format('Its state is %s.', concat_ws(': ', its.state, its.reason)),
      HINT = 'Call the function again, on the relay where outbox.sources shows it as running.';
  END IF;
  RETURN its.since;
END
$$;
COMMENT ON FUNCTION outbox._require_held IS 'since when this relay holds a source; an error unless since that time';

-- The source has a difference for its dead letters already, and names the `other` table that it has on the topic.
CREATE FUNCTION outbox._begin_source_repair(source_name text, its_topic text, other text, deletes boolean)
RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
BEGIN
  PERFORM outbox._settle_dead_rows(its_topic, source_name) WHERE other IS NULL;
  other := coalesce(other, (SELECT min(name) FROM outbox._topic_tables
                            WHERE topic = its_topic COLLATE "C" AND relayed_from IS DISTINCT FROM source_name));
  IF other IS NOT NULL AND deletes THEN
    RAISE object_not_in_prerequisite_state USING
      MESSAGE = format('table %s is captured to topic "%s", too', other, its_topic),
      DETAIL = 'Its rows would be deleted from the topic.',
      HINT = 'Leave out deletes, or capture one of the two to another topic.';
  END IF;
END
$$;
COMMENT ON FUNCTION outbox._begin_source_repair IS 'the relay''s part of outbox._begin_repair()';

-- `message` and `advice` are empty if the table has no problem left. The relay's next look would tell only later.
CREATE FUNCTION outbox._end_source_repair(source_name text, table_name text, undeleted bigint, message text,
                                          advice text) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  UPDATE outbox._source_capture SET problem = nullif(message, '') || '. ' || advice
  WHERE (source, name) = (source_name, table_name) AND problem IS NOT NULL;
  IF undeleted > 0 THEN
    RAISE WARNING USING
      MESSAGE = format('the topic has %s without a row in table %s', outbox._plural(undeleted, 'key'), table_name),
      DETAIL = 'They are not deleted, since another database may feed the same topic.',
      HINT = format('To delete all of them, run: CALL outbox.repair_source_table(%L, %L, deletes => true);',
                    source_name, table_name);
  ELSIF message <> '' THEN
    RAISE WARNING USING MESSAGE = message, HINT = advice;
  END IF;
END
$$;
COMMENT ON FUNCTION outbox._end_source_repair IS 'warns of what a repair has left';
