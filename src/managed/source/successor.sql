-- What a relay leaves here for the next one: its rules, what its topics need, and word that it has stopped sending.

IF installed IS NULL THEN
  CREATE TABLE outbox._saved_rules (
    one_row  boolean     PRIMARY KEY DEFAULT true CHECK (one_row),
    stamp    text        NOT NULL,
    saved_by text        NOT NULL,
    saved_at timestamptz NOT NULL,
    document bytea       NOT NULL
  );
  COMMENT ON TABLE outbox._saved_rules IS
    'the rules of the relays that keep them here, as JSON in UTF-8; stamp: the name of this revision';

  CREATE TABLE outbox._guarded_topic (
    topic    text   COLLATE "C" PRIMARY KEY,
    needs    text[] NOT NULL,
    noted_by text
  );
  COMMENT ON TABLE outbox._guarded_topic IS
    'the topics that relays have fetched, and the kinds of rules that they had; only noted_by may do without one';

  CREATE TABLE outbox._handover (
    one_row  boolean PRIMARY KEY DEFAULT true CHECK (one_row),
    taken_by text
  );
  COMMENT ON TABLE outbox._handover IS
    'one row if a relay has stopped sending and given up its lease; taken_by: the only relay that has come since';
END IF;

-- Each call of a relay that keeps its rules here tells it of a revision that it has not seen. A fetch comes after the
-- snapshot of its window, so the relay publishes no message under rules that were outdated when it was enqueued.
CREATE OR REPLACE FUNCTION outbox._tell_of_rules() RETURNS void
LANGUAGE plpgsql VOLATILE
AS $$
BEGIN
  IF coalesce((SELECT stamp FROM outbox._saved_rules WHERE one_row), 'none')
     <> current_setting('outbox_source.rules_seen') THEN
    RAISE INFO 'outbox has other rules';
  END IF;
END
$$;

-- Compare-and-set: an `offer` is stored under `offer_stamp` if the saved rules still have the stamp `known`, which is
-- empty for none. Returns what is saved then, without the document if the caller has it. A relay needs no lease for it.
-- A write that fails is reported in `error`, since the relay can go on with the rules that it has.
CREATE OR REPLACE FUNCTION outbox._swap_rules(relay text, known text, offer_stamp text, offer bytea,
                                              OUT stamp text, OUT document bytea, OUT error text)
LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lock_timeout = '1s'
AS $$
BEGIN
  PERFORM outbox._require_role('relay'), set_config('synchronous_commit', 'local', true);
  BEGIN
    IF offer IS NOT NULL AND known = '' THEN
      INSERT INTO outbox._saved_rules VALUES (true, offer_stamp, relay, clock_timestamp(), offer)
      ON CONFLICT DO NOTHING;
    ELSIF offer IS NOT NULL THEN
      UPDATE outbox._saved_rules AS saved
      SET stamp = offer_stamp, saved_by = relay, saved_at = clock_timestamp(), document = offer
      WHERE saved.stamp = known;
    END IF;
  EXCEPTION WHEN OTHERS THEN
    error := SQLERRM;
  END;
  SELECT saved.stamp, CASE WHEN saved.stamp NOT IN (known, offer_stamp) THEN saved.document END
  INTO stamp, document
  FROM outbox._saved_rules AS saved
  WHERE one_row;
  PERFORM set_config('outbox_source.rules_seen', coalesce(stamp, 'none'), false);
END
$$;

-- Stores `changes`, a JSON array of rows of outbox._guarded_topic. Without them it returns all rows in that form.
CREATE OR REPLACE FUNCTION outbox._guard_topics(relay text, changes jsonb) RETURNS text
LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lock_timeout = '1s'
AS $$
DECLARE
  mode text := outbox._begin_call(relay);
BEGIN
  IF changes IS NULL THEN
    RETURN (SELECT coalesce(json_agg(guarded), '[]') FROM outbox._guarded_topic AS guarded);
  END IF;
  INSERT INTO outbox._guarded_topic
  SELECT * FROM jsonb_populate_recordset(NULL::outbox._guarded_topic, changes)
  ON CONFLICT (topic) DO UPDATE SET needs = excluded.needs, noted_by = excluded.noted_by;
  RETURN NULL;
END
$$;

-- The caller knows that nothing of what it has fetched can still reach Kafka. It keeps the advisory lock until it
-- disconnects, so the next relay's outbox._take() sees this row.
CREATE OR REPLACE FUNCTION outbox._give_up(relay text) RETURNS void
LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lock_timeout = '1s'
AS $$
DECLARE
  mode text := outbox._begin_call(relay);
BEGIN
  INSERT INTO outbox._handover VALUES (true, NULL) ON CONFLICT (one_row) DO UPDATE SET taken_by = NULL;
END
$$;

-- Whether a relay that takes the source is the first one since a handover, so that no other can be sending.
CREATE OR REPLACE FUNCTION outbox._take_handover(relay text) RETURNS boolean
LANGUAGE plpgsql VOLATILE
AS $$
BEGIN
  DELETE FROM outbox._handover WHERE taken_by <> relay;
  UPDATE outbox._handover SET taken_by = relay WHERE one_row;
  RETURN FOUND;
END
$$;
