"""The inbox of a managed database, in turns with that of the extension: programs, filling, and workers that wait."""

import contextlib
import socket
import subprocess
import tempfile
import time
from collections.abc import Iterator
from typing import Any

import inbox
import relay
import usage
from harness import Cluster, wait_until
from harness.source import Source
from harness.wire import Wire
from report import Line, at_most, compared, ratio_of
from stage import PAYLOAD, Stage, median

RECORDS, TURN, TURNS = inbox.RECORDS, inbox.TURN, inbox.TURNS
DELAY_MS = 5
WAIT = b"SELECT lease FROM outbox.receive('bench', 1, '1 min')"
HAS_READ = "SELECT coalesce(sum(next), 0) FROM outbox._position WHERE subscription = 'bench'"
Database = tuple[Cluster, str]


class DistantWire(Wire):
    """The relay has one request at a time, and the replies are small. So to hold each reply back is as good as a distance."""

    def _forward(self, sender: socket.socket, receiver: socket.socket) -> None:
        is_reply = sender.getsockname()[1] != self.port
        receiver.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        with contextlib.suppress(OSError):
            while data := sender.recv(1 << 20):
                time.sleep(DELAY_MS / 1000 * is_reply)
                receiver.sendall(data)
            receiver.shutdown(socket.SHUT_RDWR)


def connect(database: Database) -> Any:
    return database[0].connect(database[1], autocommit=True)


def filled_topic(stage: Stage, records: int) -> str:
    """Each key has 20 records."""
    topic: str = stage.topic()
    stage.sql(f"SELECT count(outbox.enqueue('{topic}', {PAYLOAD}, 'key-' || i % {records // 20})) FROM generate_series(2, {records}) i")
    stage.drain()
    return topic


def fill(database: Database, topic: str, records: int) -> float:
    """Records a second, from the first batch on."""
    with connect(database) as session:
        session.execute("CHECKPOINT")
        session.execute(
            "SELECT outbox.subscribe_inbox('bench', %s), outbox.set_subscription('bench', inbox_limit => %s)", [topic, 2 * records]
        )
        first = wait_until(lambda: session.execute(HAS_READ).fetchone()[0], 600, interval=0.02)
        began = time.perf_counter()
        wait_until(lambda: session.execute(HAS_READ).fetchone()[0] == records, 600, interval=0.02)
        rate = float(records - first) / (time.perf_counter() - began)
        session.execute("VACUUM ANALYZE outbox._inbox, outbox._key_note")
    return rate


def unsubscribe(database: Database) -> None:
    database[0].psql(
        """SELECT outbox.pause_subscription('bench'); SET outbox.allow_data_loss = on;
           TRUNCATE outbox._inbox, outbox._key_note, outbox._consumed_id; SELECT outbox.unsubscribe('bench')""",
        database[1],
    )


def programs(both: list[Database]) -> list[tuple[float, float]]:
    with connect(both[0]) as ours, connect(both[1]) as other:
        return [(inbox.work(ours, inbox.INBOX, TURN), inbox.work(other, inbox.INBOX, TURN)) for _ in range(TURNS)]


@contextlib.contextmanager
def old_snapshot(database: Database) -> Iterator[None]:
    with database[0].connect(database[1]) as dump, connect(database) as session:
        dump.execute("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ; SELECT")
        for _ in range(RECORDS // 200):
            session.execute("SELECT outbox.complete(lease) FROM outbox.receive('bench', 100)")
        yield


def backlog(stage: Stage, source: Source, both: list[Database]) -> Iterator[Line]:
    topic = filled_topic(stage, RECORDS)
    fills = []
    for turn in range(3):
        fills.append((fill(both[0], topic, RECORDS), fill(both[1], topic, RECORDS)))
        for database in both if turn < 2 else []:
            unsubscribe(database)
    yield compared(f"a source's inbox is filled with {RECORDS:,} records / the extension's", fills, 0.6)
    yield compared(f"a program on it, 10 at a time, {RECORDS:,} waiting / on the extension", programs(both), 0.8)
    with old_snapshot(both[0]), old_snapshot(both[1]):
        yield compared(f"the same after {RECORDS // 2:,} records beside an old snapshot", programs(both), 0.6)
    for database in both:
        unsubscribe(database)
    with DistantWire(source.cluster) as wire:
        source.add_to(stage.cluster, conninfo=source.conninfo.replace(str(source.cluster.port), str(wire.port)))
        far = fill(both[0], topic, RECORDS)
        unsubscribe(both[0])
        source.add_to(stage.cluster)
    yield Line(f"it is filled over a link with a delay of {DELAY_MS} ms / without one", ratio_of(far, median([rate for rate, _ in fills])))


def delays(stage: Stage, topic: str, worker: Any) -> list[float]:
    """In milliseconds. The pauses vary, so that the records do not keep step with the polls."""
    found = []
    with stage.session() as producer:
        for n in range(100):
            worker.pgconn.send_query(WAIT)
            time.sleep(0.05 + n % 20 / 1000)
            began = time.perf_counter()
            producer.execute("SELECT outbox.enqueue(%s, 'x', 'k')", [topic])
            (result,) = iter(worker.pgconn.get_result, None)
            found.append(1000 * (time.perf_counter() - began))
            worker.execute(inbox.INBOX[1], [result.get_value(0, 0).decode()])
    return found


def cpu_share(pids: list[int], seconds: int = 10) -> float:
    before = sum(map(usage.cpu_nanoseconds, pids))
    time.sleep(seconds)
    return float(sum(map(usage.cpu_nanoseconds, pids)) - before) / 1e9 / seconds


@contextlib.contextmanager
def traffic(source: Source) -> Iterator[None]:
    """200 commits a second."""
    with tempfile.NamedTemporaryFile("w") as script:
        print("INSERT INTO bench_done VALUES ('busy', 'busy')", file=script, flush=True)
        command = ["pgbench", "-n", "-R", "200", "-T", "600", "-f", script.name, source.dbname]
        with subprocess.Popen(command, env=source.cluster.environment(), stdout=subprocess.DEVNULL) as load:
            try:
                yield
            finally:
                load.kill()


def waiting(stage: Stage, source: Source, database: Database) -> Iterator[Line]:
    topic = stage.topic()
    with contextlib.ExitStack() as sessions:
        workers = [sessions.enter_context(contextlib.closing(connect(database))) for _ in range(inbox.WAITERS)]
        workers[0].execute("SELECT outbox.subscribe_inbox('bench', %s)", [topic])
        workers[0].execute(inbox.INBOX[1], workers[0].execute(WAIT).fetchone())
        took = delays(stage, topic, workers[0])
        yield Line("from enqueue to a receive that waits at a source", f"p50 {median(took):.0f} ms, p95 {sorted(took)[-5]:.0f} ms")
        for worker in workers:
            worker.pgconn.send_query(WAIT)
        time.sleep(10)  # until the rate is 0, and the notes are gone
        pids, next_xid = [worker.info.backend_pid for worker in workers], "SELECT pg_current_xact_id()::text::bigint"
        before = source.value(next_xid)
        idle = cpu_share(pids)
        yield Line("transactions that write in 10 s of an idle subscription", str(source.value(next_xid) - before - 1))
        yield Line(f"{inbox.WAITERS} workers wait in an idle source", f"{100 * idle:.1f} % of a core", "about 5 %")
        with traffic(source):
            busy = cpu_share(pids)
        yield at_most(f"{inbox.WAITERS} workers wait in a busy source / a core", busy, "200 commits a second", 0.15)


def measure(stage: Stage) -> list[Line]:
    with relay.new_source() as source:
        both = [(source.cluster, source.dbname), (stage.cluster, "postgres")]
        for cluster, dbname in both:
            cluster.sql("CREATE TABLE IF NOT EXISTS bench_done (key text, payload text)", dbname=dbname)
        source.add_to(stage.cluster)
        stage.sql("SELECT outbox.allow_reading(%s, '{bench-*}')", [source.dbname])
        lines = [*backlog(stage, source, both), *waiting(stage, source, both[0])]
        stage.sql("SELECT outbox.drop_source(%s)", [source.dbname])
    return lines
