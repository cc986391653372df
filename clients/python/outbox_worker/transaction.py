"""The statements with which the transaction of a record begins and ends. ../../README.md explains them."""

import json
import re
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, suppress
from typing import Any

import psycopg

from .record import Record

Execute = Callable[[str, tuple[Any, ...]], Any]
Transaction = Callable[[], AbstractContextManager[tuple[Any, Execute]]]

READ_ONLY, NO_SUCH_CURSOR, LEASE_ENDED = "25006", "34000", "OX003"
TRACEPARENT = re.compile("[0-9a-f]{2}-[0-9a-f]{32}-[0-9a-f]{16}-[0-9a-f]{2}")

# These have no parameters, so that psycopg sends each in one round trip.
# The names of a statement's columns must differ, since a test's connection may make named tuples of its rows.
OPENING = """
SELECT CASE WHEN current_setting('transaction_read_only')::boolean THEN outbox.complete(NULL) END,
       set_config('outbox_worker.role', current_setting('role'), true) AS role,
       set_config('outbox.headers', jsonb_strip_nulls(
         coalesce(nullif(current_setting('outbox.headers', true), ''), '{{}}')::jsonb || '{headers}')::text, true);
DECLARE outbox_guard CURSOR WITH HOLD FOR SELECT current_setting('a handler must not commit the transaction of its record')"""
CLOSING = """CLOSE outbox_guard;
SELECT set_config('role', current_setting('outbox_worker.role'), false)
WHERE current_setting('role') <> current_setting('outbox_worker.role');
SELECT outbox.complete('{lease}', {result})"""
RESULT = "current_setting('outbox_worker.result')::jsonb"
END_READ_ONLY_SESSION = """ROLLBACK;
SELECT set_config('role', 'none', true), pg_terminate_backend(pg_backend_pid()) WHERE current_setting('transaction_read_only')::boolean"""


class TransactionEnded(Exception):
    """Nobody knows what a retry would do after this, so the record is a dead record at once."""

    def __str__(self) -> str:
        ended = "the handler has committed or rolled back the transaction of its record"
        return f"{ended}: {self.__cause__}" if self.__cause__ else ended


def sqlstate_of(error: BaseException) -> str | None:
    """Django and SQLAlchemy wrap the error of the driver."""
    return getattr(getattr(error, "diag", None) or getattr(error.__cause__, "diag", None), "sqlstate", None)


def begin(record: Record, execute: Execute, first: str = "") -> None:
    """The statement `first` goes in the same round trip."""
    trace = str((record.headers or {}).get("traceparent"))  # Anybody may have written it, so its form is checked.
    try:
        execute(first + OPENING.format(headers=json.dumps({"traceparent": trace if TRACEPARENT.fullmatch(trace) else None})), ())
    except Exception as error:
        end_if_read_only(error, execute)
        raise


def handle(record: Record, handler: Callable[[], Any], execute: Execute, last: str = "") -> Any:
    """Calls the handler, completes the record, and returns the handler's result. The statement `last` goes with the completion."""
    try:
        result = handler()
        if result is not None:  # As a parameter, the result stays out of pg_stat_activity and the server's log.
            execute("SELECT set_config('outbox_worker.result', %s, true) IS NULL", (json.dumps(result),))
    except BaseException as error:
        if _has_ended(execute):
            raise TransactionEnded from error
        raise
    try:
        execute(CLOSING.format(lease=record.lease, result="NULL" if result is None else RESULT) + last, ())
    except Exception as error:
        if sqlstate_of(error) == NO_SUCH_CURSOR:
            raise TransactionEnded from None
        raise
    return result


@contextmanager
def in_savepoint(db: psycopg.Connection[Any]) -> Iterator[tuple[Any, Execute]]:
    with db.transaction():
        yield db, db.execute


def end_if_read_only(error: BaseException, execute: Execute) -> None:
    """Ends the session in the server. To close the connection would leave the session to a pooler's next client."""
    if sqlstate_of(error) == READ_ONLY:
        with suppress(Exception):  # It fails if it works.
            execute(END_READ_ONLY_SESSION, ())


def _has_ended(execute: Execute) -> bool:
    try:
        execute("CLOSE outbox_guard", ())
    except Exception as error:
        return sqlstate_of(error) == NO_SUCH_CURSOR
    return False
