"""The worker's options, and its two ways to run."""

import signal
from collections.abc import Mapping
from dataclasses import dataclass
from functools import partial
from typing import Any

import psycopg

from .job import Handler
from .loop import Loop
from .record import Record, receive
from .transaction import Transaction, begin, handle, in_savepoint


@dataclass
class Worker:
    consumer: str
    handlers: Mapping[str, Handler]  # By subscription. What a handler returns goes into the answer.
    transaction: Transaction | None = None  # An ORM needs its own here. It yields the handler's argument, and an execute(sql, params).
    concurrency: int = 8
    lease_time: float = 30  # Seconds for which the lease of long work is extended at a time.
    longest_work: float = 15 * 60  # Seconds after which a lease is no longer extended.

    def run(self, url: str) -> None:
        """Works until SIGTERM or SIGINT, and returns when the running handlers have finished."""
        loop = Loop(self, url)
        for stop in (signal.SIGTERM, signal.SIGINT):
            signal.signal(stop, lambda *_: loop.stop())
        loop.run()

    def drain(self, db: psycopg.Connection[Any]) -> list[Any]:
        """For tests: handles all records in the transaction of `db`. Returns the handlers' results, or raises their error."""
        results = []
        while records := receive(db, self.consumer, 1, "0"):
            try:
                results.append(self._handle_in_test(db, records[0]))
            except BaseException:
                db.execute("SELECT outbox.snooze(%s, '0')", [records[0].lease])  # A leased record would block its key.
                raise
        return results

    def _handle_in_test(self, db: psycopg.Connection[Any], record: Record) -> Any:
        with (self.transaction or partial(in_savepoint, db))() as (argument, execute):
            begin(record, execute)
            return handle(record, lambda: self.handlers[record.subscription](argument, record), execute)
