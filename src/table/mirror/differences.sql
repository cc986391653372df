-- A mirror stores a *difference* when it can know that its table may differ from its topic. causes.sql has the causes
-- and their words. As with a capture (src/table/capture/problem/difference.sql), a repair claims differences when it
-- begins and clears those at its end, so one that comes up meanwhile stays.

CREATE TABLE outbox._mirror_difference (
  id          uuid        PRIMARY KEY DEFAULT gen_random_uuid(),
  mirror      text        COLLATE "C" NOT NULL,
  cause       text        NOT NULL,
  subject     text,
  other       text,
  since       timestamptz NOT NULL DEFAULT clock_timestamp(),
  is_claimed  boolean     NOT NULL DEFAULT false,
  is_accepted boolean     NOT NULL DEFAULT false,
  column_number smallint  -- see table/follow/copy/needed_columns.sql
);
CREATE INDEX _mirror_difference_mirror ON outbox._mirror_difference (mirror);
COMMENT ON TABLE outbox._mirror_difference IS
  'why the table of a mirror may differ from its topic. cause: a name in outbox._mirror_causes; subject and other: '
  'for its description; is_accepted: it is kept only so that later records do not bring it up again';

-- Nothing waits here, since a consumer process calls it. It does nothing for a subscription that is no mirror. Above
-- READ COMMITTED the snapshot may show a difference that a repair has cleared, so a new one is always stored.
CREATE FUNCTION outbox._mirror_differs(mirror text, cause text, subject text DEFAULT NULL, other text DEFAULT NULL)
RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
#variable_conflict use_variable
DECLARE
  most_of_a_cause constant integer := 1000;
  sees_present constant boolean := current_setting('transaction_isolation') = 'read committed';
BEGIN
  INSERT INTO outbox._mirror_difference (mirror, cause, subject, other)
  SELECT its.name, cause, subject, other
  FROM outbox._mirror AS its
  JOIN outbox._mirror_causes AS listed ON listed.cause = cause AND (its.key <> '{}' OR NOT listed.needs_key)
  WHERE its.name = mirror
    AND NOT (SELECT count(*) >= most_of_a_cause
                    OR bool_or(stored.subject IS NOT DISTINCT FROM subject
                               AND (stored.is_accepted OR sees_present AND NOT stored.is_claimed)) IS TRUE
             FROM outbox._mirror_difference AS stored
             WHERE stored.mirror = mirror AND stored.cause = cause);
  IF FOUND THEN
    PERFORM outbox._wake_alerts();
  END IF;
END
$$;
COMMENT ON FUNCTION outbox._mirror_differs IS 'stores a difference of a mirror, unless it has that one already';

-- ---- signs in the records (signs.hpp)

-- The first origin that a mirror meets counts as accepted.
CREATE FUNCTION outbox._note_origins(mirror text, origins text[]) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
#variable_conflict use_variable
DECLARE
  known text[] := ARRAY(SELECT stored.subject
                        FROM outbox._mirror_difference AS stored
                        WHERE stored.mirror = mirror AND stored.cause = 'second_origin'
                        ORDER BY stored.since);
BEGIN
  IF origins <@ known OR outbox._require_origins(mirror, origins) THEN
    RETURN;
  ELSIF known = '{}' THEN
    INSERT INTO outbox._mirror_difference (mirror, cause, subject, is_accepted)
    VALUES (mirror, 'second_origin', origins[1], true);
    known := origins[1:1];
  END IF;
  PERFORM outbox._mirror_differs(mirror, 'second_origin', origin, known[1])
  FROM unnest(origins) AS origin
  WHERE origin <> ALL (known);
END
$$;
COMMENT ON FUNCTION outbox._note_origins IS 'a batch had records with these values of the header outbox-origin';

-- A rename at the original looks like a field that ends and one that begins. Partitions are read in any order, so only
-- a later record counts.
CREATE FUNCTION outbox._note_fields(mirror text, names text[], time_ms bigint) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  before outbox._mirror;
  begun text[];
  ended text[];
BEGIN
  SELECT * INTO before FROM outbox._mirror WHERE name = mirror;
  IF names = '{}' OR names = before.fields OR time_ms <= before.fields_ms THEN
    RETURN;
  END IF;
  UPDATE outbox._mirror SET fields = names, fields_ms = time_ms WHERE name = mirror;
  begun := ARRAY(SELECT field FROM unnest(names) AS field
                 WHERE field <> ALL (before.fields) AND field = ANY (before.left_out));
  ended := ARRAY(SELECT field FROM unnest(outbox._renamed(before.fields, before.former_names)) AS field
                 WHERE field = ANY (before.column_names)
                   AND field <> ALL (outbox._renamed(names, before.former_names)));
  -- A renamed column keeps its place among the others.
  PERFORM outbox._mirror_differs(mirror, 'column_replaced', ended[place], begun[least(place, cardinality(begun))])
  FROM generate_subscripts(ended, 1) AS place
  WHERE begun <> '{}';
END
$$;
COMMENT ON FUNCTION outbox._note_fields IS 'the newest whole row of a batch had these fields';

-- ---- signs in the offsets

-- The gaps that a new mirror meets hide no delete of a row that it has written, unless it takes that long to fill.
CREATE FUNCTION outbox._note_gap(mirror text, retention_ms bigint) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  IF (SELECT consumed = 0 FROM outbox._subscription WHERE name = mirror) THEN
    UPDATE outbox._mirror SET reads_since = now()
    WHERE name = (SELECT name FROM outbox._mirror WHERE name = mirror FOR NO KEY UPDATE SKIP LOCKED);
  ELSIF (SELECT extract(epoch FROM now() - reads_since) * 1000 > retention_ms FROM outbox._mirror WHERE name = mirror)
  THEN
    PERFORM outbox._mirror_differs(mirror, 'deletes_missed');
  END IF;
END
$$;
COMMENT ON FUNCTION outbox._note_gap IS 'a gap follows a record that is older than delete.retention.ms (gaps.hpp)';

-- The offsets of its dead records do not tell any more which of them a later record has overtaken.
CREATE FUNCTION outbox._mirror_has_stopped(mirror text, code text) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  IF code = 'offsets_expired' THEN
    PERFORM outbox._mirror_differs(mirror, 'records_expired');
  ELSIF code IN ('topic_recreated', 'topic_deleted') THEN
    PERFORM outbox._mirror_differs(mirror, 'topic_replaced');
    UPDATE outbox._mirror_dead AS dead SET key_hash = NULL, is_conflict = false
    WHERE dead.mirror = _mirror_has_stopped.mirror;
  END IF;
END
$$;
COMMENT ON FUNCTION outbox._mirror_has_stopped IS 'a subscription has stopped with this code';

-- A table that has rows may have got the older ones in another way.
CREATE FUNCTION outbox._mirror_begins_late(mirror text) RETURNS void
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp AS $$
  SELECT outbox._mirror_differs(name, 'beginning_gone')
  FROM outbox._mirror
  WHERE CASE WHEN name = mirror THEN NOT outbox._has_rows(target) END
$$;
COMMENT ON FUNCTION outbox._mirror_begins_late IS 'a subscription starts at earliest, which is not offset 0';

-- ---- what people do

-- It is called before the positions move. Kafka is asked for the offset of a time only later, so any time after the
-- last record may skip some. Reading all again into an empty table is a new beginning.
CREATE FUNCTION outbox._mirror_seeks(mirror text, to_offset bigint, to_time timestamptz, partition integer)
RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
#variable_conflict use_variable
DECLARE
  reads_all boolean := to_time = '-infinity' AND partition IS NULL;
  is_empty boolean;
  moved record;
BEGIN
  SELECT NOT outbox._has_rows(target) INTO is_empty FROM outbox._mirror WHERE name = mirror;
  IF NOT FOUND THEN
    RETURN;
  END IF;
  SELECT bool_and(place.next >= place.end_offset) AS has_caught_up,
         bool_or(to_offset > place.next OR extract(epoch FROM to_time) * 1000 > coalesce(place.last_ms, 0)) AS skips
  INTO moved
  FROM outbox._position AS place
  WHERE place.subscription = mirror AND place.partition = coalesce(partition, place.partition);
  IF moved.skips THEN
    PERFORM outbox._mirror_differs(mirror, 'records_skipped');
  END IF;
  UPDATE outbox._mirror
  SET left_out = CASE WHEN reads_all THEN '{}' ELSE left_out END,
      dismissed = CASE WHEN reads_all THEN '{}' ELSE dismissed END,
      reads_since = CASE WHEN is_empty OR moved.has_caught_up THEN now() ELSE reads_since END
  WHERE name = mirror;
  DELETE FROM outbox._mirror_difference AS stored
  WHERE reads_all AND is_empty AND stored.mirror = mirror AND stored.cause <> 'second_origin' AND NOT is_accepted;
END
$$;
COMMENT ON FUNCTION outbox._mirror_seeks IS 'outbox.seek() is about to move the positions of a subscription';

CREATE FUNCTION outbox._mirror_is_truncated(relation oid, has_writer boolean) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  PERFORM outbox._mirror_differs(name, 'truncated')
  FROM outbox._mirror
  WHERE CASE WHEN target = relation OR target IN (SELECT pg_partition_ancestors(relation))
             THEN has_writer OR outbox._has_rows(relation) END;
END
$$;
COMMENT ON FUNCTION outbox._mirror_is_truncated IS 'a table or partition is about to be truncated';

-- A dump must find the new name of a key's column. An added column or a dropped key may be a problem. A migration with
-- an old snapshot must not fail because a batch has changed the mirror's row, and the next batch follows the rename.
CREATE FUNCTION outbox._mirror_was_altered(relation oid) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  PERFORM outbox._follow_renames(name), outbox._wake_alerts() FROM outbox._mirror WHERE target = relation::regclass;
EXCEPTION WHEN serialization_failure THEN
  NULL;
END
$$;
COMMENT ON FUNCTION outbox._mirror_was_altered IS 'ALTER TABLE has run';
