-- outbox.resend() and outbox.discard(): what operators do with a dead letter. bulk.sql does the same for many.
--
-- A dead letter that is resent becomes a new row of the log, and its own row stays and tells where it went. If it
-- blocks its key, it does so until the worker has published that row, which is how it goes first.
-- The lock of a letter makes sure that it goes only once. Calls in any order do not deadlock over these rows: only a
-- transaction that has neither locked nor written a row waits for one.

CREATE FUNCTION outbox._refuse_no_dead_letter(message_id uuid, verb text) RETURNS void
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  only_dead text := format('Only dead letters can be %s.', verb);
  letter record;
  other record;
BEGIN
  SELECT max(d.topic) AS topic, bool_or(d.discarded_at IS NOT NULL) AS discarded INTO letter
  FROM outbox._dead_letter d WHERE d.message_id = $1;
  SELECT x.topic, x.state, x.waits_for INTO other FROM outbox.explain($1) x WHERE letter.topic IS NULL;
  IF other.topic IS NOT NULL THEN
    RAISE no_data_found USING
      MESSAGE = format('message "%s" of topic "%s" is %s and no dead letter', $1, other.topic, other.state),
      DETAIL = concat(only_dead, CASE
        WHEN other.waits_for IS NOT NULL THEN ' It is sent when the dead letter of its key that it waits for is resent or discarded.'
        WHEN other.state = 'parked' THEN ' It is sent when its topic works.' END),
      HINT = format('See outbox.explain(%L).%s', $1, CASE
        WHEN other.state IN ('pending', 'parked')
          THEN format(' To make it a dead letter, call outbox.pause_topic(%L), and then outbox.withdraw(%L, reason).',
                      other.topic, $1)
        WHEN other.state = 'scheduled' THEN format(' outbox.cancel(%L) removes it.', $1)
        ELSE format(' outbox.replay(%L) sends it again.', $1) END);
  END IF;
  RAISE no_data_found USING
    MESSAGE = format('there is no dead letter with message_id "%s"', $1),
    DETAIL = concat(only_dead, ' This one, of topic "' || letter.topic || '", was ' || CASE WHEN letter.discarded THEN 'discarded.' ELSE 'resent.' END),
    HINT = CASE WHEN letter.discarded THEN 'What is in outbox.settled_dead_letters can be enqueued anew, in the order '
                                           'of log_position.'
                ELSE format('See outbox.explain(%L) and outbox.dead_letters.', $1) END;
END
$$;
COMMENT ON FUNCTION outbox._refuse_no_dead_letter(uuid, text) IS 'the error for an id that is no dead letter, with what it is instead';

CREATE FUNCTION outbox._lock_dead_letter(message_id uuid, replayed text, topic text, OUT letter outbox._dead_letter)
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  waits boolean := pg_current_xact_id_if_assigned() IS NULL;
BEGIN
  IF waits THEN
    BEGIN
      SELECT * INTO letter FROM outbox._dead_letter d WHERE d.message_id = $1 AND d.replayed = $2 FOR UPDATE;
    EXCEPTION WHEN lock_not_available THEN
      RAISE lock_not_available USING
        MESSAGE = format('the dead letter "%s" of topic "%s" is locked', $1, $3),
        DETAIL = format('Another session is about to resend or discard it, or has locked outbox._dead_letter; lock_timeout is %s.',
                        current_setting('lock_timeout')),
        HINT = 'Try again when the other transaction has ended, or raise lock_timeout.';
    END;
    RETURN;
  END IF;
  -- To catch the error of NOWAIT would take a subtransaction for each dead letter.
  SELECT * INTO letter FROM outbox._dead_letter d WHERE d.message_id = $1 AND d.replayed = $2 FOR UPDATE SKIP LOCKED;
  IF NOT FOUND THEN
    RAISE lock_not_available USING
      MESSAGE = format('another session is about to resend or discard the dead letter "%s" of topic "%s"', $1, $3),
      DETAIL = 'This transaction has written something already, so it does not wait for a dead letter.',
      HINT = 'Handle each dead letter in a separate transaction, or use outbox.resend_failed().';
  END IF;
END
$$;
COMMENT ON FUNCTION outbox._lock_dead_letter(uuid, text, text) IS 'locks the row of a dead letter and returns it as it is then';

-- A caller that was too late does not go on to the next copy: it would keep the lock of this one, and the worker would wait for it
-- when that message fails again.
CREATE FUNCTION outbox._take_dead_letter(message_id uuid, verb text, OUT letter outbox._dead_letter)
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  oldest record;
BEGIN
  IF $1 IS NULL THEN
    RAISE null_value_not_allowed USING
      MESSAGE = 'message_id must not be null', DETAIL = 'A dead letter is found by its message_id.', HINT = 'See outbox.dead_letters.';
  END IF;
  SELECT d.replayed, d.topic INTO oldest FROM outbox._dead_letter d
  WHERE d.message_id = $1 AND coalesce(d.resent_at, d.discarded_at) IS NULL ORDER BY d.replayed LIMIT 1;
  IF FOUND THEN
    letter := outbox._lock_dead_letter($1, oldest.replayed, oldest.topic);
    IF letter.message_id IS NOT NULL AND letter.resent_at IS NULL AND letter.discarded_at IS NULL THEN
      RETURN;
    ELSIF EXISTS (SELECT FROM outbox.dead_letters d WHERE d.message_id = $1) THEN
      RAISE no_data_found USING
        MESSAGE = format('another session has just resent or discarded the dead letter "%s" of topic "%s"', $1, oldest.topic),
        DETAIL = 'There are more with this message_id, replayed copies; the oldest comes first.',
        HINT = 'Call it again for the next one.';
    END IF;
  END IF;
  PERFORM outbox._refuse_no_dead_letter($1, verb);
END
$$;
COMMENT ON FUNCTION outbox._take_dead_letter(uuid, text) IS 'the oldest dead letter with this id, locked; an error if there is none';

-- outbox.backlog_limit does not stop an operator who mends things: the message is on the disk already. Nor does the lease of a
-- source; the relay follows the message through outbox._released.
CREATE FUNCTION outbox._send_again(letter outbox._dead_letter) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  header jsonb := jsonb_build_object('outbox-resent', (letter.resends + 1)::text);
  place record := outbox._append(letter.topic, outbox._encode(letter.topic, 'key', letter.key),
                                 outbox._encode(letter.topic, 'value', letter.payload, coalesce(letter.headers, '{}')),
                                 coalesce(letter.headers, '{}') - 'outbox-source' || header, letter.message_id,
                                 -- Kafka would refuse a time from a clock that was ahead until that time has come.
                                 least(letter.enqueued_at, clock_timestamp()));
BEGIN
  PERFORM outbox._require_usable_rules(letter.topic);
  IF letter.headers ? 'outbox-source' THEN
    INSERT INTO outbox._released VALUES (letter.message_id, place.id, place.segment, place.lane, pg_current_xact_id())
    ON CONFLICT (message_id) DO UPDATE SET id = excluded.id, segment = excluded.segment, lane = excluded.lane, xid = excluded.xid;
  END IF;
  UPDATE outbox._dead_letter d
  SET id = place.id, lane = place.lane, resent_at = clock_timestamp(), resent_by = outbox._acting_role(),
      resends = d.resends + 1
  WHERE d.message_id = letter.message_id AND d.replayed = letter.replayed;
END
$$;
COMMENT ON FUNCTION outbox._send_again(outbox._dead_letter) IS 'appends a locked dead letter to the log, and notes where';

-- The header "type" wins over "ce_type". So a constant "type" of the first topic must also go if the target chooses its
-- schema by a constant "ce_type".
CREATE FUNCTION outbox._constants_left_behind(source text, target text) RETURNS jsonb
LANGUAGE plpgsql STABLE STRICT SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  replaced constant jsonb := outbox._replaced_constants(source, target);
  old_type constant jsonb := (outbox._format_of(source)).headers -> 'type';
BEGIN
  IF source <> target AND old_type IS NOT NULL
     AND (outbox._format_of(target)).headers ->> 'ce_type' <> ''
     AND (SELECT every(ignores_ce_type IS NOT TRUE) FROM outbox._topic_schema WHERE topic = target AND part = 'value')
  THEN
    RETURN coalesce(replaced, '{}') || jsonb_build_object('type', old_type);
  END IF;
  RETURN replaced;
END
$$;
COMMENT ON FUNCTION outbox._constants_left_behind IS 'the constant headers that a resend to another topic removes';

CREATE FUNCTION outbox.resend(message_id uuid, corrections jsonb DEFAULT NULL) RETURNS void
LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET jit = off
AS $$
DECLARE
  letter outbox._dead_letter;
  outcome text;
  replaced jsonb;
BEGIN
  PERFORM outbox._require_read_write('outbox.resend()');
  -- A query that resends each dead letter also comes to those that it has settled with another one of their key.
  IF (SELECT bool_and(d.discard_reason IS NOT DISTINCT FROM outbox._replaced_reason()) FROM outbox._dead_letter d WHERE d.message_id = $1) THEN
    RETURN;
  END IF;
  letter := outbox._take_dead_letter($1, 'sent again');
  IF corrections <> '{}' THEN
    PERFORM outbox._topic_differs(letter.topic, 'resent_elsewhere'),
            outbox._warn_of_redirect_for_sources(letter.topic, corrections ->> 'topic')
    WHERE corrections ->> 'topic' <> letter.topic;
    letter.headers := CASE WHEN corrections ?| '{payload, payload_base64}' THEN letter.headers - 'outbox-omitted' ELSE letter.headers END;
    replaced := outbox._constants_left_behind(letter.topic, corrections ->> 'topic');
    letter.headers := outbox._without_constants(letter.headers, replaced);
    letter := outbox._corrected(letter, corrections);
    letter.corrected := true;
    letter.headers := CASE WHEN corrections ? 'topic' THEN letter.headers - 'outbox-partition' ELSE letter.headers END;
    -- The first correction keeps what was enqueued.
    UPDATE outbox._dead_letter d
    SET topic = letter.topic, key = letter.key, payload = letter.payload, corrected = true,
        blocks = d.blocks AND (d.topic, d.key) IS NOT DISTINCT FROM (letter.topic, letter.key),
        headers = CASE WHEN corrections ? 'topic' THEN outbox._without_constants(d.headers, replaced)
                                                       - 'outbox-partition' ELSE d.headers END,
        original_topic = CASE WHEN d.corrected THEN d.original_topic ELSE d.topic END,
        original_key = CASE WHEN d.corrected THEN d.original_key ELSE d.key END,
        original_payload = CASE WHEN d.corrected THEN d.original_payload ELSE d.payload END
    WHERE d.message_id = letter.message_id AND d.replayed = letter.replayed;
  END IF;
  outcome := outbox._resend(letter, CASE WHEN outbox._is_of_row(letter) THEN outbox._only_table_of(letter.topic) END);
  IF outcome = 'locked' THEN
    RAISE lock_not_available USING
      MESSAGE = format('the row of dead letter "%s" of topic "%s" is locked', $1, letter.topic),
      DETAIL = 'Another transaction is changing the row or its table.', HINT = 'Try again when the other transaction has ended.';
  ELSIF outcome = 'failed' THEN
    RAISE object_not_in_prerequisite_state USING
      MESSAGE = format('dead letter "%s" of topic "%s" has no payload that could be sent', $1, letter.topic),
      DETAIL = 'Its row is far too large or has a value without JSON, or its table cannot be read.', HINT = 'Correct the row, or discard the dead letter.';
  END IF;
  PERFORM outbox._tell_of_resend(letter.topic, outcome);
END
$$;
COMMENT ON FUNCTION outbox.resend(uuid, jsonb) IS
  'sends a dead letter again, before the messages that it holds back, with the same message_id; of several with this '
  'id (replayed copies) the oldest; corrections change its topic, key or payload before. Of a '
  'captured table the row is sent as it is now';

CREATE FUNCTION outbox._require_reason(reason text, purpose text) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  IF btrim(coalesce(reason, ''), E' \t\r\n') = '' THEN
    RAISE USING
      ERRCODE = CASE WHEN reason IS NULL THEN 'null_value_not_allowed' ELSE 'invalid_parameter_value' END,
      MESSAGE = format('reason for %s must not be %s', purpose, CASE WHEN reason IS NULL THEN 'null' ELSE 'empty' END),
      DETAIL = 'A message that is withdrawn or discarded is not sent.',
      HINT = 'Pass a reason. It is stored for later reference.';
  END IF;
END
$$;
COMMENT ON FUNCTION outbox._require_reason IS 'an error if an operator has given no reason';

-- A source remembers its given ids itself. Here they are recognised only if they are no UUIDv7, as ours are.
CREATE FUNCTION outbox._has_given_id(message_ids uuid[]) RETURNS boolean
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp
AS $$
  SELECT EXISTS (SELECT FROM unnest(message_ids::text[]) AS id
                 WHERE substr(id, 15, 1) <> '7'
                    OR (SELECT true FROM outbox._seen WHERE kind = 'd' AND scope = '' AND key = id))
$$;
COMMENT ON FUNCTION outbox._has_given_id IS 'whether a producer has given one of these ids';

CREATE FUNCTION outbox._warn_of_given_ids() RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  RAISE NOTICE USING
    MESSAGE = 'a discarded message keeps its message_id',
    DETAIL = 'An INSERT INTO outbox.messages that repeats the id is ignored.',
    HINT = 'Insert the corrected message with another message_id.';
END
$$;
COMMENT ON FUNCTION outbox._warn_of_given_ids IS 'a notice that corrected messages might be taken for repeats';

CREATE FUNCTION outbox._warn_after_discard(topic text, untold bigint, any_given_id boolean) RETURNS void
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
  SELECT outbox._warn_of_untold_discard(outbox._plural(untold, 'discarded message') || ' expected an answer')
  WHERE untold > 0;
  SELECT outbox._warn_of_discard_for_sources(topic);
  SELECT outbox._warn_of_given_ids() WHERE any_given_id;
$$;
COMMENT ON FUNCTION outbox._warn_after_discard IS 'tells an operator what a discard has left as it was';

CREATE FUNCTION outbox.discard(message_id uuid, reason text) RETURNS void
LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET jit = off
AS $$
DECLARE
  letter outbox._dead_letter;
BEGIN
  PERFORM outbox._require_reason(reason, format('discarding message "%s"', $1)) WHERE $1 IS NOT NULL;
  PERFORM outbox._require_read_write('outbox.discard()');
  letter := outbox._take_dead_letter($1, 'discarded');
  UPDATE outbox._dead_letter d SET discarded_at = clock_timestamp(), discarded_by = outbox._acting_role(), discard_reason = $2, blocks = false
  WHERE d.message_id = letter.message_id AND d.replayed = letter.replayed;
  PERFORM outbox._free_dedup_keys(ARRAY[message_id]) WHERE letter.replayed = '';
  PERFORM outbox._topic_differs(letter.topic, 'discarded') WHERE outbox._is_of_row(letter);
  PERFORM outbox._warn_after_discard(
    letter.topic, CASE WHEN letter.replayed = '' THEN outbox._end_answers_of_discarded(letter.topic, ARRAY[$1]) END,
    outbox._has_given_id(ARRAY[message_id]));
END
$$;
COMMENT ON FUNCTION outbox.discard(uuid, text) IS 'gives a dead letter up: it is never sent; who did it, when and why is kept in outbox.settled_dead_letters. Of several with this id (replayed copies) the oldest';
