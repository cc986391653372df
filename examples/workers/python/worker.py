"""Adds each deposit (key: the account, payload: the amount) to its balance, once. See docs/inbox.md."""

import logging
import os
import time

import psycopg

RECEIVE = "SELECT lease, key, payload FROM outbox.receive('billing', 10, '5 s')"
DEPOSIT = """
    INSERT INTO balances (account, balance) VALUES (%s, %s)
    ON CONFLICT (account) DO UPDATE SET balance = balances.balance + excluded.balance"""


def work(db: psycopg.Connection) -> None:
    for lease, account, amount in db.execute(RECEIVE).fetchall():
        try:
            with db.transaction():
                db.execute(DEPOSIT, [account, int(amount)])
                db.execute("SELECT outbox.complete(%s)", [lease])
        except Exception as error:
            logging.exception("a deposit has failed")
            db.execute("SELECT outbox.fail(%s, %s)", [lease, repr(error)])


def main() -> None:
    while True:
        try:
            # Without prepared statements it also works through a PgBouncer before 1.21.
            with psycopg.connect(os.environ["DATABASE_URL"], autocommit=True, prepare_threshold=None) as db:
                while True:
                    work(db)
        except psycopg.Error as error:
            logging.warning("connecting again: %s", error)
            time.sleep(1)


if __name__ == "__main__":
    main()
