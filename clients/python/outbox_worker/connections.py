"""The worker's own connections, and the deadline of its statements."""

import math
import socket
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from dataclasses import dataclass
from typing import Any, cast

import psycopg

from .transaction import Execute

DEADLINE = 10  # Seconds within which a statement of the worker's own gets its answer.


@dataclass
class Watch:
    """A connection in use. psycopg has no timeout, so another thread cuts it when `cut_at` has passed."""

    db: psycopg.Connection[Any] | None = None
    cut_at: float = math.inf
    was_cut: bool = False

    def expect_answer(self, db: psycopg.Connection[Any] | None) -> None:
        self.db, self.cut_at = db, time.monotonic() + DEADLINE

    def cut(self) -> None:
        if db := self.db:
            self.was_cut = True
            with suppress(psycopg.Error, OSError):
                borrowed = socket.socket(fileno=db.fileno())
                try:
                    borrowed.shutdown(socket.SHUT_RDWR)
                finally:
                    borrowed.detach()


watch_of_job: ContextVar[Watch] = ContextVar("watch_of_job")


def watch(db: psycopg.Connection[Any] | None) -> None:
    """An adapter tells the worker on which connection the transaction of a record is about to begin."""
    watch_of_job.get(Watch()).expect_answer(db)


class Connection(psycopg.Connection[Any]):
    """After the end of the record's transaction, each further statement of a handler would be committed by itself."""

    def commit(self) -> None:
        raise psycopg.ProgrammingError("a handler must not commit the transaction of its record")

    def rollback(self) -> None:
        raise psycopg.ProgrammingError("a handler must not roll back the transaction of its record")


class Pool:
    """Any thread may use it. It opens a connection whenever none is idle, so the number of handlers is its limit."""

    def __init__(self, url: str) -> None:
        self._url = url
        self._idle: list[Connection] = []

    def connect(self) -> Connection:
        # A PgBouncer before 1.21 has no prepared statements. The TCP options find a server that has vanished.
        db = Connection.connect(self._url, autocommit=True, prepare_threshold=None, client_encoding="UTF8",
                                connect_timeout=DEADLINE, keepalives_idle=10, tcp_user_timeout=20_000)  # fmt: skip
        return cast(Connection, db)  # psycopg 3.1 does not declare that it returns the subclass.

    @contextmanager
    def borrow(self) -> Iterator[tuple[Connection, Execute]]:
        """What the borrower has not committed is rolled back."""
        db = self._take() or self.connect()
        watch(db)
        try:
            yield db, db.execute
        except BaseException:
            with suppress(psycopg.Error):
                db.execute("ROLLBACK")
            raise
        finally:
            if db.pgconn.transaction_status == psycopg.pq.TransactionStatus.IDLE:
                self._idle.append(db)
            else:
                db.close()

    def close_idle(self) -> None:
        while db := self._take():
            db.close()

    def _take(self) -> Connection | None:
        try:
            return self._idle.pop()
        except IndexError:
            return None
