-- The database of stock.py.

CREATE TABLE stock (item text PRIMARY KEY, available integer NOT NULL CHECK (available >= 0));
CREATE TABLE reservations (order_id bigint PRIMARY KEY, item text NOT NULL REFERENCES stock, quantity integer NOT NULL);

SELECT outbox.subscribe_inbox('stock', 'saga.stock', ack_topic => 'saga.acks');
