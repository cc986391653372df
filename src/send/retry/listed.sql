-- Resends and discards the dead letters of a list, for the console. A call of outbox.resend() or outbox.discard() for
-- each would take ten to twenty times as long. As in bulk.sql, a resend and a discard leave out locked ones.

-- As in outbox.resend(), each mention of an id takes its oldest copy.
CREATE FUNCTION outbox._listed_letters(message_ids uuid[]) RETURNS TABLE (topic text, first_id bigint)
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp
AS $$
  SELECT topic COLLATE "default", first_id
  FROM (SELECT wanted, count(*) AS copies FROM unnest(message_ids) AS wanted GROUP BY wanted) AS given,
       LATERAL (SELECT topic, first_id FROM outbox._dead_letter
                WHERE message_id = wanted AND coalesce(resent_at, discarded_at) IS NULL
                ORDER BY replayed LIMIT copies) AS oldest
$$;
COMMENT ON FUNCTION outbox._listed_letters IS 'the dead letters that these ids stand for';

CREATE FUNCTION outbox._resend_listed(message_ids uuid[], OUT sent bigint)
LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off
SET enable_seqscan = off SET enable_bitmapscan = off SET enable_hashjoin = off SET enable_mergejoin = off
AS $$
DECLARE
  batch bigint[];
  done record;
  left_over bigint := 0;
BEGIN
  PERFORM outbox._require_read_write('outbox.resend()');
  sent := 0;
  batch := outbox._lock_free_dead_letters(ARRAY(SELECT first_id FROM outbox._listed_letters(message_ids)));
  FOR done IN SELECT * FROM outbox._resend_batch(batch, NULL) LOOP
    sent := sent + CASE WHEN done.outcome IN ('row', 'as it was') THEN done.letters ELSE 0 END;
    left_over := left_over + CASE WHEN done.outcome IN ('locked', 'failed') THEN done.letters ELSE 0 END;
    PERFORM outbox._tell_of_resend(done.sent_to, done.outcome);
  END LOOP;
  PERFORM outbox._warn_after_resend(0, left_over);
END
$$;
COMMENT ON FUNCTION outbox._resend_listed IS 'for the console: resends these dead letters, and returns how many';

-- The caller redirects the later messages of their keys too, so no letter may be left out for a lock.
CREATE FUNCTION outbox._redirect_listed(message_ids uuid[], source text, target text, OUT sent bigint)
LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off
SET enable_seqscan = off SET enable_bitmapscan = off SET enable_hashjoin = off SET enable_mergejoin = off
AS $$
DECLARE
  listed constant bigint[] := ARRAY(SELECT first_id FROM outbox._listed_letters(message_ids)
                                    WHERE topic = source ORDER BY first_id);
  batch bigint[];
BEGIN
  PERFORM outbox._check_topic(target), outbox._require_read_write('outbox.resend_all()');
  sent := 0;
  FOR place IN 1..cardinality(listed) BY 5000 LOOP
    batch := listed[place : place + 4999];
    IF cardinality(outbox._lock_free_dead_letters(batch)) IS DISTINCT FROM cardinality(batch) THEN
      RAISE lock_not_available USING
        MESSAGE = format('another session is about to resend or discard a dead letter of topic "%s"', source),
        DETAIL = 'The later messages of its key must not be redirected without it.',
        HINT = 'Try again when the other transaction has ended.';
    END IF;
    PERFORM outbox._redirect_headers(batch, source, target);
    sent := sent + (SELECT coalesce(sum(letters), 0) FROM outbox._send_all_again(batch, target)
                    WHERE outcome <> 'failed');
  END LOOP;
  PERFORM outbox._topic_differs(source, 'resent_elsewhere'), outbox._warn_of_redirect_for_sources(source, target),
          outbox._tell_of_resend(target, 'as it was')
  WHERE sent > 0;
  PERFORM outbox._warn_after_resend(0, cardinality(listed) - sent);
END
$$;
COMMENT ON FUNCTION outbox._redirect_listed IS 'for the console: resends these dead letters of a topic to another one';

CREATE FUNCTION outbox._discard_listed(message_ids uuid[], reason text, OUT discarded bigint)
LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off
SET enable_seqscan = off SET enable_bitmapscan = off SET enable_hashjoin = off SET enable_mergejoin = off
AS $$
DECLARE
  listed record;
  done record;
BEGIN
  PERFORM outbox._require_reason(reason, 'discarding messages'), outbox._require_read_write('outbox.discard()');
  discarded := 0;
  FOR listed IN
    SELECT topic, array_agg(first_id) AS first_ids FROM outbox._listed_letters(message_ids) GROUP BY topic
  LOOP
    done := outbox._discard_batch(listed.topic, outbox._lock_free_dead_letters(listed.first_ids), reason);
    discarded := discarded + done.letters;
    PERFORM outbox._topic_differs(listed.topic, 'discarded') WHERE done.has_row;
    PERFORM outbox._warn_after_discard(listed.topic, done.untold, done.has_given_id) WHERE done.letters > 0;
  END LOOP;
END
$$;
COMMENT ON FUNCTION outbox._discard_listed IS 'for the console: discards these dead letters, and returns how many';
