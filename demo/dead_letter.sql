-- By default a missing topic is tried 10 times, over some minutes.
SELECT outbox.set_topic('odrers', attempts => 1, backoff => '1 ms');
SELECT outbox.enqueue('odrers', '{"id": 3, "item": "a grinder"}', key => 3);
SELECT outbox.drain('1 min');

SELECT topic, key, reason FROM outbox.dead_letters \gx
SELECT outbox.resend(message_id, '{"topic": "demo.orders"}') FROM outbox.dead_letters;
SELECT outbox.drain('1 min');
