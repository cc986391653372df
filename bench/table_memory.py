"""The memory of the processes on the way from a table to its copy."""

import concurrent.futures
import contextlib
import itertools
from collections.abc import Callable

import usage
from harness import wait_until
from stage import PARTITIONS, Stage, number

ROWS = number("BENCH_ROWS", 100_000)
SIZES = {"200 bytes": (200, ROWS), "1 MB": (990_000, max(ROWS // 1000, 1))}  # bytes of a row, and rows
_numbers = itertools.count(1)


def peak_mb(pid: int, work: Callable[[], object]) -> float:
    with concurrent.futures.ThreadPoolExecutor() as pool:
        future, peak = pool.submit(work), 0
        while not concurrent.futures.wait([future], 0.002).done:
            with contextlib.suppress(OSError):
                peak = max(peak, usage.rss_anon_kb(pid))
        future.result()
    return float(max(peak, usage.rss_anon_kb(pid))) / 1024


def of_statement(stage: Stage, statement: str) -> float:
    with stage.session() as session:
        return peak_mb(session.info.backend_pid, lambda: session.execute(statement))


def peaks_mb(stage: Stage, size: str) -> dict[str, float]:
    length, rows = SIZES[size]
    topic = stage.kafka.create_topic(f"bench-memory-{next(_numbers)}", PARTITIONS)
    stage.sql(f"CREATE TABLE sized (id integer PRIMARY KEY, body text); SELECT outbox.capture('sized', '{topic}')")
    peaks = {
        "a writer": of_statement(stage, f"INSERT INTO sized SELECT i, lpad(i::text, {length}, 'x') FROM generate_series(1, {rows}) i"),
        "a backfill": of_statement(stage, "CALL outbox.backfill('sized')"),
        "verify_table": of_statement(stage, "SELECT outbox.verify_table('sized')"),
    }
    wait_until(lambda: not stage.cluster.backends("outbox consumer"))
    stage.sql(f"SELECT outbox.uncapture('sized'); TRUNCATE sized; SELECT outbox.mirror('sized', '{topic}')")
    [consumer] = wait_until(lambda: stage.cluster.backends("outbox consumer"))
    is_done = f"SELECT consumed = {2 * rows} FROM outbox._subscription"
    peaks["a mirror"] = peak_mb(consumer["pid"], lambda: wait_until(lambda: stage.value(is_done), 600, interval=0.1))
    stage.sql("SELECT outbox.unmirror('sized'); DROP TABLE sized")
    return peaks
