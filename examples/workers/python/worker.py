"""Runs a handler for each record of a consumer's inboxes. Copy this file as it is: service.py shows its use.

The main thread has one connection, on which it waits for records, extends leases and reports failures.
Each handler runs in a thread, and its transaction also completes the record. So a record takes effect once.
"""

import json
import logging
import math
import re
import signal
import threading
import time
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import FIRST_COMPLETED, Future, ThreadPoolExecutor, wait
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass
from typing import Any

import psycopg
from psycopg.rows import namedtuple_row
from psycopg.types.json import set_json_loads

Record = Any  # A named tuple with the columns of outbox.receive().
Call = tuple[str, list[Any]]  # A call of an SQL function, and its parameters.
Execute = Callable[[str, tuple[Any, ...]], Any]
Transaction = Callable[[], AbstractContextManager[tuple[Any, Execute]]]

log = logging.getLogger("outbox.worker")
# Python has no year after 9999, which a producer that writes microseconds gives. Such a timestamp becomes None.
RECEIVE = """SELECT lease, record_id, subscription, topic, partition, "offset", key, payload, key_bytes, payload_bytes, headers,
    CASE WHEN timestamp < '9999-12-31' THEN timestamp END AS timestamp, message_id, attempt FROM outbox.receive(%s, %s, %s)"""
LEASE_RAN_OUT = "SELECT true FROM outbox.inbox WHERE record_id = %s AND error_code = '57014'"
TRACEPARENT = re.compile("[0-9a-f]{2}-[0-9a-f]{32}-[0-9a-f]{16}-[0-9a-f]{2}")
ADD_HEADERS = """SELECT set_config('outbox.headers', jsonb_strip_nulls(
    coalesce(nullif(current_setting('outbox.headers', true), ''), '{}')::jsonb || %s::jsonb)::text, true)"""


class DoNotRetry(Exception):
    """A handler raises this to make its record a dead record at once."""


def name_of(record: Record) -> str:
    """For the log. It has neither the key nor the payload, which may be personal data."""
    return f"record {record.record_id} of {record.subscription} ({record.topic}, partition {record.partition}, offset {record.offset})"


@dataclass
class Worker:
    consumer: str
    handlers: Mapping[str, Callable[[Any, Record], Any]]  # By subscription. What a handler returns goes into the answer.
    transaction: Transaction | None = None  # An ORM needs its own here. It yields the handler's argument, and an execute(sql, params).
    concurrency: int = 8
    lease_time: float = 30  # Seconds for which the lease of long work is extended at a time.
    longest_work: float = 15 * 60  # Seconds after which a lease is no longer extended.

    def run(self, url: str) -> None:
        """Works until SIGTERM or SIGINT, and returns when the running handlers have finished."""
        self._url, self._stopping, self._local = url, False, threading.local()
        self._jobs: dict[Future[Call | None], tuple[Record, float, float]] = {}  # The record, its start, its next extension.
        self._suspect: Future[Call | None] | None = None  # A job whose record may kill the process. No other begins beside it.
        self._alone_until = 0.0
        for stop in (signal.SIGTERM, signal.SIGINT):
            signal.signal(stop, lambda *_: setattr(self, "_stopping", True))
        with ThreadPoolExecutor(self.concurrency) as threads:
            while not self._stopping or not all(job.done() for job in self._jobs):
                try:
                    with self._connect() as db:
                        while self._jobs or not self._stopping:
                            self._look_after_jobs(db)
                            self._start_jobs(db, threads)
                except psycopg.Error as error:
                    log.warning("connecting again in a second: %s", error)
                    time.sleep(1)

    def drain(self, db: psycopg.Connection) -> list[Any]:
        """For tests: handles all records in the transaction of `db`. Returns the handlers' results, or raises their error."""
        results = []
        while records := self._receive(db, 1, "0"):
            try:
                with self.transaction() if self.transaction else self._own_transaction(db) as (argument, execute):
                    self._pass_trace_on(records[0], execute)
                    results.append(self._handle(records[0], argument, execute))
            except BaseException:
                db.execute("SELECT outbox.snooze(%s, '0')", [records[0].lease])  # A leased record would block its key.
                raise
        return results

    def _connect(self) -> psycopg.Connection:
        # A PgBouncer before 1.21 has no prepared statements. The TCP options find a server that has vanished.
        return psycopg.connect(self._url, autocommit=True, prepare_threshold=None, client_encoding="UTF8",
                               connect_timeout=10, keepalives_idle=10, tcp_user_timeout=20_000)  # fmt: skip

    def _receive(self, db: psycopg.Connection, most: int, wait_for: str) -> list[Record]:
        # The isolation level is set for this one call, since behind PgBouncer a session's setting would reach other clients.
        query = f"SET transaction_isolation = 'read committed'; {RECEIVE}"
        cursor = psycopg.ClientCursor(db, row_factory=namedtuple_row)
        set_json_loads(json.loads, cursor)  # A connection of Django, as drain() may get, would return the headers as text.
        cursor.execute(query, [self.consumer, most, wait_for]).nextset()
        return cursor.fetchall()

    def _start_jobs(self, db: psycopg.Connection, threads: ThreadPoolExecutor) -> None:
        runs_alone = self._suspect in self._jobs and time.monotonic() < self._alone_until
        if self._stopping or runs_alone or len(self._jobs) == self.concurrency:
            wait(self._jobs, timeout=0.2, return_when=FIRST_COMPLETED)
            return
        records = self._receive(db, self.concurrency - len(self._jobs), "1 s")
        for record in records:
            if any(other.record_id == record.record_id and not job.done() for job, (other, _, _) in self._jobs.items()):
                # A handler that hangs would otherwise take one more place with each attempt.
                self._call(db, "fail(%s, 'the handler of an earlier attempt still runs', true, 'StillRunning')", [record.lease])
                continue
            job = threads.submit(self._work, record)
            self._jobs[job] = (record, time.monotonic(), time.monotonic() + 1)
            if len(records) == 1 and record.attempt >= 3 and db.execute(LEASE_RAN_OUT, [record.record_id]).fetchone():
                self._suspect, self._alone_until = job, time.monotonic() + self.lease_time

    def _look_after_jobs(self, db: psycopg.Connection) -> None:
        for job, (record, began, extend_at) in list(self._jobs.items()):
            now = time.monotonic()
            if job.done():
                if call := job.result():
                    self._call(db, *call)
                del self._jobs[job]
            elif now >= extend_at and now - began > self.longest_work:
                log.error("%s takes too long, so its lease will run out", name_of(record))
                self._jobs[job] = (record, began, math.inf)
            elif now >= extend_at:
                self._call(db, "extend_lease(%s, %s::interval)", [record.lease, f"{self.lease_time} s"])
                self._jobs[job] = (record, began, now + self.lease_time / 3)

    def _call(self, db: psycopg.Connection, call: str, params: list[Any]) -> None:
        try:
            # A handler that hangs in its commit has locked its record. Waiting for it would let the other leases run out.
            db.execute(f"SELECT set_config('lock_timeout', '100ms', true), outbox.{call}", params)
        except psycopg.Error as error:
            if db.closed:
                raise  # The call is repeated on the next connection.
            log.warning("outbox.%s has failed: %s", call, error)

    def _work(self, record: Record) -> Call | None:
        """Runs in a handler's thread. Returns the call that gives the record back, unless it is finished."""
        if self._stopping:
            return "snooze(%s, '0')", [record.lease]
        if record.subscription not in self.handlers:
            log.warning("subscription %s has no handler here, so its record is left to other workers", record.subscription)
            time.sleep(1)  # The record keeps its place, or the worker would spin over the whole backlog.
            return "snooze(%s, '1 min')", [record.lease]
        has_begun = False
        try:
            with (self.transaction or self._own_transaction)() as (argument, execute):
                self._pass_trace_on(record, execute)
                has_begun = True
                self._handle(record, argument, execute)
        except BaseException as error:  # Also a handler's SystemExit, which would end the worker with its records leased.
            # Django and SQLAlchemy wrap the error of the driver.
            if getattr(getattr(error.__cause__ or error, "diag", None), "sqlstate", None) == "OX003":
                log.info("%s was finished elsewhere", name_of(record))
                return None
            log.exception("%s has failed in attempt %s", name_of(record), record.attempt)
            if not has_begun:  # A lost connection is not the record's fault, so it keeps its attempt.
                return "snooze(%s, '1 s')", [record.lease]
            reason = str(error).replace("\0", " ").encode(errors="replace").decode()  # As text that PostgreSQL accepts.
            return "fail(%s, %s, %s, %s)", [record.lease, reason, not isinstance(error, DoNotRetry), type(error).__name__]
        return None

    def _pass_trace_on(self, record: Record, execute: Execute) -> None:
        trace = str((record.headers or {}).get("traceparent"))  # Anybody may have written it, so its form is checked.
        execute(ADD_HEADERS, (json.dumps({"traceparent": trace if TRACEPARENT.fullmatch(trace) else None}),))

    def _handle(self, record: Record, argument: Any, execute: Execute) -> Any:
        result = self.handlers[record.subscription](argument, record)
        execute("SELECT outbox.complete(%s, %s::jsonb)", (record.lease, None if result is None else json.dumps(result)))
        return result

    @contextmanager
    def _own_transaction(self, db: psycopg.Connection | None = None) -> Iterator[tuple[Any, Execute]]:
        db = db or getattr(self._local, "db", None)
        if db is None or db.closed:
            db = self._local.db = self._connect()
        with db.transaction():
            yield db, db.execute
