-- The stock service reserves items, and later sells or releases them.
CREATE EXTENSION outbox;
CREATE SERVER kafka FOREIGN DATA WRAPPER outbox_kafka OPTIONS ("bootstrap.servers" :'bootstrap');

CREATE TABLE stock (
  item      text    PRIMARY KEY,
  available integer NOT NULL CHECK (available >= 0),
  reserved  integer NOT NULL DEFAULT 0 CHECK (reserved >= 0),
  sold      integer NOT NULL DEFAULT 0
);

-- Nothing here looks for repeats: the update, the answer and the position of the subscription commit together.
CREATE FUNCTION move_stock(topic text, partition integer, "offset" bigint, key bytea, payload bytea, headers jsonb, "timestamp" timestamptz)
RETURNS void LANGUAGE plpgsql AS $$
DECLARE
  o jsonb := convert_from(payload, 'UTF8');
  n integer := o ->> 'quantity';
  outcome text;
BEGIN
  CASE headers ->> 'command'
    WHEN 'reserve' THEN
      UPDATE stock SET available = available - n, reserved = reserved + n WHERE item = o ->> 'item' AND available >= n;
      outcome := CASE WHEN FOUND THEN 'reserved' ELSE 'refused' END;
    WHEN 'confirm' THEN
      UPDATE stock SET reserved = reserved - n, sold = sold + n WHERE item = o ->> 'item';
      outcome := 'sold';
    WHEN 'release' THEN
      UPDATE stock SET reserved = reserved - n, available = available + n WHERE item = o ->> 'item';
      outcome := 'released';
  END CASE;
  PERFORM outbox.enqueue('saga.acks', jsonb_build_object('order', o -> 'id', 'outcome', outcome),
                         key => headers ->> 'id', headers => '{"consumer": "stock"}');
END $$;

SELECT outbox.subscribe('stock', 'saga.stock', 'move_stock');
