-- The stock service reserves items, and later sells or releases them.

CREATE TABLE stock (
  item      text    PRIMARY KEY,
  available integer NOT NULL CHECK (available >= 0),
  reserved  integer NOT NULL DEFAULT 0 CHECK (reserved >= 0),
  sold      integer NOT NULL DEFAULT 0
);

-- Nothing here looks for repeats: the update, the answer and the position of the subscription commit together.
CREATE FUNCTION move_stock(payload jsonb, headers jsonb) RETURNS jsonb LANGUAGE plpgsql AS $$
DECLARE
  wanted text := payload ->> 'item';
  n integer := payload ->> 'quantity';
BEGIN
  CASE headers ->> 'command'
    WHEN 'reserve' THEN
      UPDATE stock SET available = available - n, reserved = reserved + n WHERE item = wanted AND available >= n;
      RETURN jsonb_build_object('outcome', CASE WHEN FOUND THEN 'reserved' ELSE 'refused' END);
    WHEN 'confirm' THEN
      UPDATE stock SET reserved = reserved - n, sold = sold + n WHERE item = wanted;
      RETURN '{"outcome": "sold"}';
    WHEN 'release' THEN
      UPDATE stock SET reserved = reserved - n, available = available + n WHERE item = wanted;
      RETURN '{"outcome": "released"}';
  END CASE;
END $$;

SELECT outbox.subscribe('stock', 'saga.stock', 'move_stock'),
       outbox.set_subscription('stock', ack_topic => 'saga.acks');
