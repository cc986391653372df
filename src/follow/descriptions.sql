-- Writes and reads the topic of descriptions, whose form is in docs/follow-topic.md. Both sides read it with an
-- ordinary subscription. Its function only checks and stores each record, and one that it refuses is a dead record.

CREATE FUNCTION outbox._publish_description(followed text, key text, value jsonb) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  origin constant text := outbox.origin();
BEGIN
  PERFORM outbox._append(followed, convert_to(origin || key, 'UTF8'),
                         convert_to((value || jsonb_build_object('version', 1, 'origin', origin))::text, 'UTF8'),
                         jsonb_build_object('outbox-origin', origin), NULL, clock_timestamp());
END
$$;
COMMENT ON FUNCTION outbox._publish_description IS 'enqueues a claim or a description; key follows the origin';

CREATE FUNCTION outbox._columns_in(description jsonb)
RETURNS TABLE (id text, name text, type text, modifier integer, "array" boolean, extension text, fallback text)
LANGUAGE sql IMMUTABLE ROWS 10 SET search_path = pg_catalog, pg_temp AS $$
  SELECT *
  FROM jsonb_to_recordset(description -> 'columns')
    AS (id text, name text, type text, modifier integer, "array" boolean, extension text, fallback text)
$$;
COMMENT ON FUNCTION outbox._columns_in IS 'the columns of a description, in their order';

CREATE FUNCTION outbox._key_in(description jsonb) RETURNS text[]
LANGUAGE sql IMMUTABLE SET search_path = pg_catalog, pg_temp
AS $$ SELECT ARRAY(SELECT jsonb_array_elements_text(description -> 'key')) $$;
COMMENT ON FUNCTION outbox._key_in IS 'the names of the key''s columns in a description';

-- PostgreSQL would cut a longer name, and two names could become one.
CREATE FUNCTION outbox._fault_of_description(description jsonb) RETURNS text
LANGUAGE sql IMMUTABLE SET search_path = pg_catalog, pg_temp AS $$
  SELECT CASE
    WHEN (description ->> 'topic' COLLATE "C" ~ '^[a-zA-Z0-9._-]{1,249}$') IS NOT TRUE THEN 'it names no topic'
    WHEN (description ->> 'revision' ~ '^[0-9]{1,15}$') IS NOT TRUE THEN 'it has no revision'
    WHEN description -> 'ended' = 'true' THEN NULL
    WHEN description ->> 'id' IS NULL OR (octet_length(description ->> 'name') BETWEEN 1 AND 63) IS NOT TRUE
      THEN 'the table needs an id, and a name of 1 to 63 bytes'
    WHEN description ->> 'rows_since' !~ '^[0-9]{1,14}$' THEN 'rows_since is no time in milliseconds'
    WHEN (jsonb_typeof(description -> 'columns'), jsonb_typeof(description -> 'key'))
         IS DISTINCT FROM ('array', 'array') THEN 'columns and key must be arrays'
    WHEN jsonb_array_length(description -> 'columns') > 1600 THEN 'it has more than 1600 columns'
    ELSE (SELECT CASE
            WHEN count(*) > least(count(DISTINCT id), count(DISTINCT name), count(type))
              OR bool_or(octet_length(name) NOT BETWEEN 1 AND 63)
              THEN 'each column needs a type, and an id and a name of its own, with 1 to 63 bytes'
            WHEN NOT outbox._key_in(description) <@ coalesce(array_agg(name), '{}')
              THEN 'its key names a column that it does not have' END
          FROM outbox._columns_in(description))
  END
$$;
COMMENT ON FUNCTION outbox._fault_of_description IS 'why a description cannot be used; NULL if it can';

-- A repeat or a replay must not bring an older description back.
CREATE FUNCTION outbox._store_description(followed text, description jsonb, written_at timestamptz) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
#variable_conflict use_variable
BEGIN
  INSERT INTO outbox._description AS stored (followed, origin, topic, revision, description, written_at)
  VALUES (followed, description ->> 'origin', description ->> 'topic', (description ->> 'revision')::bigint,
          description, written_at)
  ON CONFLICT ON CONSTRAINT _description_pkey DO UPDATE
  SET revision = excluded.revision, description = description, written_at = written_at, read_at = DEFAULT
  WHERE stored.revision <= excluded.revision;
END
$$;
COMMENT ON FUNCTION outbox._store_description IS 'keeps the newest description of a table';

-- Only outbox writes the header outbox-origin, and a captured row also has the header op. So what a producer or a table
-- of another database sends to this topic is skipped.
CREATE FUNCTION outbox._read_description(topic text, partition integer, "offset" bigint, key bytea, payload bytea,
                                         headers jsonb, "timestamp" timestamptz) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
#variable_conflict use_variable
DECLARE
  origin constant text := headers ->> 'outbox-origin';
  value jsonb;
  fault text;
BEGIN
  IF (origin COLLATE "C" ~ '^[0-9a-f]{1,32}$') IS NOT TRUE OR headers ? 'op' OR payload IS NULL THEN
    RETURN;
  END IF;
  value := CASE WHEN length(payload) <= 1000000 THEN convert_from(payload, 'UTF8') END;
  fault := CASE
    WHEN value IS NULL THEN 'it is larger than 1 MB'
    WHEN value -> 'version' IS DISTINCT FROM '1' THEN 'it has a version that this outbox does not know'
    WHEN value ->> 'origin' IS DISTINCT FROM origin THEN 'its origin is not that of its header'
    WHEN value ? 'claim' THEN CASE WHEN (value ->> 'claim' ~ '^[0-9]{1,9}$') IS NOT TRUE THEN 'it has no epoch' END
    ELSE outbox._fault_of_description(value) END;
  IF fault IS NULL AND value ? 'claim' THEN
    INSERT INTO outbox._origin_claim AS stored VALUES (topic, origin, (value ->> 'claim')::integer, "offset")
    ON CONFLICT ON CONSTRAINT _origin_claim_pkey DO UPDATE SET epoch = excluded.epoch, "offset" = excluded."offset"
    WHERE stored.epoch < excluded.epoch;
    SELECT 'the topic has claims of 1000 origins already' INTO fault
    FROM outbox._origin_claim WHERE followed = topic OFFSET 1000;
  ELSIF fault IS NULL THEN
    PERFORM outbox._store_description(topic, value, "timestamp");
    SELECT 'the topic has 20000 descriptions already' INTO fault
    FROM outbox._description WHERE followed = topic OFFSET 20000;
  END IF;
  IF fault IS NOT NULL THEN
    RAISE invalid_parameter_value USING
      MESSAGE = 'the record is no usable description of a table: ' || fault,
      DETAIL = 'Nothing was changed.',
      HINT = 'Only the original should be allowed to write to this topic.';
  END IF;
END
$$;
COMMENT ON FUNCTION outbox._read_description IS 'the function of the subscription that reads claims and descriptions';

CREATE FUNCTION outbox._subscribe_descriptions(followed text) RETURNS void
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp AS $$
  SELECT outbox._subscribe(current_user, 'pg_catalog', followed, followed, 'outbox._read_description', 'earliest',
                           attempts => 2, backoff => '100 ms', backoff_cap => '1 s', batch_size => 1000,
                           timeout => '1 min', deduplicate => false)
$$;
COMMENT ON FUNCTION outbox._subscribe_descriptions IS 'makes that subscription, which has the name of its topic';

-- A topic that was lost has neither claims nor descriptions, so its holder sends all of them again.
CREATE FUNCTION outbox._keep_reading(followed text) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
#variable_conflict use_variable
DECLARE
  is_stopped boolean := (SELECT stopped FROM outbox._subscription WHERE name = followed);
BEGIN
  IF is_stopped IS NULL THEN
    PERFORM outbox._subscribe_descriptions(followed);
  ELSIF is_stopped THEN
    PERFORM outbox._seek(followed, 'earliest', NULL, current_user);
    DELETE FROM outbox._origin_claim AS claim WHERE claim.followed = followed;
    UPDATE outbox._originals AS its SET version = NULL WHERE its.followed = followed;
  END IF;
END
$$;
COMMENT ON FUNCTION outbox._keep_reading IS 'starts the subscription anew if it is gone or has stopped';
