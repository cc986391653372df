-- The order service leads the saga. It sends one command at a time, and the answer to each decides the next.

CREATE TABLE orders (
  id       bigint  GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
  customer text    NOT NULL,
  item     text    NOT NULL,
  quantity integer NOT NULL CHECK (quantity > 0),
  amount   bigint  NOT NULL CHECK (amount > 0),
  status   text    NOT NULL DEFAULT 'reserving',
  refund   text    CHECK (refund IN ('requested', 'done'))
);

CREATE TABLE steps (
  status text, outcome text, next_status text NOT NULL, topic text, command text, PRIMARY KEY (status, outcome)
);
INSERT INTO steps VALUES
  ('reserving',  'reserved',  'paying',         'saga.payment', 'pay'),
  ('reserving',  'refused',   'out_of_stock',   NULL,           NULL),
  ('paying',     'paid',      'confirming',     'saga.stock',   'confirm'),
  ('paying',     'refused',   'releasing',      'saga.stock',   'release'),
  ('paying',     'no answer', 'cancelling',     'saga.stock',   'release'),
  ('confirming', 'sold',      'confirmed',      NULL,           NULL),
  ('releasing',  'released',  'payment_failed', NULL,           NULL),
  ('cancelling', 'released',  'cancelled',      NULL,           NULL);

CREATE FUNCTION create_order(customer text, item text, quantity integer, amount bigint) RETURNS bigint
LANGUAGE plpgsql AS $$
DECLARE
  o orders;
BEGIN
  INSERT INTO orders (customer, item, quantity, amount) VALUES (customer, item, quantity, amount) RETURNING * INTO o;
  PERFORM outbox.enqueue('saga.stock', o, o.id, '{"command": "reserve"}');
  RETURN o.id;
END $$;

-- The functions find their order by the message's key, which outbox still knows after retention.
CREATE FUNCTION advance(key text, result jsonb) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
  o orders;
  step steps;
BEGIN
  -- STRICT makes an answer that fits no step an error, so that it ends as a dead record and an alert.
  SELECT * INTO STRICT o FROM orders WHERE id = key::bigint FOR UPDATE;
  SELECT * INTO STRICT step FROM steps WHERE status = o.status AND outcome = result ->> 'outcome';
  UPDATE orders SET status = step.next_status WHERE id = o.id RETURNING * INTO o;
  IF step.command IS NOT NULL THEN
    PERFORM outbox.enqueue(step.topic, o, o.id, jsonb_build_object('command', step.command));
  END IF;
END $$;

-- A refund that gets no answer cannot be undone. It stays an alert, like a command for the stock.
CREATE FUNCTION cancel_unpaid(key text) RETURNS void LANGUAGE sql AS $$
  SELECT advance(key, '{"outcome": "no answer"}') FROM orders WHERE id = key::bigint AND status = 'paying'
$$;

CREATE FUNCTION take_payment(key text, result jsonb, late boolean) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
  o orders;
BEGIN
  IF result ->> 'outcome' = 'refunded' THEN
    UPDATE orders SET refund = 'done' WHERE id = key::bigint;
  ELSIF NOT late THEN
    PERFORM advance(key, result);
  ELSE
    PERFORM cancel_unpaid(key);  -- An operator may have waived the answer before it was due.
    IF result ->> 'outcome' = 'paid' THEN
      UPDATE orders SET refund = 'requested' WHERE id = key::bigint RETURNING * INTO STRICT o;
      PERFORM outbox.enqueue('saga.payment', o, o.id, '{"command": "refund"}');
    END IF;
  END IF;
END $$;

BEGIN;
SELECT outbox.set_ack_topic('saga.acks'), outbox.set_subscription('outbox.acks', ordering => 'none');
SELECT outbox.expect_ack('saga.stock', 'stock', timeout => '5 min'), outbox.on_ack('saga.stock', 'advance');
SELECT outbox.expect_ack('saga.payment', 'payment', timeout => '5 min'), outbox.on_ack('saga.payment', 'take_payment');
SELECT outbox.on_missing_ack('saga.payment', 'cancel_unpaid');
COMMIT;
