-- Webhooks, and the events that wait for them. A webhook is a foreign server, as Kafka is: URL and secret stand in its user mapping,
-- which only superusers and members of pg_read_all_data can read, and its option outbox.database keeps a copy of the database from posting.

CREATE FOREIGN DATA WRAPPER outbox_webhook;
COMMENT ON FOREIGN DATA WRAPPER outbox_webhook IS 'receivers of alerts; outbox.set_webhook() makes its servers';

CREATE VIEW outbox._webhook AS
SELECT substr(s.srvname, length('outbox_webhook_') + 1) COLLATE "default" AS name, s.oid AS server, o.format, o.database
FROM pg_foreign_server s JOIN pg_foreign_data_wrapper w ON w.oid = s.srvfdw, LATERAL (
  SELECT max(t.option_value) FILTER (WHERE t.option_name = 'format') AS format,
         max(t.option_value) FILTER (WHERE t.option_name = 'outbox.database') AS database
  FROM pg_options_to_table(s.srvoptions) t) o
WHERE w.fdwname = 'outbox_webhook';
COMMENT ON VIEW outbox._webhook IS 'webhooks, without their secrets';

CREATE VIEW outbox._adopted_webhook AS
SELECT w.name, w.server, w.format FROM outbox._webhook w WHERE w.database = outbox._this_database() AND outbox._is_adopted();
COMMENT ON VIEW outbox._adopted_webhook IS 'webhooks to which this database may send: in a copy none before outbox.adopt()';

CREATE TABLE outbox._webhook_event (
  id              uuid        PRIMARY KEY DEFAULT gen_random_uuid(),
  webhook         text        NOT NULL,
  event           jsonb       NOT NULL,
  told_at         timestamptz NOT NULL DEFAULT clock_timestamp(),
  attempts        integer     NOT NULL DEFAULT 0,
  next_attempt_at timestamptz NOT NULL DEFAULT '-infinity',
  first_failed_at timestamptz,
  error           text
);
CREATE INDEX _webhook_event_order ON outbox._webhook_event (webhook, told_at);
COMMENT ON TABLE outbox._webhook_event IS 'events that a webhook has not taken yet; they are sent in the order of told_at';
CREATE TRIGGER announce AFTER INSERT ON outbox._webhook_event FOR EACH ROW WHEN (NEW.event ->> 'code' = 'test') EXECUTE FUNCTION outbox._announce();
COMMENT ON TRIGGER announce ON outbox._webhook_event IS 'tells maintenance of an event that it has not written itself';
CREATE TRIGGER ignore_replicated BEFORE INSERT OR UPDATE OR DELETE ON outbox._webhook_event FOR EACH ROW EXECUTE FUNCTION outbox._ignore_replicated();
ALTER TABLE outbox._webhook_event ENABLE ALWAYS TRIGGER ignore_replicated;
COMMENT ON TRIGGER ignore_replicated ON outbox._webhook_event IS 'leaves out what a subscription brings from another server';

-- An answer that finds fault with the event itself says nothing of the next one. So later events pass while such a one waits for its next
-- attempt. After any other failure the receiver is taken to be away, and they all wait.
CREATE VIEW outbox._next_webhook_event AS
SELECT w.server, w.format, e.*
FROM outbox._adopted_webhook w, LATERAL (
  SELECT * FROM outbox._webhook_event e WHERE e.webhook = w.name
  ORDER BY CASE WHEN e.next_attempt_at > now() AND e.error ~ '^(HTTP status (400|413|422)|the robot answers)' THEN e.next_attempt_at END NULLS FIRST,
           e.told_at
  LIMIT 1) e;
COMMENT ON VIEW outbox._next_webhook_event IS 'the event of each webhook that is to be sent next';

CREATE VIEW outbox._silent_webhook AS
SELECT webhook.name,
       CASE WHEN webhook.database IS DISTINCT FROM outbox._this_database()
            THEN 'the webhook comes from another database (a restored dump or a template): to post from here, '
                 'SELECT outbox.adopt()'
            ELSE maintenance.reason END AS reason
FROM outbox._webhook AS webhook
LEFT JOIN outbox._workers() AS maintenance
  ON maintenance.process = 'outbox maintenance'
 AND maintenance.state IN ('awaiting_adoption', 'paused', 'incompatible', 'not_running')
 AND maintenance.code NOT IN ('starting', 'ended');
COMMENT ON VIEW outbox._silent_webhook IS 'why nothing is posted to a webhook; reason is NULL if it gets its events';

CREATE VIEW outbox.webhooks AS
SELECT w.name, w.format, count(e.id) AS waiting,
       coalesce('nothing is posted: ' || silent.reason, (array_agg(e.error ORDER BY e.told_at))[1]) AS last_error,
       nullif((array_agg(e.next_attempt_at ORDER BY e.told_at))[1], '-infinity') AS next_attempt_at
FROM outbox._webhook w
LEFT JOIN outbox._silent_webhook silent ON silent.name = w.name
LEFT JOIN outbox._webhook_event e ON e.webhook = w.name
GROUP BY w.name, w.format, silent.reason;
COMMENT ON VIEW outbox.webhooks IS 'the webhooks, without their URLs and secrets';
COMMENT ON COLUMN outbox.webhooks.name IS 'see outbox.set_webhook()';
COMMENT ON COLUMN outbox.webhooks.format IS 'see outbox.set_webhook()';
COMMENT ON COLUMN outbox.webhooks.waiting IS 'the events that it has not taken yet';
COMMENT ON COLUMN outbox.webhooks.last_error IS 'why the oldest event has failed, or why the database posts nothing';
COMMENT ON COLUMN outbox.webhooks.next_attempt_at IS 'when the oldest event is tried again';

CREATE FUNCTION outbox._note_webhook_answer(id uuid, error text) RETURNS void
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
  -- A refused event of the same alert must not arrive after this one.
  DELETE FROM outbox._webhook_event e USING outbox._webhook_event taken
  WHERE taken.id = $1 AND $2 IS NULL AND e.webhook = taken.webhook AND e.told_at <= taken.told_at
    AND (e.id = taken.id OR e.event -> 'id' = taken.event -> 'id');
  UPDATE outbox._webhook_event e
  SET error = $2, attempts = e.attempts + 1, first_failed_at = coalesce(e.first_failed_at, now()),
      next_attempt_at = clock_timestamp() + interval '2 s' * 2 ^ least(e.attempts, 7) WHERE e.id = $1;
$$;
COMMENT ON FUNCTION outbox._note_webhook_answer(uuid, text) IS 'removes an event that has arrived, with earlier ones of its alert, or sets its next attempt';

CREATE FUNCTION outbox._check_webhook(name text, url text, format text, secret text) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  members jsonb := outbox._placeholders(outbox._event(NULL, '', '', '', NULL, ''), '');
  wrong text := CASE
    WHEN coalesce(name, '') COLLATE "C" !~ '^[a-zA-Z0-9._-]{1,40}$' THEN 'A name has 1 to 40 of the characters a-z, A-Z, 0-9, ".", "_" and "-".'
    WHEN coalesce(url, '') COLLATE "C" !~* '^https?://[!"$-~]+$' THEN 'The URL begins with https:// or http:// and is ASCII, without spaces and "#".'
    WHEN greatest(octet_length(url), octet_length(format), octet_length(secret)) > 10000 THEN 'URL, format and secret may have 10000 bytes each.'
    WHEN secret = '' THEN 'The secret is empty; without one, pass NULL.'
    WHEN format = 'slack' AND secret IS NOT NULL THEN 'A webhook of Slack has no secret beside its URL.'
    WHEN format IN ('json', 'slack', 'dingtalk', 'feishu') THEN NULL
    WHEN coalesce(format, '') !~ '^[[:space:]]*[[{]' THEN 'The format is json, slack, dingtalk, feishu, or a template: a JSON object or array.'
    ELSE (SELECT 'The template has the unknown placeholder {{' || min(m[1]) || '}}.'
          FROM regexp_matches(format, '[{][{]([^{}]*)[}][}]', 'g') m WHERE NOT members ? m[1]) END;
BEGIN
  IF wrong IS NULL AND format ~ '[[{]' THEN
    BEGIN
      PERFORM format::json;
    EXCEPTION WHEN invalid_text_representation THEN
      wrong := 'The template is not valid JSON. Placeholders must be inside JSON strings.';
    END;
  END IF;
  IF wrong IS NOT NULL THEN
    RAISE invalid_parameter_value USING MESSAGE = 'cannot set this webhook', DETAIL = wrong,
      HINT = 'For example: outbox.set_webhook(''ops'', ''https://...'', ''{"text": "{{message}}"}'').';
  END IF;
END
$$;
COMMENT ON FUNCTION outbox._check_webhook(text, text, text, text) IS 'an error for wrong arguments of outbox.set_webhook(); it repeats none of them, as they may be secret';

CREATE FUNCTION outbox.set_webhook(name text, url text, format text DEFAULT 'json', secret text DEFAULT NULL) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp SET client_min_messages = warning
AS $$
BEGIN
  IF NOT (SELECT r.rolsuper FROM pg_roles r WHERE r.rolname = current_user) THEN
    RAISE insufficient_privilege USING
      MESSAGE = 'only a superuser can set a webhook', DETAIL = 'The database server sends requests to its URL.', HINT = 'Ask a superuser to call outbox.set_webhook().';
  END IF;
  -- A template is no word of ours, and stays as it is.
  IF format !~ '[[{]' THEN
    format := lower(format COLLATE "C");
  END IF;
  PERFORM outbox._require_read_write('outbox.set_webhook()'), outbox._check_webhook(name, url, format, secret);
  EXECUTE format('DROP SERVER IF EXISTS %1$I CASCADE; CREATE SERVER %1$I FOREIGN DATA WRAPPER outbox_webhook OPTIONS (format %2$L, "outbox.database" %3$L)',
                 'outbox_webhook_' || name, format, outbox._this_database());
  EXECUTE format('CREATE USER MAPPING FOR PUBLIC SERVER %I OPTIONS (url %L%s)', 'outbox_webhook_' || name, url, ', secret ' || quote_literal(secret));
  UPDATE outbox._webhook_event e SET next_attempt_at = now(), attempts = 0 WHERE e.webhook = name AND e.attempts > 0;
END
$$;
COMMENT ON FUNCTION outbox.set_webhook(text, text, text, text) IS 'adds or replaces a receiver of alerts; format is json, slack, dingtalk, feishu or a JSON template. For superusers';

CREATE FUNCTION outbox._require_webhook(name text) RETURNS void
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  IF NOT EXISTS (SELECT FROM outbox._webhook w WHERE w.name = $1) THEN
    RAISE undefined_object USING
      MESSAGE = format('there is no webhook "%s"', $1), DETAIL = 'A webhook is identified by the name that was passed to outbox.set_webhook().', HINT = 'See outbox.webhooks.';
  END IF;
END
$$;
COMMENT ON FUNCTION outbox._require_webhook(text) IS 'an error unless there is a webhook of this name';

CREATE FUNCTION outbox.drop_webhook(name text) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp SET client_min_messages = warning
AS $$
BEGIN
  PERFORM outbox._require_webhook(name);
  EXECUTE format('DROP SERVER %I CASCADE', 'outbox_webhook_' || name);
  DELETE FROM outbox._webhook_event e WHERE e.webhook = name;
END
$$;
COMMENT ON FUNCTION outbox.drop_webhook(text) IS 'removes a receiver of alerts, with the events that wait for it. For superusers';

CREATE FUNCTION outbox.test_webhook(name text) RETURNS void
LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  PERFORM outbox._require_webhook(name);
  INSERT INTO outbox._webhook_event (webhook, event)
  VALUES (name, outbox._event(gen_random_uuid(), 'new', 'test', name, now(), format('a test, sent by role %s', outbox._acting_role())));
END
$$;
COMMENT ON FUNCTION outbox.test_webhook(text) IS 'sends a webhook an event with the code test, after the commit; outbox.webhooks shows whether it has arrived';
