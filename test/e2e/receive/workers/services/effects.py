"""The test service that ../__init__.py describes. Its argument says whose transaction it uses: psycopg, django or sqlalchemy.

A payload with the field `exit` calls sys.exit().
"""

import contextlib
import json
import os
import sys
import time

from outbox_worker import DoNotRetry, Worker

framework, transaction = sys.argv[1], None
if framework == "django":
    import django.db
    import django_project  # noqa: F401
    from outbox_worker.django import atomic as transaction
elif framework == "sqlalchemy":
    from outbox_worker.sqlalchemy import in_session
    from sqlalchemy import orm
    from sqlalchemy_service import Balance, sessions

    sessions.configure(binds={Balance: sessions.kw["bind"]})  # A model then asks for the engine, and not for the session's bind.
    transaction = in_session(orm.scoped_session(sessions))


def execute(db, query, *params):
    if framework == "django":
        with django.db.connection.cursor() as cursor:
            cursor.execute(query, params)
    elif framework == "sqlalchemy":
        db.connection({"mapper": Balance}).exec_driver_sql(query, params)
    else:
        db.execute(query, params)


def driver_of(db):
    if framework == "django":
        return django.db.connection.connection
    return db.connection().connection.driver_connection if framework == "sqlalchemy" else db


@contextlib.contextmanager
def inner_transaction(db):
    if framework == "sqlalchemy":
        try:
            yield
            db.commit()
        except Exception:
            db.rollback()
            raise
    else:
        with django.db.transaction.atomic() if framework == "django" else db.transaction():
            yield


def handle(db, record):
    order = json.loads(record.payload_bytes)

    def write():
        effect = (record.subscription, record.key, order["n"], record.attempt)
        execute(db, "INSERT INTO effects (subscription, key, n, attempt) VALUES (%s, %s, %s, %s)", *effect)
        execute(db, "SELECT outbox.enqueue('receipts', %s::text, %s::text)", record.payload, record.key)

    for statement in order.get("before", []):
        execute(db, statement)
    if order.get("inner") == "rollback":
        with contextlib.suppress(LookupError), inner_transaction(db):
            write()
            raise LookupError
    with inner_transaction(db) if "inner" in order else contextlib.nullcontext():
        write()
    for statement in order.get("after", []):
        with contextlib.suppress(*[Exception] * ("careless" in order)):
            execute(db, statement)
    if "commit" in order:
        driver_of(db).commit()
    time.sleep(order["sleep_ms"] / 1000)
    if "exit" in order:
        sys.exit(order["exit"])
    if "give_up" in order:
        raise DoNotRetry(order["give_up"])
    if record.attempt <= order["fail_until"]:
        raise ValueError(f"attempt {record.attempt} fails")
    assert "timestamp" not in order or round(record.timestamp.timestamp() * 1000) == order["timestamp"]
    return {"n": order["n"]}


Worker(
    "billing",
    dict.fromkeys(["deposits", "refunds", "closures"], handle),
    transaction=transaction,
    concurrency=int(os.environ["CONCURRENCY"]),
    lease_time=int(os.environ["LEASE_SECONDS"]),
    longest_work=int(os.environ["LONGEST_WORK_SECONDS"]),
).run(os.environ["DATABASE_URL"])
