"""The payment service charges and refunds. A rollback does not undo a call of the provider, so each has an idempotency key."""

import json
import os
from datetime import UTC, datetime

import provider
from outbox_worker import Record, Worker
from psycopg import Connection


def pay(db: Connection, record: Record) -> str:
    order, key = json.loads(record.payload), f"pay-{record.key}"
    is_overdue = datetime.now(UTC) > datetime.fromisoformat(order["deadline"])
    # Only a first attempt may give up: an earlier one may have charged, and only the result "paid" leads to a refund.
    # A dead record that is resent counts its attempts from 1 again, so the provider is asked as well.
    if is_overdue and record.attempt == 1 and not provider.knows(key):
        return "expired"
    if not provider.charge(key, order["customer"], order["amount"]):
        return "refused"  # This is a result. After an exception the record would be tried again.
    db.execute("INSERT INTO payments VALUES (%s, %s, %s)", [record.key, order["customer"], order["amount"]])
    return "paid"


def refund(db: Connection, record: Record) -> str:
    # Kafka may have both a discarded refund and its replacement. So the key names the order, and not the message.
    provider.refund(f"pay-{record.key}")
    db.execute("UPDATE payments SET refunded = true WHERE order_id = %s", [record.key])
    return "refunded"


COMMANDS = {"pay": pay, "refund": refund}
worker = Worker("payment", {"payment": lambda db, record: COMMANDS[record.headers["command"]](db, record)})

if __name__ == "__main__":
    worker.run(os.environ["DATABASE_URL"])
