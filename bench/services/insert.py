"""The service of bench/workers.py in Python."""

import os

from outbox_worker import Record, Worker
from psycopg import Connection


def insert(db: Connection, record: Record) -> None:
    db.execute("INSERT INTO bench_effects (key) VALUES (%s)", [record.key])


Worker("bench", {"bench": insert}, concurrency=int(os.environ["CONCURRENCY"])).run(os.environ["DATABASE_URL"])
