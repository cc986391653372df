-- What the console's actions on a list of dead letters take, and what they leave.
BEGIN;
SELECT no_plan();
CREATE EXTENSION outbox;

CREATE TEMP TABLE letters (first_id, message_id, replayed, topic) AS VALUES
  (1, '00000000-0000-7000-8000-000000000001'::uuid, '', 'orders'),
  (2, '00000000-0000-7000-8000-000000000001', '1', 'orders'),
  (3, '00000000-0000-7000-8000-000000000002', '', 'refunds'),
  (4, '00000000-0000-7000-8000-000000000003', '', 'orders'),
  (5, '00000000-0000-7000-8000-000000000001', '2', 'orders');
INSERT INTO outbox._dead_letter (message_id, replayed, id, first_id, lane, topic, enqueued_at, reason, error_code, attempts,
                                 first_failed_at, last_failed_at)
SELECT message_id, replayed, first_id, first_id, 0, topic, now(), 'refused', 10, 1, now(), now() FROM letters;
SELECT FROM outbox.expect_ack('refunds', 'bank'), outbox.subscribe_outcomes('shop', 'refunds');
CREATE TEMP VIEW listed AS SELECT array_agg(message_id) || gen_random_uuid() FROM letters WHERE first_id <= 3;

SELECT throws_ok($$ SELECT outbox._discard_listed((TABLE listed), ' ') $$, '22023', NULL, 'it needs a reason');
SELECT is(outbox._discard_listed(NULL, 'wrong'), 0::bigint, 'an empty list takes nothing');
SELECT is(outbox._discard_listed((TABLE listed), 'wrong'), 3::bigint, 'each mention of an id counts, unless it is unknown');
SELECT results_eq('SELECT first_id FROM outbox._dead_letter WHERE discard_reason = ''wrong'' ORDER BY 1',
                  'VALUES (1::bigint), (2), (3)', 'it takes the oldest copies, in all topics');
SELECT results_eq('SELECT outcome FROM outbox._outcome', $$ VALUES ('discarded') $$, 'the sender is told');
SELECT is(outbox._resend_listed(NULL), 0::bigint, 'an empty list resends nothing');
SELECT is(outbox._resend_listed((TABLE listed)), 1::bigint, 'a resend takes only the copy that is left');
SELECT results_eq('SELECT message_id FROM outbox._message', 'SELECT message_id FROM letters WHERE first_id = 5', 'the log has it');

-- More than one batch, in a list whose order is not that of the log.
INSERT INTO outbox._dead_letter (message_id, id, first_id, lane, topic, key, payload, enqueued_at, reason, error_code, attempts,
                                 first_failed_at, last_failed_at, blocks)
SELECT gen_random_uuid(), -n, -n, 0, 'typo', n::text::bytea, n::text::bytea, now(), 'refused', 10, 1, now(), now(), true
FROM generate_series(1, 5002) AS n;
SELECT throws_ok($$ SELECT outbox._redirect_listed('{}', 'typo', 'no topic') $$, '22023', NULL, 'a redirect checks its target');
SELECT is(outbox._redirect_listed(ARRAY(SELECT message_id FROM outbox._dead_letter WHERE first_id <> -1 ORDER BY message_id), 'typo', 'right'),
          5001::bigint, 'it takes the listed letters of its topic');
SELECT is(ARRAY(SELECT encode(payload, 'escape')::integer FROM outbox._message WHERE topic = 'right' ORDER BY id),
          ARRAY(SELECT generate_series(5002, 2, -1)), 'they keep their order');

SELECT * FROM finish();
ROLLBACK;
