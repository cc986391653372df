-- The corrections of outbox.resend(): a JSON object that changes topic, key or payload of a dead letter.

CREATE FUNCTION outbox._refuse_corrections(message text, detail text) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  RAISE invalid_parameter_value USING MESSAGE = $1, DETAIL = $2,
    HINT = 'Members are topic, key or key_base64, and payload or payload_base64; each is a string, or null for NULL.';
END
$$;
COMMENT ON FUNCTION outbox._refuse_corrections(text, text) IS 'the error for corrections that make no sense';

CREATE FUNCTION outbox._check_corrections(corrections jsonb) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  member text;
  kind text := jsonb_typeof(corrections);
BEGIN
  IF kind <> 'object' THEN
    PERFORM outbox._refuse_corrections('corrections must be a JSON object',
                                       format('They are a JSON %s.', CASE kind WHEN 'array' THEN kind ELSE 'scalar' END));
  END IF;
  FOR member, kind IN SELECT e.key, jsonb_typeof(e.value) FROM jsonb_each(corrections) e LOOP
    IF member NOT IN ('topic', 'key', 'key_base64', 'payload', 'payload_base64') THEN
      PERFORM outbox._refuse_corrections(format('corrections have an unknown member "%s"', member), 'Nothing else of a message can be changed.');
    ELSIF kind NOT IN ('string', 'null') THEN
      PERFORM outbox._refuse_corrections(format('member "%s" of corrections is neither a string nor null', member), format('It is a JSON %s.', kind));
    ELSIF member <> 'topic' AND corrections ? (member || '_base64') THEN
      PERFORM outbox._refuse_corrections(format('corrections have both "%1$s" and "%1$s_base64"', member), 'Only one of them can be meant.');
    END IF;
  END LOOP;
END
$$;
COMMENT ON FUNCTION outbox._check_corrections(jsonb) IS 'an error unless corrections have known members with strings or nulls';

CREATE FUNCTION outbox._corrected_bytes(corrections jsonb, member text, present bytea) RETURNS bytea
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  RETURN CASE WHEN corrections ? member THEN convert_to(corrections ->> member, 'UTF8')
              WHEN corrections ? (member || '_base64') THEN decode(corrections ->> (member || '_base64'), 'base64')
              ELSE present END;
EXCEPTION WHEN invalid_parameter_value THEN
  PERFORM outbox._refuse_corrections(format('member "%s_base64" of corrections is not base64', member),
                                     'It has a character that base64 does not use, or its end is missing.');
END
$$;
COMMENT ON FUNCTION outbox._corrected_bytes(jsonb, text, bytea) IS 'key or payload as corrections give it, else as it is';

CREATE FUNCTION outbox._corrected(letter outbox._dead_letter, corrections jsonb) RETURNS outbox._dead_letter
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  corrected outbox._dead_letter := letter;
  -- A replay or an earlier resend may have given it headers that enqueue refuses.
  ours text[] := ARRAY(SELECT name FROM jsonb_object_keys(letter.headers) name WHERE name LIKE 'outbox-%');
  why text;
  advice text;
BEGIN
  PERFORM outbox._check_corrections(corrections);
  corrected.topic := CASE WHEN corrections ? 'topic' THEN corrections ->> 'topic' ELSE letter.topic END;
  corrected.key := outbox._corrected_bytes(corrections, 'key', letter.key);
  corrected.payload := outbox._corrected_bytes(corrections, 'payload', letter.payload);
  -- The error for a message that is too large would quote its key, and RAISE below would write that to the server log. So the key is
  -- counted as a part of the payload.
  PERFORM outbox._check_message(corrected.topic, NULL, coalesce(corrected.key, '') || coalesce(corrected.payload, ''), letter.headers - ours);
  RETURN corrected;
EXCEPTION WHEN data_exception OR program_limit_exceeded THEN
  -- One statement may correct many.
  GET STACKED DIAGNOSTICS why = PG_EXCEPTION_DETAIL, advice = PG_EXCEPTION_HINT;
  RAISE USING ERRCODE = SQLSTATE, MESSAGE = SQLERRM, HINT = advice,
    DETAIL = ltrim(format('%s The dead letter is "%s" of topic "%s".', why, letter.message_id, letter.topic));
END
$$;
COMMENT ON FUNCTION outbox._corrected(outbox._dead_letter, jsonb) IS 'a dead letter with other topic, key or payload, checked as a new message is';
