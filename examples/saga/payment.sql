-- The database of payment.py.

CREATE TABLE payments (order_id bigint PRIMARY KEY, customer text NOT NULL, amount bigint NOT NULL, refunded boolean NOT NULL DEFAULT false);

SELECT outbox.subscribe_inbox('payment', 'saga.payment', ack_topic => 'saga.acks');
