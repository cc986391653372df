-- Watched groups: the consumer process copies their committed offsets, and nothing is written for a message.

CREATE FUNCTION outbox.watch_group(topic text, "group" text) RETURNS void
LANGUAGE sql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
  SELECT outbox._check_topic_name($1), outbox._check_name('group', $2);
  INSERT INTO outbox._watched_group (topic, name) VALUES ($1, $2) ON CONFLICT DO NOTHING;
$$;
COMMENT ON FUNCTION outbox.watch_group(text, text) IS 'messages below the committed offsets of this consumer group are delivered to it; outbox.consumer_groups shows its lag';

CREATE FUNCTION outbox.unwatch_group(topic text, "group" text) RETURNS boolean
LANGUAGE sql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$ WITH gone AS (DELETE FROM outbox._watched_group g WHERE g.topic = $1 AND g.name = $2 RETURNING 1) SELECT EXISTS (TABLE gone) $$;
COMMENT ON FUNCTION outbox.unwatch_group(text, text) IS 'takes outbox.watch_group() back; false if the group was not watched';

-- A partition without a leader keeps the offsets that it had.
CREATE FUNCTION outbox._note_group(version uuid, answer jsonb, error text) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  its outbox._watched_group := (SELECT g FROM outbox._watched_group g WHERE g.version = $1);
BEGIN
  its.error := nullif($3, '');
  IF answer <> '[]' THEN
    SELECT array_agg(CASE WHEN a.end_offset IS NULL THEN its.committed[a.partition + 1] ELSE a.committed END ORDER BY a.partition),
           array_agg(coalesce(a.end_offset, its.end_offset[a.partition + 1]) ORDER BY a.partition)
    INTO its.committed, its.end_offset FROM jsonb_populate_recordset(NULL::outbox._answer, answer) a;
  END IF;
  PERFORM FROM outbox._watched_group g WHERE g.version = $1 AND g IS DISTINCT FROM its FOR NO KEY UPDATE SKIP LOCKED;
  IF FOUND THEN
    UPDATE outbox._watched_group g SET committed = its.committed, end_offset = its.end_offset, error = its.error WHERE g.version = $1;
  END IF;
END
$$;
COMMENT ON FUNCTION outbox._note_group IS 'stores what Kafka has told of a group, if that is new';
