"""Keeps the balances of accounts. The key of a record is the account, and its payload is the amount."""

import os

from outbox_worker import Record, Worker
from psycopg import Connection

ADD = """INSERT INTO balances (account, balance) VALUES (%s, %s)
         ON CONFLICT (account) DO UPDATE SET balance = balances.balance + excluded.balance"""


def deposit(db: Connection, record: Record) -> None:
    db.execute(ADD, [record.key, int(record.payload)])


def refund(db: Connection, record: Record) -> None:
    db.execute(ADD, [record.key, -int(record.payload)])


worker = Worker("billing", {"deposits": deposit, "refunds": refund})

if __name__ == "__main__":
    worker.run(os.environ["DATABASE_URL"])
