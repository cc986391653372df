-- The filter of a subscription: the headers that a record must have. ../fetch/filter.hpp applies it.

-- Kafka has only texts, so 5 and true stand for the texts that outbox.enqueue() sends for them.
CREATE FUNCTION outbox._headers_as_texts(headers jsonb) RETURNS jsonb
LANGUAGE sql IMMUTABLE SET search_path = pg_catalog, pg_temp
AS $$
  SELECT coalesce(jsonb_object_agg(key, CASE WHEN jsonb_typeof(value) = 'array' THEN value
                                             ELSE to_jsonb(value #>> '{}') END), '{}')
  FROM jsonb_each(headers)
$$;
COMMENT ON FUNCTION outbox._headers_as_texts IS 'an object of headers as a record from Kafka would have them';

-- An array of values could mean all of them or any, and the wrong guess would skip records.
CREATE FUNCTION outbox._fault_of_filter(its outbox._subscription, given jsonb) RETURNS text
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
  SELECT CASE
    WHEN given = '{}' THEN NULL
    WHEN its.name = 'outbox.acks' THEN 'It reads answers, and none of them may be skipped.'
    WHEN outbox._gets_outcomes(its.name) THEN 'It gets outcomes. The headers of outbox.expect_ack() choose those.'
    WHEN octet_length(convert_to(given::text, 'UTF8')) > 16000 THEN '"headers" has at most 16000 bytes.'
    WHEN given = '[]' OR EXISTS (SELECT FROM jsonb_array_elements('[]' || given) AS one
                                 WHERE jsonb_typeof(one) <> 'object')
      THEN '"headers" is a JSON object, or an array of objects of which one must match. ''{}'' lets all records pass.'
    WHEN EXISTS (SELECT FROM jsonb_array_elements('[]' || given) AS one, jsonb_each(one) AS header
                 WHERE jsonb_typeof(header.value) IN ('array', 'object'))
      THEN 'A header has one value here. To allow several, write [{"type": "a"}, {"type": "b"}].' END
$$;
COMMENT ON FUNCTION outbox._fault_of_filter IS 'why a subscription cannot have this filter; NULL if it can';

-- outbox._set_subscription() has checked the caller and locked the subscription.
CREATE FUNCTION outbox._set_filter(wanted text, given jsonb) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  wrong constant text := outbox._fault_of_filter(outbox._subscription_named(wanted), given);
BEGIN
  PERFORM outbox._refuse_option(wanted, wrong) WHERE wrong IS NOT NULL;
  UPDATE outbox._subscription
  SET headers = CASE WHEN jsonb_typeof(given) = 'object' THEN nullif(outbox._headers_as_texts(given), '{}')
                     ELSE (SELECT jsonb_agg(outbox._headers_as_texts(one)) FROM jsonb_array_elements(given) AS one) END
  WHERE name = wanted;
END
$$;
COMMENT ON FUNCTION outbox._set_filter IS 'the part of outbox.set_subscription() for the option headers';
