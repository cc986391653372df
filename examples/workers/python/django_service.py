"""service.py with Django. In a project, put the handlers and run() into a management command."""

import os
from collections.abc import Iterator
from contextlib import contextmanager

import django
from django.conf import settings
from django.db import close_old_connections, connection, models, transaction
from psycopg.conninfo import conninfo_to_dict
from worker import Execute, Record, Worker

# A project has this in settings.py. Without CONN_MAX_AGE, each record would open a connection.
options = conninfo_to_dict(os.environ["DATABASE_URL"])
database = {"ENGINE": "django.db.backends.postgresql", "NAME": options.pop("dbname"), "OPTIONS": options, "CONN_MAX_AGE": None}
settings.configure(DATABASES={"default": database})
django.setup()


class Balance(models.Model):
    account = models.TextField(primary_key=True)
    balance = models.BigIntegerField(default=0)

    class Meta:
        app_label = "billing"
        db_table = "balances"


@contextmanager
def atomic() -> Iterator[tuple[None, Execute]]:
    if not connection.in_atomic_block:  # The transaction of a TestCase must stay open.
        close_old_connections()  # Django replaces a lost connection only here, as it does between requests.
    with transaction.atomic(), connection.cursor() as cursor:
        yield None, cursor.execute


def add(account: str, amount: int) -> None:
    Balance.objects.get_or_create(account=account)
    Balance.objects.filter(account=account).update(balance=models.F("balance") + amount)


def deposit(_: None, record: Record) -> None:
    add(record.key, int(record.payload))


def refund(_: None, record: Record) -> None:
    add(record.key, -int(record.payload))


worker = Worker("billing", {"deposits": deposit, "refunds": refund}, transaction=atomic)

if __name__ == "__main__":
    worker.run(os.environ["DATABASE_URL"])
