"""A job is one attempt of a record. This file decides what becomes of the record."""

import logging
import math
import time
from collections.abc import Callable
from typing import Any

from . import transaction
from .connections import Pool, Watch, watch_of_job
from .record import DoNotRetry, Record, name_of
from .transaction import Transaction, TransactionEnded

Handler = Callable[[Any, Record], Any]
Change = tuple[Any, ...]  # A call of an SQL function, and its parameters after the lease.

log = logging.getLogger("outbox.worker")


class Job:
    def __init__(self, record: Record) -> None:
        self.record = record
        self.began_at = time.monotonic()
        self.extend_at = self.began_at + 1
        self.watch = Watch()
        self.has_begun = False  # The handler was called.
        self.has_ended = False
        self.give_back: Change | None = None  # It stays None if the record is finished.

    def work(self, handler: Handler | None, of_orm: Transaction | None, pool: Pool) -> Change | None:
        """Returns the call that gives the record back."""
        name = name_of(self.record)
        if handler is None:
            log.warning("%s has no handler here, so it is left to other workers", name)
            return _rest("snooze(%s, '1 min')")
        error = self._attempt(handler, of_orm, pool)
        if error is None:
            return None
        if not self.has_begun:
            log.error("the transaction of %s could not begin, so it keeps its attempt: %s", name, error)
            return _rest("snooze(%s, '0')")
        has_ended = isinstance(error, TransactionEnded)
        if not has_ended and transaction.sqlstate_of(error) == transaction.LEASE_ENDED:
            log.info("%s was finished elsewhere", name)
            return None
        log.error("%s has failed in attempt %s", name, self.record.attempt, exc_info=error)
        reason = str(error).replace("\0", " ").encode(errors="replace").decode()  # As text that PostgreSQL accepts.
        return "fail(%s, %s, %s, %s)", reason, not (has_ended or isinstance(error, DoNotRetry)), type(error).__name__

    def _attempt(self, handler: Handler, of_orm: Transaction | None, pool: Pool) -> BaseException | None:
        """Returns the first error, which a rollback that fails would hide."""
        watch_of_job.set(self.watch)
        first, last = ("", "") if of_orm else ("BEGIN;", "; COMMIT")
        first_error = None
        try:
            with (of_orm or pool.borrow)() as (argument, execute):
                try:
                    transaction.begin(self.record, execute, first)
                    self.has_begun, self.watch.cut_at = True, math.inf
                    transaction.handle(self.record, lambda: handler(argument, self.record), execute, last)
                except BaseException as error:
                    first_error = error
                    raise
        except BaseException as error:  # Also a handler's SystemExit, which would end the worker with its records leased.
            return first_error or error
        finally:
            self.watch.db = None
        return first_error


def _rest(call: str) -> Change:
    """Keeps the job's place for a second, or the worker would spin over the whole backlog."""
    time.sleep(1)
    return (call,)
