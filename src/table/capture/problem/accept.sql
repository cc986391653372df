-- The owner of a table accepts its differences.
--
-- Accepted keys without a row are *kept*: a consumer may be their archive. That answer is stored as the difference
-- 'keys_kept', which is never shown. So it belongs to the topic, and outlasts the capture, the table and a dump. It
-- ends with a repair that leaves no such key.

CREATE VIEW outbox._kept_topics AS
SELECT topic FROM outbox._difference WHERE cause = 'keys_kept';
COMMENT ON VIEW outbox._kept_topics IS 'the topics whose keys without a row are meant to stay';

CREATE FUNCTION outbox._keep_keys(its_topic text) RETURNS void
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$ SELECT outbox._note_difference(its_topic, '', 'keys_kept') $$;
COMMENT ON FUNCTION outbox._keep_keys IS 'stores that a topic has kept keys';

CREATE FUNCTION outbox._forget_kept_keys(its_topic text, began_at timestamptz) RETURNS void
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp AS $$
  DELETE FROM outbox._own_differences WHERE topic = its_topic COLLATE "C" AND cause = 'keys_kept' AND since < began_at
$$;
COMMENT ON FUNCTION outbox._forget_kept_keys IS 'a repair that began at this time has left no key without a row';

CREATE FUNCTION outbox._convert_kept_keys() RETURNS void
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp SET jit = off AS $$
  WITH captured AS (UPDATE outbox._own_captured SET keeps_keys = false WHERE keeps_keys RETURNING source),
  followed AS (UPDATE outbox._followed_table SET keeps_keys = false WHERE keeps_keys AND NOT is_copy RETURNING topic)
  INSERT INTO outbox._difference (topic, name, cause)
  SELECT topic, '', 'keys_kept'
  FROM (SELECT topic FROM outbox._captures WHERE source IN (SELECT source::oid FROM captured)
        UNION
        TABLE followed) AS kept
$$;
COMMENT ON FUNCTION outbox._convert_kept_keys() IS 'moves the answers that versions up to 0.5 have stored with a table';

-- A transaction that has stored differences accepts only those, so that a nightly job hides nothing else. Likewise, the
-- answer to a question does not cancel the work that the follower has yet to do.
CREATE VIEW outbox._acceptable_differences AS
SELECT source, id, cause, description, remedy, is_of_this_transaction
FROM (SELECT difference.*, its.is_of_this_transaction,
             rank() OVER (PARTITION BY source ORDER BY CASE
               WHEN its.is_of_this_transaction THEN 1
               WHEN cause IN (SELECT cause FROM outbox._cause_meanings WHERE may_be_kept) THEN 2
               WHEN NOT EXISTS (SELECT FROM outbox._tended_captures AS tended
                                WHERE tended.source = difference.source AND has_key AND cause = ANY (ended_causes)
                                OFFSET 0) THEN 2 END) AS rank
      FROM outbox._differences AS difference,
           LATERAL (SELECT noted_in = pg_current_xact_id() AS is_of_this_transaction) AS its) AS ranked
WHERE rank = 1;
COMMENT ON VIEW outbox._acceptable_differences IS 'the differences that outbox.accept_differences() means now';

-- The owner also accepts the lasting causes that are only about names, and other tables on the topic.
CREATE FUNCTION outbox._accept_differences(captured oid) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
DECLARE
  its_topic text := (SELECT topic FROM outbox._captures WHERE source = captured);
  lasting_descriptions text[];
  accepted record;
BEGIN
  PERFORM outbox._settle_names(captured, of_columns => true);
  UPDATE outbox._own_captured
  SET shares_topic = (SELECT count(*) > 1 FROM outbox._topic_tables WHERE topic = its_topic COLLATE "C")
  WHERE source = captured;
  lasting_descriptions := ARRAY(SELECT description FROM outbox._harmful_causes(captured));

  SELECT array_agg(id) AS ids,
         bool_or(remedy <> 'backfill') AS may_leave_keys,
         string_agg(DISTINCT description, '; ') AS descriptions,
         count(DISTINCT description) > 1 OR NOT bool_and(is_of_this_transaction) AS may_surprise
  INTO accepted
  FROM outbox._acceptable_differences
  WHERE source = captured AND description <> ALL (lasting_descriptions);

  DELETE FROM outbox._own_differences WHERE id = ANY (accepted.ids);
  PERFORM outbox._keep_keys(its_topic) WHERE accepted.may_leave_keys;
  IF accepted.may_surprise THEN
    RAISE NOTICE 'accepted for table %: %', captured::regclass, accepted.descriptions;
  END IF;
END
$$;
COMMENT ON FUNCTION outbox._accept_differences IS 'outbox.accept_differences() for a caller that is checked';
