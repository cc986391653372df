"""A mock payment provider in an SQLite file. Like a real one, it takes no part in the service's transactions."""

import sqlite3

LIMIT = 1000  # of each customer's card


class Provider:
    def __init__(self, path: str) -> None:
        self._db = sqlite3.connect(path, timeout=60, isolation_level=None)
        self._db.execute("CREATE TABLE IF NOT EXISTS charges (key text PRIMARY KEY, customer text, amount int, accepted int)")

    def charge(self, idempotency_key: str, customer: str, amount: int) -> bool:
        """A negative amount is a refund. A repeated key moves no money, and gets the first result."""
        self._db.execute(
            """INSERT OR IGNORE INTO charges
               SELECT :key, :customer, :amount, total(amount) + :amount <= :limit FROM charges WHERE customer = :customer AND accepted""",
            {"key": idempotency_key, "customer": customer, "amount": amount, "limit": LIMIT},
        )
        return bool(self._db.execute("SELECT accepted FROM charges WHERE key = ?", [idempotency_key]).fetchall()[0][0])
