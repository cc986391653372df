-- The database of order.py. The columns stock and payment say how far each of the two services has got.

CREATE TABLE orders (
  id       bigint      GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
  customer text        NOT NULL,
  item     text        NOT NULL,
  quantity integer     NOT NULL CHECK (quantity > 0),
  amount   bigint      NOT NULL CHECK (amount > 0),
  deadline timestamptz NOT NULL,
  status   text        NOT NULL DEFAULT 'placed' CHECK (status IN ('placed', 'confirmed', 'cancelled')),
  stock    text        NOT NULL DEFAULT 'asked' CHECK (stock IN ('asked', 'refused', 'expired', 'reserved', 'releasing', 'released')),
  payment  text        NOT NULL DEFAULT 'asked' CHECK (payment IN ('asked', 'refused', 'expired', 'paid', 'refunding', 'refunded'))
);

SELECT outbox.subscribe_outcomes('stock_outcomes', 'saga.stock'), outbox.set_consumer('stock_outcomes', 'order');
SELECT outbox.subscribe_outcomes('payment_outcomes', 'saga.payment'), outbox.set_consumer('payment_outcomes', 'order');
