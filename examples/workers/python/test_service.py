import os
from collections.abc import Iterator

import psycopg
import pytest
from service import worker


@pytest.fixture
def db() -> Iterator[psycopg.Connection]:
    with psycopg.connect(os.environ["DATABASE_URL"]) as db, db.transaction(force_rollback=True):
        yield db


def test_a_refund_is_taken_from_the_deposits(db: psycopg.Connection) -> None:
    db.execute("SELECT outbox.add_record_for_tests('deposits', '100', 'ann')")
    db.execute("SELECT outbox.add_record_for_tests('refunds', '30', 'ann')")

    worker.drain(db)

    assert db.execute("SELECT balance FROM balances WHERE account = 'ann'").fetchall() == [(70,)]
