-- The headers outbox-partition and outbox-timestamp, as callers write them. They are stored as plain numbers, so that
-- no later reader depends on the settings of a session. A source has this file, too.

-- PostgreSQL reads most spellings of a time, but fills in from the session what a text leaves open. So the text is read
-- twice, with another time zone and another order of day and month, and counts only if that makes no difference.
CREATE FUNCTION outbox._unambiguous_time(given text) RETURNS timestamptz
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp SET timezone = 'UTC' SET datestyle = 'ISO, MDY'
SET timezone_abbreviations = 'Default'
AS $$
DECLARE
  -- Java, JavaScript and Go add the name of the zone to its offset.
  spelling text := regexp_replace(
    given COLLATE "C", '([+-][0-9:]{4,8}|Z)( *[[(].*| ([A-Z]{3,5}|[+-][0-9]+)( m=.*)?)$', E'\\1');
  first_reading timestamptz;
BEGIN
  -- PostgreSQL takes GMT+1 for POSIX's zone west of Greenwich. AST, CST and IST are each the name of several zones.
  spelling := regexp_replace(spelling COLLATE "C", '(GMT|UTC) ?([+-])', E'\\2', 'i');
  IF spelling COLLATE "C" !~ '[0-9]{4}' OR spelling COLLATE "C" ~* E'\\m(AST|CST|IST)\\M' THEN
    RETURN NULL;
  END IF;
  first_reading := spelling::timestamptz;
  PERFORM set_config('timezone', '<+01>-1', true), set_config('datestyle', 'ISO, DMY', true);
  RETURN CASE WHEN first_reading = spelling::timestamptz THEN first_reading END;
END
$$;
COMMENT ON FUNCTION outbox._unambiguous_time IS 'the time that a text means in every session; NULL if they differ';

-- The most common spelling leaves nothing open, and takes a fifth of the time.
CREATE FUNCTION outbox._time_in(given text) RETURNS timestamptz
LANGUAGE plpgsql VOLATILE STRICT SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  IF given COLLATE "C" ~ '^[0-9]{4}-[0-9]{2}-[0-9]{2}[T ][0-9]{2}:[0-9:.]+(Z|[+-][0-9:]+)$' THEN
    RETURN given::timestamptz;
  END IF;
  RETURN outbox._unambiguous_time(given);
EXCEPTION WHEN data_exception THEN
  RETURN NULL;
END
$$;
COMMENT ON FUNCTION outbox._time_in IS 'the same, and NULL for a text that is no time';

-- librdkafka takes the time 0 for "now". A number of ten digits is a time of ours in seconds, and would be read as one
-- of early 1970, which Kafka's retention deletes at once.
CREATE FUNCTION outbox._record_time(given text) RETURNS bigint
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  is_number constant boolean := given COLLATE "C" ~ '^-?[0-9]{1,30}([.][0-9]{1,30})?$';
  milliseconds numeric;
  fault text;
BEGIN
  IF is_number THEN
    milliseconds := floor(given::numeric);
  ELSIF octet_length(given) <= 200 THEN
    milliseconds := floor(extract(epoch FROM outbox._time_in(given)) * 1000);
  END IF;
  fault := CASE
    WHEN milliseconds IS NULL THEN 'The value is not a time with an unambiguous date and time zone.'
    WHEN given COLLATE "C" ~ '^20[0-9]{2}[01][0-9][0-3][0-9]([0-9]{4}|[0-9]{6})?$'
      THEN 'The number looks like a date without a time zone.'
    WHEN milliseconds NOT BETWEEN 1 AND 253402300799999 THEN 'The time is not within the years 1970 to 9999, or is 0.'
    WHEN milliseconds BETWEEN 1e9 AND 1e10 - 1 THEN 'The time is in early 1970. The number looks like seconds.' END;
  IF fault IS NOT NULL THEN
    RAISE invalid_parameter_value USING
      MESSAGE = format('header "outbox-timestamp" cannot be "%s"', left(given, 200)),
      DETAIL = fault,
      HINT = 'Pass a timestamp with a time zone, such as 2027-01-31T12:00:00Z, or milliseconds since 1970.';
  END IF;
  RETURN milliseconds;
END
$$;
COMMENT ON FUNCTION outbox._record_time IS 'the milliseconds of a header outbox-timestamp; an error if it has none';

CREATE FUNCTION outbox._with_plain_placement(headers jsonb) RETURNS jsonb
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  partition constant text := btrim(headers ->> 'outbox-partition');
  moment constant text := btrim(headers ->> 'outbox-timestamp');
BEGIN
  IF partition COLLATE "C" !~ '^[0-9]{1,9}([.]0{1,30})?$' THEN
    RAISE invalid_parameter_value USING
      MESSAGE = format('header "outbox-partition" cannot be "%s"', left(partition, 200)),
      DETAIL = 'A partition is a whole number from 0 to 999999999.',
      HINT = 'Pass the number of a partition, or leave the header out to have it chosen by the key.';
  END IF;
  RETURN headers - '{outbox-partition, outbox-timestamp}'::text[] || jsonb_strip_nulls(jsonb_build_object(
    'outbox-partition', partition::numeric::integer,
    'outbox-timestamp', CASE WHEN moment IS NOT NULL THEN outbox._record_time(moment) END));
END
$$;
COMMENT ON FUNCTION outbox._with_plain_placement IS
  'an object of headers with outbox-partition and outbox-timestamp as numbers, and without them where they are null';
