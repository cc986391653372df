"""service.py with Django. In a project, this is billing/management/commands/work.py, and `manage.py work` runs it."""

from django.db import connection
from django.db.models import F
from django_project import Balance
from outbox_worker import Record
from outbox_worker.django import DjangoWorker, WorkerCommand


def add(account: str, amount: int) -> None:
    Balance.objects.get_or_create(account=account)
    Balance.objects.filter(account=account).update(balance=F("balance") + amount)
    with connection.cursor() as cursor:
        cursor.execute("SELECT outbox.enqueue('receipts', %s::text, %s::text)", [str(amount), account])


def deposit(_: None, record: Record) -> None:
    add(record.key, int(record.payload))


def refund(_: None, record: Record) -> None:
    add(record.key, -int(record.payload))


class Command(WorkerCommand):
    worker = DjangoWorker("billing", {"deposits": deposit, "refunds": refund})


if __name__ == "__main__":  # A project has manage.py for this.
    Command().run_from_argv(["manage.py", "work"])
