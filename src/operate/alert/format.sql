-- An event is what is told of an alert: a JSON object of strings. Here it becomes a request as its receiver wants it, and the answer is judged.

CREATE FUNCTION outbox._url_encoded(part text) RETURNS text
LANGUAGE c STABLE STRICT AS 'MODULE_PATHNAME', 'outbox_url_encoded';
COMMENT ON FUNCTION outbox._url_encoded IS 'a text as a part of a URL';

-- An address with a query, such as ?db=1, has chosen its database itself.
CREATE FUNCTION outbox._console_link(code text, subject text) RETURNS text
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
  SELECT CASE WHEN url LIKE '%?%' THEN url
              ELSE rtrim(url, '/') || '/?database=' || outbox._url_encoded(current_database()) END
         || CASE WHEN subject = '*' THEN '#alerts'
                 WHEN code = 'dead_letters' THEN '#dead/' || outbox._url_encoded(subject)
                 WHEN code = 'topic_refusing' THEN '#topics'
                 WHEN code = 'capture_broken' THEN '#table/' || outbox._url_encoded(subject)
                 WHEN code ~ '^(mirror|follow|unexplained)_' THEN '#tables'
                 WHEN code ~ '^(dead_records|subscription_|group_|ack_)' THEN '#consumers'
                 WHEN code ~ '^(source|spare)_' THEN '#sources'
                 ELSE '#overview' END
  FROM split_part(current_setting('outbox.console_url', true), '#', 1) AS url
  WHERE url <> ''
$$;
COMMENT ON FUNCTION outbox._console_link IS 'the page of the console for an alert; NULL without outbox.console_url';

-- The relays of two services may post to one webhook, and their own databases and sources often have the same names.
CREATE FUNCTION outbox._sources_of_alert(code text, subject text, OUT names text, OUT words text)
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp
AS $$
  WITH source AS (
    SELECT name, format('"%s" (%s)', name, concat_ws(' at ', 'database "' || dbname || '"', host)) AS words,
           rank() OVER (ORDER BY subject ^@ (name || '/') OR subject ^@ (name || ': ')
                                 OR subject = name AND code !~ '^(dead_letters|topic_|webhook_)' DESC) = 1 AS is_meant
    FROM outbox.sources)
  SELECT string_agg(name, ', ' ORDER BY name),
         CASE count(*) WHEN 1 THEN 'source ' ELSE 'the sources ' END
         || array_to_string((array_agg(words ORDER BY name))[1:3], ', ')
         || CASE WHEN count(*) > 3 THEN format(' and %s more', count(*) - 3) ELSE '' END
  FROM source
  WHERE is_meant
$$;
COMMENT ON FUNCTION outbox._sources_of_alert IS 'the source that an alert is about, or else all of this relay';

CREATE FUNCTION outbox._event(id uuid, status text, code text, subject text, since timestamptz, words text) RETURNS jsonb
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp
AS $$
  SELECT jsonb_build_object(
    'id', id, 'status', status, 'code', code, 'subject', subject, 'since', t.iso, 'text', _event.words,
    'database', current_database(), 'url', coalesce(link, ''),
    'message', format('outbox alert %s (%s) in database "%s"%s%s %s: %s', code, subject, current_database(),
                      ' of ' || nullif(current_setting('cluster_name'), ''), ', the relay of ' || sources.words || ',',
                      CASE status WHEN 'over' THEN 'is over; it was' WHEN 'repeated' THEN 'still, since ' || t.iso
                                  ELSE 'since ' || t.iso END,
                      concat_ws(' ', _event.words, link)))
    || jsonb_strip_nulls(jsonb_build_object('source', sources.names))
  FROM to_char(since AT TIME ZONE 'UTC', 'YYYY-MM-DD"T"HH24:MI:SS"Z"') t (iso),
       outbox._console_link(code, subject) AS link,
       outbox._sources_of_alert(code, subject) AS sources
$$;
COMMENT ON FUNCTION outbox._event(uuid, text, text, text, timestamptz, text) IS 'what is told of an alert; status is new, repeated or over, and message has it all in a line';

CREATE FUNCTION outbox._hmac_sha256(key bytea, data bytea) RETURNS bytea
LANGUAGE c IMMUTABLE STRICT AS 'MODULE_PATHNAME', 'outbox_hmac_sha256';
COMMENT ON FUNCTION outbox._hmac_sha256(bytea, bytea) IS 'HMAC with SHA-256';

CREATE FUNCTION outbox._placeholders(event jsonb, secret text) RETURNS jsonb
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
  SELECT '{"source": ""}' || event || jsonb_build_object(
    'secret', coalesce(secret, ''),
    'action', CASE event ->> 'status' WHEN 'over' THEN 'resolve' ELSE 'trigger' END)
$$;
COMMENT ON FUNCTION outbox._placeholders IS 'the values that a template can use; action is in the words of PagerDuty';

-- In one pass, so that a value with braces stays what it is.
CREATE FUNCTION outbox._fill_template(template text, event jsonb) RETURNS text
LANGUAGE sql IMMUTABLE SET search_path = pg_catalog, pg_temp
AS $$
  SELECT string_agg(coalesce(left(substr((event -> m.part[2])::text, 2), -1), m.part[1]), '' ORDER BY m.n)
  FROM regexp_matches(template, '([{][{]([a-z]+)[}][}]|[^{]+|[{])', 'g') WITH ORDINALITY m (part, n)
$$;
COMMENT ON FUNCTION outbox._fill_template(text, jsonb) IS 'replaces each {{name}} in the strings of a JSON text by that member of the event';

-- DingTalk signs "milliseconds, newline, secret" with the secret; Feishu signs nothing, with "seconds, newline, secret" as the key.
-- Slack and Feishu take <...> for mentions and links. A robot of DingTalk takes 20 messages a minute, Feishu's 100, Slack one a second.
CREATE FUNCTION outbox._webhook_request(format text, INOUT url text, secret text, event jsonb, at timestamptz,
                                        OUT body bytea, OUT header text, OUT pause_ms integer)
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  message text := event ->> 'message';
  stamp text := floor(extract(epoch FROM at) * CASE format WHEN 'dingtalk' THEN 1000 ELSE 1 END);
  stamped bytea := convert_to(stamp || E'\n' || secret, 'UTF8');
  key bytea := convert_to(secret, 'UTF8');
BEGIN
  body := convert_to(CASE format
    WHEN 'dingtalk' THEN jsonb_build_object('msgtype', 'text', 'text', jsonb_build_object('content', message))::text
    WHEN 'feishu' THEN jsonb_strip_nulls(jsonb_build_object(
      'msg_type', 'text', 'content', jsonb_build_object('text', replace(message, '<', '< ')),
      'timestamp', CASE WHEN secret IS NOT NULL THEN stamp END, 'sign', encode(outbox._hmac_sha256(stamped, ''), 'base64')))::text
    WHEN 'slack' THEN jsonb_build_object('mrkdwn', false, 'text', replace(replace(replace(message, '&', '&amp;'), '<', '&lt;'), '>', '&gt;'))::text
    WHEN 'json' THEN event::text
    ELSE outbox._fill_template(format, outbox._placeholders(event, secret)) END, 'UTF8');
  IF format = 'dingtalk' AND secret IS NOT NULL THEN
    url := url || CASE WHEN url LIKE '%?%' THEN '&' ELSE '?' END || 'timestamp=' || stamp || '&sign='
           || outbox._url_encoded(encode(outbox._hmac_sha256(key, stamped), 'base64'));
  ELSIF format <> 'feishu' THEN
    header := 'X-Outbox-Signature: sha256=' || encode(outbox._hmac_sha256(key, body), 'hex');
  END IF;
  pause_ms := CASE format WHEN 'dingtalk' THEN 3200 WHEN 'json' THEN 0 ELSE 1000 END;
END
$$;
COMMENT ON FUNCTION outbox._webhook_request(text, text, text, jsonb, timestamptz) IS 'what is posted for an event, and how long the next one must wait';

-- A robot may also be behind a template. WeCom and DingTalk answer with errcode. Feishu's code is too common a name,
-- so it counts only if the template has Feishu's msg_type. Other receivers say 200 there for success.
-- The robot's text is left out, because an unknown receiver may repeat the secret in it.
CREATE FUNCTION outbox._robot_error_code(format text, answer text) RETURNS text
LANGUAGE plpgsql IMMUTABLE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  code text;
BEGIN
  code := answer::jsonb ->> CASE WHEN format ~ '"msg_type"' THEN 'code' ELSE 'errcode' END;
  RETURN CASE WHEN code ~ '^-?[0-9]{1,10}$' AND code NOT IN ('0', '200') THEN code END;
EXCEPTION WHEN data_exception OR feature_not_supported THEN
  RETURN NULL;
END
$$;
COMMENT ON FUNCTION outbox._robot_error_code IS 'the error code in an answer that looks like a robot''s, or NULL';

-- The robots answer 200 when they refuse. Other answers may repeat the URL: the webhook process has taken that out of them.
CREATE FUNCTION outbox._webhook_refusal(format text, status integer, answer text) RETURNS text
LANGUAGE plpgsql IMMUTABLE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  said jsonb;
  code text;
BEGIN
  IF status NOT BETWEEN 200 AND 299 THEN
    RETURN concat('HTTP status ' || status, ': ' || nullif(left(btrim(regexp_replace(answer, '[[:space:][:cntrl:]]+', ' ', 'g')), 200), ''));
  ELSIF format IN ('json', 'slack') THEN
    RETURN NULL;
  ELSIF format NOT IN ('dingtalk', 'feishu') THEN
    RETURN 'the robot answers ' || outbox._robot_error_code(format, answer);
  END IF;
  said := answer::jsonb;
  code := coalesce(said ->> 'errcode', said ->> 'code', said ->> 'StatusCode', 'no code');
  RETURN CASE WHEN code <> '0' THEN left(concat('the robot answers ', code, ': ' || coalesce(said ->> 'errmsg', said ->> 'msg')), 300) END;
EXCEPTION WHEN data_exception OR feature_not_supported THEN
  RETURN 'the answer is not that of a robot of ' || format;
END
$$;
COMMENT ON FUNCTION outbox._webhook_refusal(text, integer, text) IS 'why an answer says that the event has not arrived; NULL: it has';
