"""The test service that ../__init__.py describes. Its argument says whose transaction it uses: psycopg, django or sqlalchemy.

A payload with the field `give_up` fails with that message, and is not tried again. One with `exit` calls sys.exit().
"""

import json
import os
import sys
import time

from worker import DoNotRetry, Worker

framework, transaction = sys.argv[1], None
if framework == "django":
    import django_project  # noqa: F401
    from django.db import connection
    from django_worker import atomic as transaction
elif framework == "sqlalchemy":
    from sqlalchemy_service import in_session as transaction


def execute(db, query, *params):
    if framework == "django":
        with connection.cursor() as cursor:
            cursor.execute(query, params)
    elif framework == "sqlalchemy":
        db.connection().exec_driver_sql(query, params)
    else:
        db.execute(query, params)


def handle(db, record):
    order = json.loads(record.payload)
    effect = (record.subscription, record.key, order["n"], record.attempt)
    execute(db, "INSERT INTO effects (subscription, key, n, attempt) VALUES (%s, %s, %s, %s)", *effect)
    execute(db, "SELECT outbox.enqueue('receipts', %s::text, %s::text)", record.payload, record.key)
    time.sleep(order["sleep_ms"] / 1000)
    if "exit" in order:
        sys.exit(order["exit"])
    if "give_up" in order:
        raise DoNotRetry(order["give_up"])
    if record.attempt <= order["fail_until"]:
        raise ValueError(f"attempt {record.attempt} fails")
    return {"n": order["n"]}


Worker(
    "billing",
    dict.fromkeys(["deposits", "refunds", "closures"], handle),
    transaction=transaction,
    concurrency=int(os.environ["CONCURRENCY"]),
    lease_time=int(os.environ["LEASE_SECONDS"]),
    longest_work=int(os.environ["LONGEST_WORK_SECONDS"]),
).run(os.environ["DATABASE_URL"])
