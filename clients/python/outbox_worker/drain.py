"""Runs handlers in the transaction of a test."""

from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from typing import Any

from .connections import rows_of
from .errors import LEASE_ENDED, sqlstate_of
from .handlers import names_of, results_of
from .options import Options, level_in
from .record import RECEIVE, RECEIVE_BATCH, Record, records_of
from .runtime import Runtime
from .transaction import Execute, begin, handle, isolation_of_job

GIVE_BACK = "SELECT outbox.snooze(lease, '0') FROM unnest(%s::text[]) AS lease"
NOT_BOUND = (
    "the handler does not see its record. Let it use the connection of the test, in SQLAlchemy with sessions.configure(bind=…), "
    "and let it call none of complete, fail and snooze for that record"
)


async def drain(options: Options, runtime: Runtime, db: Any) -> list[Any]:
    isolation_of_job.set(level_in(options))  # The test's transaction has its own level, but a handler may ask for the worker's.
    results: list[Any] = []
    while records := await _receive(options, db):
        try:
            results += await _handle(options, runtime, db, records)
        except BaseException as error:
            await rows_of(db, GIVE_BACK, [[record.lease for record in records]])  # A leased record would block its key.
            if options.transaction and sqlstate_of(error) == LEASE_ENDED:
                raise RuntimeError(NOT_BOUND) from error
            raise
    return results


async def _receive(options: Options, db: Any) -> list[Record]:
    names = names_of(options.handlers, take_batches=True)
    batch = await rows_of(db, RECEIVE_BATCH, [options.consumer, options.max_records, "0", names, True]) if names else []
    return records_of(batch or await rows_of(db, RECEIVE, [options.consumer, 1, "0", None, False]))


async def _handle(options: Options, runtime: Runtime, db: Any, records: list[Record]) -> Sequence[Any]:
    async with runtime.entered(options.transaction()) if options.transaction else _in_savepoint(runtime, db) as (argument, execute):
        await begin(records, execute)
        return await handle(records, lambda: results_of(options.handlers[records[0].subscription], runtime, argument, records), execute)


@asynccontextmanager
async def _in_savepoint(runtime: Runtime, db: Any) -> AsyncIterator[tuple[Any, Execute]]:
    async with runtime.entered(db.transaction()):
        yield db, db.execute
