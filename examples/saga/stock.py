"""The stock service reserves items, and releases them. What a command returns is the result in its answer."""

import json
import os
from datetime import UTC, datetime

from outbox_worker import Record, Worker
from psycopg import Connection

TAKE = "UPDATE stock SET available = available - %(quantity)s WHERE item = %(item)s AND available >= %(quantity)s"


def reserve(db: Connection, record: Record) -> str:
    order = json.loads(record.payload)
    # A failed attempt was rolled back, so each one is like the first.
    if datetime.now(UTC) > datetime.fromisoformat(order["deadline"]):
        return "expired"
    if db.execute(TAKE, order).rowcount == 0:
        return "refused"
    db.execute("INSERT INTO reservations VALUES (%s, %s, %s)", [record.key, order["item"], order["quantity"]])
    return "reserved"


def release(db: Connection, record: Record) -> str:
    # Kafka may have both a discarded release and its replacement. The second one finds no reservation.
    for item, quantity in db.execute("DELETE FROM reservations WHERE order_id = %s RETURNING item, quantity", [record.key]):
        db.execute("UPDATE stock SET available = available + %s WHERE item = %s", [quantity, item])
    return "released"


COMMANDS = {"reserve": reserve, "release": release}
worker = Worker("stock", {"stock": lambda db, record: COMMANDS[record.headers["command"]](db, record)})

if __name__ == "__main__":
    worker.run(os.environ["DATABASE_URL"])
