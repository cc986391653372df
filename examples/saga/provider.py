"""A mock payment provider in the SQLite file PROVIDER_FILE. Like a real one, it takes no part in the service's transactions."""

import os
import sqlite3
from contextlib import closing
from typing import Any

LIMIT = 1000  # of each customer's card


def charge(key: str, customer: str, amount: int) -> bool:
    """A repeated key moves no money, and gets the first result."""
    insert = """INSERT OR IGNORE INTO charges
                SELECT :key, :customer, :amount, iif(total(amount) + :amount <= :limit, 'charged', 'declined')
                FROM charges WHERE customer = :customer AND state = 'charged'"""
    _execute(insert, key=key, customer=customer, amount=amount, limit=LIMIT)
    return bool(_execute("SELECT 1 FROM charges WHERE key = :key AND state <> 'declined'", key=key))


def refund(key: str) -> None:
    """Gives the charge with this key back, once."""
    _execute("UPDATE charges SET state = 'refunded' WHERE key = :key AND state = 'charged'", key=key)


def knows(key: str) -> bool:
    return bool(_execute("SELECT 1 FROM charges WHERE key = :key", key=key))


def _execute(query: str, **params: object) -> list[Any]:
    with closing(sqlite3.connect(os.environ["PROVIDER_FILE"], timeout=60, isolation_level=None)) as db:
        db.execute("CREATE TABLE IF NOT EXISTS charges (key text PRIMARY KEY, customer text, amount int, state text)")
        return db.execute(query, params).fetchall()
