-- Acknowledgements by a call.
CREATE EXTENSION outbox;
\set SHOW_CONTEXT never
CREATE ROLE regress_outbox_shop;
CREATE ROLE regress_outbox_payment;
SELECT outbox.grant_operator('regress_outbox_shop'), outbox.grant_producer('regress_outbox_payment');
CREATE TABLE paid (consumer text, amount integer CHECK (amount > 0), role name DEFAULT current_user);
GRANT INSERT ON paid TO regress_outbox_shop;
CREATE FUNCTION mark_paid(uuid, text, jsonb) RETURNS void LANGUAGE sql AS $$ INSERT INTO paid VALUES ($2, $3::integer) $$;
SELECT outbox.enqueue('orders', 'p') AS id \gset

SET ROLE regress_outbox_shop;
SELECT outbox.on_ack('orders', 'mark_paid'), outbox.expect_ack('orders', 'payment'), outbox.expect_ack('orders', 'mail');
SELECT outbox.expect_ack('orders', 'payment', '-1 s');
SELECT outbox.on_ack('orders', 'now');

-- An error of the function records nothing. The first acknowledgement counts. A temporary table of the caller is not taken for ours.
SET ROLE regress_outbox_payment;
CREATE TEMP TABLE paid ();
SELECT outbox.ack(:'id', 'payment', '-1');
SELECT outbox.ack(:'id', 'payment', '5') AS first, outbox.ack(:'id', 'payment', '6') AS again, outbox.ack(gen_random_uuid(), 'payment') AS unknown;
SELECT outbox.ack(NULL, 'payment');
SELECT outbox.ack(:'id', '');
DROP TABLE pg_temp.paid;
RESET ROLE;

-- A deferred trigger would run as the superuser who commits.
BEGIN;
CREATE FUNCTION later() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END';
CREATE CONSTRAINT TRIGGER later AFTER INSERT ON paid INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION later();
SELECT outbox.ack(:'id', 'mail', '1');
ROLLBACK;

SELECT outbox.on_ack('orders', NULL), outbox.ack(:'id', 'audit', '7');
TABLE paid;
SELECT consumer, state, watched, expected, result FROM outbox.deliveries(:'id');
SELECT outbox.unexpect_ack('orders', 'mail');
SELECT outbox.on_ack('refunds', 'mark_paid');
SELECT * FROM outbox.expected_acks ORDER BY topic;

-- With headers, only messages that have them are expected. A call without headers keeps them.
SELECT outbox.enqueue('events', 'p', headers => '{"type": "Placed", "n": 1}') AS placed, outbox.enqueue('events', 'p') AS plain \gset
SET ROLE regress_outbox_shop;
SELECT outbox.expect_ack('events', 'payment', headers => '{"type": "Placed"}');
SELECT outbox.expect_ack('events'::name, 'mail', NULL, '{"type": "Shipped"}'), outbox.expect_ack('events', 'payment', NULL);
SELECT outbox.expect_ack('events', 'payment', headers => '"Placed"');
SELECT consumer, expected FROM outbox.deliveries(:'placed');
SELECT consumer, expected FROM outbox.deliveries(:'plain');
RESET ROLE;

SET outbox.allow_data_loss = on;
DROP EXTENSION outbox;
DROP TABLE paid;
DROP FUNCTION mark_paid;
DROP ROLE regress_outbox_shop, regress_outbox_payment;
