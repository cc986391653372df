-- The database of payment.py. A refund has a negative amount.

CREATE TABLE payments (order_id bigint NOT NULL, customer text NOT NULL, amount bigint NOT NULL);

SELECT outbox.subscribe_inbox('payment', 'saga.payment'), outbox.set_subscription('payment', ack_topic => 'saga.acks');
