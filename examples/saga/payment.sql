-- The payment service takes the amount of an order from the customer's account.
CREATE EXTENSION outbox;
CREATE SERVER kafka FOREIGN DATA WRAPPER outbox_kafka OPTIONS ("bootstrap.servers" :'bootstrap');

CREATE TABLE accounts (customer text PRIMARY KEY, balance bigint NOT NULL CHECK (balance >= 0));
CREATE TABLE payments (order_id bigint NOT NULL, customer text NOT NULL REFERENCES accounts, amount bigint NOT NULL);

-- Too little money is an answer and not an error: after an error the record would be tried again.
CREATE FUNCTION pay(topic text, partition integer, "offset" bigint, key bytea, payload bytea, headers jsonb, "timestamp" timestamptz)
RETURNS void LANGUAGE plpgsql AS $$
DECLARE
  o jsonb := convert_from(payload, 'UTF8');
  due bigint := o ->> 'amount';
  outcome text := 'refused';
BEGIN
  UPDATE accounts SET balance = balance - due WHERE customer = o ->> 'customer' AND balance >= due;
  IF FOUND THEN
    INSERT INTO payments VALUES ((o ->> 'id')::bigint, o ->> 'customer', due);
    outcome := 'paid';
  END IF;
  PERFORM outbox.enqueue('saga.acks', jsonb_build_object('order', o -> 'id', 'outcome', outcome),
                         key => headers ->> 'id', headers => '{"consumer": "payment"}');
END $$;

SELECT outbox.subscribe('payment', 'saga.payment', 'pay');
