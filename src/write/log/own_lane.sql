-- A topic's own lane is a lane of its Kafka server that no other topic is hashed to. The worker gives it a producer of
-- its own. It is part of the layout, so a change keeps the order of each key.

CREATE TABLE outbox._own_lane (
  layout  integer NOT NULL,
  server  text    COLLATE "C" NOT NULL,
  lane    integer NOT NULL,
  pattern text    COLLATE "C" NOT NULL,
  PRIMARY KEY (layout, pattern)
);
COMMENT ON TABLE outbox._own_lane IS
  'the lanes of outbox._layout that are kept for one topic, or for a prefix with a "*" at its end';

CREATE TRIGGER guard_change BEFORE INSERT OR UPDATE OR DELETE ON outbox._own_lane
FOR EACH ROW EXECUTE FUNCTION outbox._guard_change();
CREATE TRIGGER guard_truncate BEFORE TRUNCATE ON outbox._own_lane
FOR EACH STATEMENT EXECUTE FUNCTION outbox._guard_change();
ALTER TABLE outbox._own_lane ENABLE ALWAYS TRIGGER guard_change, ENABLE ALWAYS TRIGGER guard_truncate;
COMMENT ON TRIGGER guard_change ON outbox._own_lane IS
  'refuses UPDATE and DELETE, leaves out what a subscription brings';
COMMENT ON TRIGGER guard_truncate ON outbox._own_lane IS 'refuses TRUNCATE';

CREATE VIEW outbox._own_lanes AS
SELECT layout, server, lane, pattern, replace(replace(pattern, '_', E'\\_'), '*', '%') AS topics,
       2 * length(rtrim(pattern, '*')) + (pattern NOT LIKE '%*')::integer AS rank
FROM outbox._own_lane;
COMMENT ON VIEW outbox._own_lanes IS 'the own lanes; topics is a pattern for LIKE, and the highest rank counts';

CREATE VIEW outbox._shared_lanes AS
SELECT layout, server,
       ARRAY(SELECT lane FROM unnest(lanes) WITH ORDINALITY AS each (lane, place)
             WHERE lane NOT IN (SELECT own.lane FROM outbox._own_lane AS own WHERE own.layout = of_all.layout)
             ORDER BY place) AS lanes
FROM outbox._layout AS of_all
OFFSET 0;
COMMENT ON VIEW outbox._shared_lanes IS 'outbox._layout without the own lanes: those that keys are hashed to';

CREATE FUNCTION outbox._warn_of_new_layout() RETURNS void
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  writers text := (SELECT string_agg(DISTINCT waits_for, '; ') FROM outbox._segment_waits() WHERE code = 'writers');
  many constant integer := 10000;  -- moving so many takes a quarter of a second
  backlog record;
BEGIN
  IF writers IS NOT NULL THEN
    RAISE WARNING USING
      MESSAGE = 'new messages of all topics wait until earlier transactions have ended',
      DETAIL = format('The segments before wait for %s.', writers),
      HINT = 'See waits_for in outbox.segments.';
  END IF;
  SELECT sum(pending) AS pending, every(is_complete) AS is_complete INTO backlog FROM outbox._pending_by_topic(NULL);
  IF backlog.pending > 0 THEN
    RAISE WARNING USING
      MESSAGE = 'new messages of all topics wait until the pending ones are published',
      DETAIL = format('Pending: %s%s. They stay in their lanes, so that each key keeps its order.',
                      CASE WHEN NOT backlog.is_complete THEN 'at least ' END, backlog.pending),
      HINT = 'Call outbox.set_own_lane() before a bulk job begins. See pending in outbox.lanes.';
  END IF;
  IF EXISTS (SELECT FROM outbox._parked OFFSET many) THEN
    RAISE WARNING USING
      MESSAGE = 'new messages of all topics wait while the parked ones are moved to their lanes',
      DETAIL = format('More than %s messages are parked. Moving 100,000 takes some seconds.', many),
      HINT = 'Call outbox.set_own_lane() before a bulk job begins. See parked in outbox.topics.';
  END IF;
END
$$;
COMMENT ON FUNCTION outbox._warn_of_new_layout() IS 'a warning if new messages have to wait for an earlier layout';

CREATE FUNCTION outbox.set_own_lane(name_or_prefix text, enabled boolean DEFAULT true) RETURNS void
LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lock_timeout = '1s'
AS $$
DECLARE
  old_layout integer;
  old_lane outbox._own_lane;
  its_server text;
  new_lane integer;
BEGIN
  PERFORM outbox._check_pattern(name_or_prefix);
  IF enabled IS NULL THEN
    RAISE null_value_not_allowed USING
      MESSAGE = 'enabled must not be null',
      DETAIL = format('Nothing is changed for "%s".', name_or_prefix),
      HINT = 'Pass true for a lane of its own, or false to share the lanes of the other topics.';
  END IF;
  PERFORM outbox._require_read_committed('outbox.set_own_lane()', 'not show what the lanes are now');
  PERFORM outbox._lock_lanes();
  old_layout := outbox._current_layout();
  its_server := outbox._server_of(name_or_prefix);
  SELECT * INTO old_lane FROM outbox._own_lane WHERE layout = old_layout AND pattern = name_or_prefix;

  IF NOT enabled AND old_lane IS NULL THEN
    RAISE NOTICE USING
      MESSAGE = format('no lane was set for "%s"', name_or_prefix),
      DETAIL = 'A lane is given up under the same name or prefix that it was set for.',
      HINT = 'See own_lane in outbox.topics.';
    RETURN;
  ELSIF enabled AND old_lane.server = its_server THEN
    RETURN;
  ELSIF enabled THEN
    new_lane := (outbox._free_lanes(NULL))[1];
    IF new_lane IS NULL THEN
      RAISE configuration_limit_exceeded USING
        MESSAGE = format('there is no free lane for "%s"', name_or_prefix),
        DETAIL = format('A database has at most outbox.max_lanes lanes, which is %s.',
                        current_setting('outbox.max_lanes')),
        HINT = 'Let several topics share a lane by a prefix, or raise outbox.max_lanes and restart the server.';
    END IF;
  END IF;

  INSERT INTO outbox._layout (layout, server, lanes)
  SELECT old_layout + 1, server,
         array_remove(lanes, old_lane.lane) || ARRAY(SELECT new_lane WHERE enabled AND server = its_server)
  FROM outbox._layout WHERE layout = old_layout;
  INSERT INTO outbox._own_lane (layout, server, lane, pattern)
  SELECT old_layout + 1, server, lane, pattern
  FROM outbox._own_lane WHERE layout = old_layout AND pattern <> name_or_prefix
  UNION ALL
  SELECT old_layout + 1, its_server, new_lane, name_or_prefix WHERE enabled;
  IF EXISTS (SELECT FROM outbox._segment) THEN
    PERFORM outbox._open_segment();
    PERFORM outbox._warn_of_new_layout();
  END IF;
END
$$;
COMMENT ON FUNCTION outbox.set_own_lane(text, boolean) IS
  'gives a topic, or all with a prefix that ends in "*", a lane and a producer of its own, so that it delays no other';
