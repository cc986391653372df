"""A log with millions of published messages, which nobody vacuums or analyzes, beside an empty one."""

import time
from collections.abc import Callable

from harness import Cluster, install_outbox, wait_until
from harness.segments import roll, wait_states
from harness.waiting import poll
from report import Line
from stage import SETTINGS, Stage, median, number

PUBLISHED = number("BENCH_BACKLOG", 3_000_000)
A_TRANSACTION = 50_000
PENDING = 10
SAMPLES = 1000
NEVER_ANALYZED = "SELECT bool_and(reltuples = -1) FROM pg_class WHERE relname ~ '^_(message|progress)_1$'"


class Log:
    """A database with its own topic. What is timed returns its seconds."""

    def __init__(self, cluster: Cluster, stage: Stage, name: str, published: int) -> None:
        self.cluster, self.name = cluster, cluster.createdb_with_extension(name)
        self.topic = stage.kafka.create_topic(name, partitions=3)
        install_outbox(cluster, stage.kafka, name)
        self.connection = cluster.connect(name, autocommit=True)
        self._enqueue(1)
        self._drain()
        for _ in range(published // A_TRANSACTION):
            self._enqueue(A_TRANSACTION)
        self._drain()
        self.first = self.connection.execute("SELECT message_id FROM outbox._message ORDER BY id LIMIT 1").fetchone()[0]

    def _enqueue(self, count: int) -> None:
        query = "SELECT count(outbox.enqueue(%s, lpad(i::text, 100, 'x'), (i %% 1000)::text)) FROM generate_series(1, %s) i"
        self.connection.execute(query, [self.topic, count])

    def _drain(self) -> None:
        assert self.connection.execute("SELECT outbox.drain('300 s')").fetchone()[0]

    def publish(self) -> float:
        """From the commit of ten messages to Kafka's acknowledgement of the last."""
        self._enqueue(PENDING)
        began = time.monotonic()
        wait_until(lambda: self.connection.execute("SELECT pending = 0 FROM outbox.lanes").fetchone()[0], interval=1e-6)
        return time.monotonic() - began

    def get_message(self) -> float:
        began = time.monotonic()
        assert self.connection.execute("SELECT state FROM outbox.get_message(%s)", [self.first]).fetchone() == ("published",)
        return time.monotonic() - began

    def restart(self) -> float:
        """From the start of a worker, which knows nothing, to the acknowledgement of ten messages."""
        old = self.cluster.wait_worker(self.name)
        self._enqueue(PENDING)
        self.cluster.sql("SELECT pg_terminate_backend(%s)", [old])
        new = self.cluster.wait_worker(self.name, other_than=[old])
        self._drain()
        age = "SELECT extract(epoch FROM clock_timestamp() - backend_start)::float8 FROM pg_stat_activity WHERE pid = %s"
        return self.connection.execute(age, [new]).fetchone()[0]


def in_turns(logs: list[Log], what: str, timed: Callable[[Log], float], factor: float, plus_ms: int = 0, times: int = SAMPLES) -> Line:
    turns = [[1000 * timed(log) for log in logs] for _ in range(times)]
    empty, large = map(median, zip(*turns, strict=True))
    most = factor * empty + plus_ms
    return Line(f"{what}: beside {PUBLISHED:,} published; none", f"{large:.2f}; {empty:.2f} ms", f"{most:.2f} ms", large < most)


def measure(stage: Stage) -> list[Line]:
    with Cluster(SETTINGS | {"autovacuum": "off"}) as cluster:
        _, large = logs = [Log(cluster, stage, "empty_log", 0), Log(cluster, stage, "large_log", PUBLISHED)]
        # The index by which a message is found gets its summaries a moment after the messages, and that takes a core.
        poll(lambda: large.get_message() < 0.02, 60)
        lines = [
            in_turns(logs, "publishing ten messages", Log.publish, factor=1.3),
            in_turns(logs, "the start of a worker", Log.restart, factor=1.3, plus_ms=20, times=20),
            in_turns(logs, "get_message", Log.get_message, factor=3, plus_ms=3),
        ]
        assert cluster.value(NEVER_ANALYZED, dbname=large.name)
        for log in logs:
            roll(cluster, log.name)
            wait_states(cluster, lambda states: states[1] == "archived", 60, "archived", log.name)
        return [*lines, in_turns(logs, "get_message in an archived segment", Log.get_message, factor=3, plus_ms=3)]
