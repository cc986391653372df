"""The worker for Django. Its handlers run in transaction.atomic() of the database "default".

A plain Worker completes a record on a connection of its own. The ORM would then write outside the record's transaction,
and a record could take effect twice.

In DATABASES, set CONN_MAX_AGE, or each record opens a connection. Also set CONN_HEALTH_CHECKS, so that a lost connection
is replaced before a record meets it.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Any

import psycopg
from django.core.management import BaseCommand
from django.db import close_old_connections, connection, transaction
from psycopg.conninfo import make_conninfo

from .connections import watch
from .transaction import Execute, Transaction
from .worker import Worker


@contextmanager
def atomic() -> Iterator[tuple[None, Execute]]:
    if not connection.in_atomic_block:  # The transaction of a TestCase must stay open.
        close_old_connections()  # Django replaces a lost connection only here, as it does between requests.
    watch(connection.connection)  # For the health check, which may replace it.
    with transaction.atomic(), connection.cursor() as cursor:
        watch(connection.connection)
        yield None, cursor.execute


@dataclass
class DjangoWorker(Worker):
    """Its handlers use the ORM, so their first argument is None."""

    transaction: Transaction | None = atomic

    def drain(self, db: psycopg.Connection[Any] | None = None) -> list[Any]:
        """For tests: handles all records in the transaction of the TestCase."""
        connection.ensure_connection()
        return super().drain(db or connection.connection)


class WorkerCommand(BaseCommand):
    """The base of your management command, which sets `worker`."""

    help = "Handles the records of the inbox until SIGTERM or SIGINT."
    worker: DjangoWorker

    def handle(self, *args: Any, **options: Any) -> None:
        # Django's parameters also have some for psycopg, which a connection string cannot hold.
        of_libpq = {option.keyword.decode() for option in psycopg.pq.Conninfo.get_defaults()}
        parameters = {name: value for name, value in connection.get_connection_params().items() if name in of_libpq}
        self.worker.run(make_conninfo(**parameters))


def adopt_for_tests() -> None:
    """Call this in setUp. `manage.py test --parallel` clones the database, and receive() fails in a clone until it is adopted."""
    with connection.cursor() as cursor:
        cursor.execute("SELECT outbox.adopt()")


def add_record_for_tests(subscription: str, payload: str | bytes | None, key: str | None = None, headers: str | None = None) -> None:
    with connection.cursor() as cursor:
        cursor.execute("SELECT outbox.add_record_for_tests(%s, %s, %s, %s::jsonb)", [subscription, payload, key, headers])
