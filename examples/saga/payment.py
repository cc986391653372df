"""The payment service: a program on the inbox. Its argument is the file of the mock provider."""

import json
import logging
import sys
import time

import psycopg
from provider import Provider
from psycopg.types.json import Jsonb

RECEIVE = "SELECT lease, message_id, headers ->> 'command', payload FROM outbox.receive('payment', 10, '5 s')"
COMMANDS = {"pay": (1, "paid"), "refund": (-1, "refunded")}


def work(db: psycopg.Connection, provider: Provider) -> None:
    for lease, message_id, command, payload in db.execute(RECEIVE).fetchall():
        try:
            order, (sign, outcome) = json.loads(payload), COMMANDS[command]
            amount = sign * order["amount"]
            # A crash after this call repeats it, with the same key.
            accepted = provider.charge(message_id, order["customer"], amount)
            with db.transaction():
                if accepted:
                    db.execute("INSERT INTO payments VALUES (%s, %s, %s)", [order["id"], order["customer"], amount])
                # Too little money is a result and no failure, after which the record would be tried again.
                db.execute("SELECT outbox.complete(%s, %s)", [lease, Jsonb({"outcome": outcome if accepted else "refused"})])
        except Exception as error:
            logging.exception("a command has failed")
            db.execute("SELECT outbox.fail(%s, %s, error_code => %s)", [lease, repr(error), type(error).__name__])


def main() -> None:
    provider = Provider(sys.argv[1])
    while True:
        try:
            with psycopg.connect(user="saga_payment", dbname="saga_payment", autocommit=True) as db:
                while True:
                    work(db, provider)
        except psycopg.Error as error:
            logging.warning("connecting again: %s", error)
            time.sleep(1)


if __name__ == "__main__":
    main()
