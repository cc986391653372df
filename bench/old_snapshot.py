"""What a worker and the consumer process cost after 20 minutes of traffic beside an old snapshot, as during a dump.

The traffic of those minutes is sent at once. With a batch_size of 1 each record still leaves the dead rows of a batch.
"""

import concurrent.futures
import time
from typing import Any

import usage
from harness import wait_until
from report import Line, at_most
from stage import PAYLOAD, Stage, number

RATE = 60
LEASE = 10  # seconds
RECORDS = number("BENCH_SNAPSHOT_RECORDS", 20 * 60 * RATE)
SECONDS = number("BENCH_SNAPSHOT_SECONDS", 30)
SEND = f"SELECT count(outbox.enqueue(%s, {PAYLOAD}, 'key-' || i %% 1000)) FROM generate_series(%s::integer, %s::integer) i"


def work(worker: Any, records: int) -> None:
    while records > 0:
        for (lease,) in worker.execute("SELECT lease FROM outbox.receive('aged', 10, '5 s')").fetchall():
            with worker.transaction():
                worker.execute("SELECT outbox.complete(%s)", [lease])
            records -= 1


def cpu_shares(stage: Stage, worker: Any, topic: str) -> list[float]:
    """Of the worker's backend and of the consumer process."""
    pids = [worker.info.backend_pid, stage.value("SELECT pid FROM outbox.workers WHERE process = 'outbox consumer'")]
    with stage.session() as producer, concurrent.futures.ThreadPoolExecutor() as threads:
        working = threads.submit(work, worker, RATE * SECONDS)
        before, started = [usage.cpu_nanoseconds(pid) for pid in pids], time.monotonic()
        for n in range(RATE * SECONDS):
            time.sleep(max(started + n / RATE - time.monotonic(), 0))
            producer.execute(SEND, [topic, n, n])
        working.result()
        return [(usage.cpu_nanoseconds(pid) - used) / 1e9 / SECONDS for pid, used in zip(pids, before, strict=True)]


def age(stage: Stage, topic: str) -> None:
    with stage.session() as session:
        session.execute("SET synchronous_commit = off")
        session.execute(SEND, [topic, 1, RECORDS])
        left = RECORDS
        while left > 0:
            time.sleep(0.2)
            left -= session.execute("SELECT outbox.complete(lease) FROM outbox.receive('aged', 1000, '5 s')").rowcount


def measure(stage: Stage) -> list[Line]:
    topic = stage.topic()
    stage.sql("SELECT outbox.subscribe_inbox('aged', %s, batch_size => 1, timeout => %s * interval '1 s')", [topic, LEASE])
    stage.sql("SELECT outbox.set_subscription('aged', ack_topic => %s)", [stage.topic()])
    with stage.session() as worker, stage.cluster.connect() as dump:
        work(worker, 1)
        fresh = cpu_shares(stage, worker, topic)
        dump.execute("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ; SELECT")
        age(stage, topic)
        wait_until(lambda: stage.value("SELECT lag = 0 FROM outbox.subscriptions WHERE name = 'aged'"), 60)
        time.sleep(LEASE)  # The index still has the ends of the last leases, at a far higher rate.
        for _ in range(3):  # A worker that had run all the time would know by now where the inbox begins.
            worker.execute("SELECT FROM outbox.receive('aged')")
        aged = cpu_shares(stage, worker, topic)
    stage.sql("SELECT outbox.unsubscribe('aged')")
    return [
        at_most(f"CPU of {who} at {RATE} records a second, after {RECORDS:,} beside an old snapshot / without one",
                late / early, f"{100 * late:.1f} % / {100 * early:.1f} % of a core", most)
        for who, most, early, late in zip(("a worker", "the consumer process"), (1.5, 2), fresh, aged, strict=True)
    ]  # fmt: skip
