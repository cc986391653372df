-- The schema with which a dead letter is encoded when it is resent to another topic.
BEGIN;
SELECT no_plan();
CREATE EXTENSION outbox;

CREATE TEMP TABLE types (id, type) AS VALUES (1, ''), (2, 'placed'), (3, 'paid');
INSERT INTO outbox._schema SELECT id, 'registry', 'AVRO', '"int"' FROM types;
INSERT INTO outbox._topic_schema (topic, part, subject, id, set_at, type, ignores_ce_type)
SELECT topic, 'value', topic, id, now(), type, topic = 'ce.ignored' AND type = ''
FROM types, unnest('{paid, ce.paid, ce.ignored, mixed}'::text[]) AS topic;
SELECT FROM outbox.set_record_format('placed', headers => '{"type": "placed"}');
SELECT FROM outbox.set_record_format('paid', headers => '{"type": "paid"}');
SELECT FROM outbox.set_record_format('ce.*', headers => '{"ce_type": "paid"}');

-- Returns the header "type" and the payload that the log gets.
CREATE FUNCTION pg_temp.redirect(call text, source text, type text, payload bytea, target text) RETURNS text
LANGUAGE plpgsql AS $$
DECLARE
  letter constant uuid := gen_random_uuid();
BEGIN
  INSERT INTO outbox._dead_letter (message_id, id, first_id, lane, topic, payload, headers, enqueued_at, reason,
                                   error_code, attempts, first_failed_at, last_failed_at)
  VALUES (letter, 0, 0, 0, source, payload, ('{"type": "' || type || '"}')::jsonb, now(), 'refused', 10, 1, now(), now());
  PERFORM outbox.resend(letter, jsonb_build_object('topic', target)) WHERE call = 'resend';
  PERFORM outbox.resend_all(source, target_topic => target) WHERE call = 'resend_all';
  RETURN (SELECT concat_ws(' ', sent.headers ->> 'type', encode(sent.payload, 'hex'))
          FROM outbox._message AS sent WHERE message_id = letter);
END
$$;

SELECT is(pg_temp.redirect(call, source, type, payload::bytea, target), expected, call || ': ' || rule)
FROM unnest('{resend, resend_all}'::text[]) AS call, (VALUES
  ('plain', NULL, '7', 'paid', 'paid 00000000030e', 'the constant type of the target chooses the schema'),
  ('plain', NULL, '7', 'ce.paid', '00000000030e', 'the constant ce_type of the target chooses the schema'),
  ('placed', 'placed', '7', 'paid', 'paid 00000000030e', 'the old constant type yields to the new one'),
  ('placed', 'placed', '7', 'ce.paid', '00000000030e', 'the old constant type yields to a constant ce_type'),
  ('placed', 'placed', '7', 'ce.ignored', 'placed 00000000020e', 'the type stays if the target ignores ce_type'),
  ('placed', 'placed', '7', 'ce.plain', 'placed 37', 'the type stays if the target has no schema'),
  ('placed', 'placed', '7', 'mixed', 'placed 00000000020e', 'the type stays if the target sets none'),
  ('plain', 'placed', '7', 'paid', 'placed 00000000020e', 'the own type wins over a constant type'),
  ('plain', 'placed', '7', 'ce.paid', 'placed 00000000020e', 'the own type wins over a constant ce_type'),
  ('placed', 'placed', '\x00000000020e', 'paid', 'paid 00000000020e', 'an encoded payload keeps its bytes')
) AS cases (source, type, payload, target, expected, rule);

SELECT * FROM finish();
ROLLBACK;
