"""The loop has one connection, on which it receives records, extends leases and gives records back.

Each handler runs in a thread. ../../README.md explains the rules, which the workers of all languages share.
"""

import math
import queue
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING

import psycopg

from .connections import Connection, Pool, Watch
from .job import Change, Job, log
from .record import Record, name_of, receive
from .transaction import READ_ONLY, end_if_read_only

if TYPE_CHECKING:
    from .worker import Worker

QUICK_WORK = 0.01  # Seconds for which the loop waits for a handler, before it waits in the server.
SHORT_GAP = 0.001  # It waits this long for each further one.
LONGEST_WAIT = "950 ms"  # Below a second, a common limit of statement_timeout and of the log of slow statements.
LEASE_RAN_OUT = "SELECT true FROM outbox.inbox WHERE record_id = %s AND error_code = '57014'"


class Loop:
    def __init__(self, worker: "Worker", url: str) -> None:
        self._worker, self._pool = worker, Pool(url)
        self._threads = ThreadPoolExecutor(worker.concurrency)
        self._db: Connection | None = None
        self._watch = Watch()
        self._jobs: list[Job] = []  # Each takes a place.
        self._ended: queue.SimpleQueue[Job] = queue.SimpleQueue()
        self._suspect: Job | None = None  # Its record may kill the process, so no other job begins beside it.
        self._last_start = -math.inf
        self._stopping = False

    def stop(self) -> None:
        self._stopping = True

    def run(self) -> None:
        is_over = threading.Event()
        threading.Thread(target=self._enforce_deadlines, args=[is_over], daemon=True).start()
        try:
            with self._threads:
                self._run()
        finally:
            is_over.set()
            self._disconnect()

    def _run(self) -> None:
        while self._jobs or not self._stopping:
            try:
                self._turn()
            except psycopg.Error as error:
                self._recover(error)
                if self._stopping and not self._running():
                    return  # The records that could not be given back come again when their leases have run out.

    def _turn(self) -> None:
        self._look_after_jobs()
        suspect, worker = self._suspect, self._worker
        runs_alone = suspect and suspect in self._jobs and time.monotonic() - suspect.began_at < worker.lease_time
        if self._stopping or runs_alone or len(self._jobs) == worker.concurrency:
            self._collect(0.2)
            return
        # The commit of a handler frees the next record of its key, which a receive that waits in a managed database finds late.
        wait = "0" if time.monotonic() - self._last_start < QUICK_WORK else LONGEST_WAIT
        with self._calling() as db:
            records = receive(db, worker.consumer, worker.concurrency - len(self._jobs), wait)
        for record in records:
            self._start(record, came_alone=len(records) == 1)
        self._await_quick_work()

    def _start(self, record: Record, came_alone: bool) -> None:
        still_runs = record.attempt > 1 and any(other.record.record_id == record.record_id for other in self._running())
        job = Job(record)
        self._jobs.append(job)
        self._last_start = job.began_at
        self._threads.submit(self._work, job, still_runs)
        if came_alone and record.attempt >= 3:
            with self._calling() as db:
                if db.execute(LEASE_RAN_OUT, [record.record_id]).fetchone():
                    self._suspect = job

    def _work(self, job: Job, still_runs: bool) -> None:
        """Runs in the job's thread."""
        try:
            if self._stopping:
                job.give_back = ("snooze(%s, '0')",)
            elif still_runs:  # A handler that hangs would otherwise take one more place with each attempt.
                job.give_back = ("fail(%s, 'the handler of an earlier attempt still runs', true, 'StillRunning')",)
            else:
                job.give_back = job.work(self._worker.handlers.get(job.record.subscription), self._worker.transaction, self._pool)
        finally:
            self._ended.put(job)

    def _await_quick_work(self) -> None:
        """Waits for a job to end. While more end in quick succession it waits on, so that one receive fills all their places."""
        wait = self._last_start + QUICK_WORK - time.monotonic()
        while self._collect(wait) and any(time.monotonic() - job.began_at < QUICK_WORK for job in self._running()):
            wait = SHORT_GAP

    def _collect(self, wait: float) -> bool:
        """Notes the jobs that have ended. If none has, it waits for one. Returns whether it has found any."""
        found = False
        with suppress(queue.Empty):
            while self._jobs and not (found and self._ended.empty()):
                self._ended.get(wait > 0, max(wait, 0)).has_ended = found = True
        return found

    def _running(self) -> list[Job]:
        self._collect(0)
        return [job for job in self._jobs if not job.has_ended]

    def _look_after_jobs(self) -> None:
        for job in list(self._jobs):
            now = time.monotonic()
            if job.has_ended:
                if job.give_back:
                    self._change_lease(job, job.give_back)
                self._jobs.remove(job)
            elif now >= job.extend_at and now - job.began_at > self._worker.longest_work:
                log.error("%s takes too long, so its lease will run out", name_of(job.record))
                job.extend_at = math.inf
            elif now >= job.extend_at:
                self._change_lease(job, ("extend_lease(%s, %s::interval)", f"{self._worker.lease_time} s"))
                job.extend_at = now + self._worker.lease_time / 3

    def _change_lease(self, job: Job, change: Change) -> None:
        """Raises an error only if the call should be repeated on another connection."""
        call, *values = change
        with self._calling() as db:
            try:
                # A handler that hangs in its commit has locked its record. Waiting for it would let the other leases run out.
                db.execute(f"SELECT set_config('lock_timeout', '100ms', true), outbox.{call}", [job.record.lease, *values])
            except psycopg.Error as error:
                if db.closed or error.sqlstate == READ_ONLY:
                    raise
                log.warning("outbox.%s has failed: %s", call, error)

    @contextmanager
    def _calling(self) -> Iterator[Connection]:
        self._db = self._db or self._pool.connect()
        self._watch.expect_answer(self._db)
        try:
            yield self._db
        finally:
            self._watch.cut_at = math.inf

    def _recover(self, error: psycopg.Error) -> None:
        had_no_answer = self._watch.was_cut
        log.warning("connecting again: %s", "the database has not answered in time" if had_no_answer else error)
        if self._db:
            with self._calling() as db:
                end_if_read_only(error, db.execute)
        self._disconnect()
        if had_no_answer:
            self._cut_lost_sessions()
        else:
            time.sleep(1)

    def _disconnect(self) -> None:
        """Also closes the idle connections of the handlers. They have probably shared the fate of the loop's,
        and at a connection limit they would keep the loop from getting a new one."""
        db, self._db, self._watch = self._db, None, Watch()
        if db:
            db.close()
        self._pool.close_idle()

    def _cut_lost_sessions(self) -> None:
        """If a new session commits at once, then the server is not slow, and something between has lost the old sessions.
        The handlers would wait for ever in theirs."""
        jobs, asked_at = self._running(), time.monotonic()
        if not jobs:
            return
        with suppress(psycopg.Error), self._calling() as db:
            db.execute("SELECT outbox.extend_lease(%s, %s::interval)", [jobs[0].record.lease, f"{self._worker.lease_time} s"])
            if time.monotonic() - asked_at < 1:
                for job in jobs:
                    job.watch.cut()

    def _enforce_deadlines(self, is_over: threading.Event) -> None:
        while not is_over.wait(1):
            for watch in self._watch, *(job.watch for job in list(self._jobs)):
                if time.monotonic() > watch.cut_at:
                    watch.cut()
