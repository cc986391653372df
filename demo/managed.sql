CREATE TABLE orders (id int PRIMARY KEY, item text NOT NULL, status text NOT NULL DEFAULT 'placed');
SELECT outbox.expect_ack('demo.orders', 'billing', '5 min'), outbox.set_ack_topic('demo.acks');
SELECT outbox.subscribe_outcomes('shop', 'demo.orders');

BEGIN;
INSERT INTO orders VALUES (1, 'an espresso machine');
SELECT outbox.enqueue('demo.orders', to_jsonb(o), key => o.id) FROM orders o WHERE id = 1;
COMMIT;

-- The billing service would have a database of its own.
SELECT outbox.subscribe_inbox('billing', 'demo.orders', ack_topic => 'demo.acks');
SELECT lease FROM outbox.receive('billing', wait => '2 min') \gset
SELECT outbox.complete(:'lease', '{"paid": true}');

SELECT lease, key, headers ->> 'outcome' AS outcome, payload FROM outbox.receive('shop', wait => '2 min') \gset
BEGIN;
UPDATE orders SET status = 'paid' WHERE id = :'key' AND :'outcome' = 'acked' AND :'payload'::jsonb @> '{"paid": true}';
SELECT outbox.complete(:'lease');
COMMIT;
TABLE orders;
