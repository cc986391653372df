-- The billing service would have a database of its own.
CREATE TABLE invoices (order_id int, item text);
SELECT outbox.subscribe_inbox('billing', 'demo.orders', ack_topic => 'demo.acks');

SELECT lease, key, payload FROM outbox.receive('billing', wait => '1 min') \gset
BEGIN;
INSERT INTO invoices VALUES (:'key', :'payload'::jsonb ->> 'item');
SELECT outbox.complete(:'lease');
COMMIT;

-- An application need not wait for the answer.
SELECT outbox.drain('1 min'), outbox.wait_consumed('outbox.acks', '1 min');
SELECT key, state FROM outbox.messages WHERE topic = 'demo.orders';
SELECT outbox.unsubscribe('billing');
