-- The order service leads the saga. It sends one command at a time, and the acknowledgement of each decides the next.
CREATE EXTENSION outbox;
CREATE SERVER kafka FOREIGN DATA WRAPPER outbox_kafka OPTIONS ("bootstrap.servers" :'bootstrap');

CREATE TABLE orders (
  id       bigint  GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
  customer text    NOT NULL,
  item     text    NOT NULL,
  quantity integer NOT NULL CHECK (quantity > 0),
  amount   bigint  NOT NULL CHECK (amount > 0),
  status   text    NOT NULL DEFAULT 'reserving'
);

CREATE TABLE steps (status text, outcome text, next_status text NOT NULL, topic text, command text, PRIMARY KEY (status, outcome));
INSERT INTO steps VALUES
  ('reserving',  'reserved', 'paying',         'saga.payment', 'pay'),
  ('reserving',  'refused',  'out_of_stock',   NULL,           NULL),
  ('paying',     'paid',     'confirming',     'saga.stock',   'confirm'),
  ('paying',     'refused',  'releasing',      'saga.stock',   'release'),  -- The compensation.
  ('confirming', 'sold',     'confirmed',      NULL,           NULL),
  ('releasing',  'released', 'payment_failed', NULL,           NULL);

CREATE FUNCTION create_order(customer text, item text, quantity integer, amount bigint) RETURNS bigint LANGUAGE plpgsql AS $$
DECLARE
  o orders;
BEGIN
  INSERT INTO orders (customer, item, quantity, amount) VALUES (customer, item, quantity, amount) RETURNING * INTO o;
  PERFORM outbox.enqueue('saga.stock', o, o.id, '{"command": "reserve"}');
  RETURN o.id;
END $$;

CREATE FUNCTION advance(message_id uuid, consumer text, result jsonb) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
  o orders;
  step steps;
BEGIN
  -- STRICT makes an answer that fits no step an error, so that it ends as a dead record and an alert.
  SELECT * INTO STRICT o FROM orders WHERE id = (result ->> 'order')::bigint FOR UPDATE;
  SELECT * INTO STRICT step FROM steps WHERE status = o.status AND outcome = result ->> 'outcome';
  UPDATE orders SET status = step.next_status WHERE id = o.id RETURNING * INTO o;
  IF step.command IS NOT NULL THEN
    PERFORM outbox.enqueue(step.topic, o, o.id, jsonb_build_object('command', step.command));
  END IF;
END $$;

SELECT outbox.expect_ack('saga.stock', 'stock', timeout => '5 min'), outbox.on_ack('saga.stock', 'advance');
SELECT outbox.expect_ack('saga.payment', 'payment', timeout => '5 min'), outbox.on_ack('saga.payment', 'advance');
SELECT outbox.set_ack_topic('saga.acks');
