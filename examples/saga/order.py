"""The order service leads the saga. It asks for the items and the money at once, and undoes both unless it gets both."""

import json
import os
from dataclasses import dataclass
from datetime import datetime

from outbox_worker import Record, Worker
from psycopg import Connection
from psycopg.rows import class_row
from psycopg.types.json import Jsonb

TOPICS = {"reserve": "saga.stock", "release": "saga.stock", "pay": "saga.payment", "refund": "saga.payment"}


@dataclass
class Order:
    id: int
    customer: str
    item: str
    quantity: int
    amount: int
    deadline: datetime
    status: str
    stock: str
    payment: str


def send(db: Connection, command: str, order: Order) -> None:
    payload = {"customer": order.customer, "item": order.item, "quantity": order.quantity, "amount": order.amount}
    if command in ("reserve", "pay"):  # It is never too late to undo.
        payload["deadline"] = order.deadline.isoformat()
    db.execute("SELECT outbox.enqueue(%s, %s, %s, %s)", [TOPICS[command], Jsonb(payload), str(order.id), Jsonb({"command": command})])


def place_order(db: Connection, customer: str, item: str, quantity: int, amount: int, within: str = "5 min") -> int:
    insert = "INSERT INTO orders (customer, item, quantity, amount, deadline) VALUES (%s, %s, %s, %s, now() + %s::interval) RETURNING *"
    with db.transaction():
        (order,) = db.cursor(row_factory=class_row(Order)).execute(insert, [customer, item, quantity, amount, within])
        send(db, "reserve", order)
        send(db, "pay", order)
    return order.id


def take_outcome(db: Connection, record: Record) -> None:
    # The outcomes of the two services come in any order, and even at the same time.
    (order,) = db.cursor(row_factory=class_row(Order)).execute("SELECT * FROM orders WHERE id = %s FOR UPDATE", [record.key])
    outcome, service = record.headers["outcome"], record.headers["consumer"]

    if outcome in ("acked", "acked_late"):
        take_result(order, service, json.loads(record.payload))
    elif order.status == "placed":  # The outcome is failed, late or discarded.
        order.status = "cancelled"
    elif outcome == "discarded":
        repeat_undo(db, order, service)

    if order.status == "cancelled":
        undo(db, order)
    db.execute("UPDATE orders SET status = %(status)s, stock = %(stock)s, payment = %(payment)s WHERE id = %(id)s", vars(order))


def take_result(order: Order, service: str, result: str) -> None:
    if service == "stock":
        order.stock = result
    elif service == "payment":
        order.payment = result

    if result in ("refused", "expired"):
        order.status = "cancelled"
    elif (order.status, order.stock, order.payment) == ("placed", "reserved", "paid"):
        order.status = "confirmed"


def undo(db: Connection, order: Order) -> None:
    """Goes by the order's state, and not by acked_late: a punctual payment is refunded, too, if the stock was refused."""
    if order.stock == "reserved":
        order.stock = "releasing"
        send(db, "release", order)
    if order.payment == "paid":
        order.payment = "refunding"
        send(db, "refund", order)


def repeat_undo(db: Connection, order: Order, service: str) -> None:
    """Only a discarded command needs this. A late or failed one still waits for its service, and keeps the alert ack_late on."""
    if service == "stock" and order.stock == "releasing":
        send(db, "release", order)
    elif service == "payment" and order.payment == "refunding":
        send(db, "refund", order)


worker = Worker("order", {"stock_outcomes": take_outcome, "payment_outcomes": take_outcome})

if __name__ == "__main__":
    worker.run(os.environ["DATABASE_URL"])
